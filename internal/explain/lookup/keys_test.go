package lookup_test

import (
	"testing"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestKeys_NotesOnlyARangeThatIsWiderThanTheNetworksOfThePolicy(t *testing.T) {
	set, err := policy.Parse("p.yaml", []byte("{domain: d, policies: [{endpoint_id: a, fail_mode: fail_open, "+
		"per: {net: {client_address: true, ipv4_prefix: 24}}, token_bucket: {rate: 1/s}}]}"))
	if err != nil {
		t.Fatal(err)
	}
	for value, want := range map[string]int{"10.0.0.1": 0, "10.0.0.1/32": 0, "10.0.0.0/24": 0, "10.0.0.0/16": 1} {
		entries := []policy.Entry{{Key: policy.RouteKey, Value: "a"}, {Key: "net", Value: value}}
		covered, err := lookup.Keys(set.Domain("d"), evaluator.Descriptor{Entries: entries}, lookup.Options{})
		if notes := lookup.UncheckedBeside(set.Domain("d"), entries); err != nil || len(covered) != 1 || len(notes) != want {
			t.Errorf("%s: got %d buckets, %q and %v, want one bucket and %d notes", value, len(covered), notes, err, want)
		}
	}
}
