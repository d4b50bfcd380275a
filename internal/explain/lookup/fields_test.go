package lookup_test

import (
	"testing"

	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestExplain_TakesAListOfMetadataForNoKey(t *testing.T) {
	set, err := policy.Parse("p.yaml", []byte(
		"{domain: d, policies: [{endpoint_id: p, match: {metadata: {'auth:roles': {wildcard: '*'}}}, per: {k: {metadata: 'auth:roles'}}, "+
			"token_bucket: {rate: 1/s}, fail_mode: fail_open}]}"))
	if err != nil {
		t.Fatal(err)
	}
	for text, lacksKey := range map[string]bool{"admin": false, `["admin"]`: true} {
		fields := lookup.Fields{Metadata: map[string]string{"auth:roles": text}}
		request, _ := fields.Describe("GET", "/")
		e, err := lookup.Explain(set.Domain("d"), request)
		if err != nil || len(e.Matches) != 1 || (e.Matches[0].MissingKey != "") != lacksKey {
			t.Errorf("%s: want a match that lacks its key: %t, got %v\n%v", text, lacksKey, err, e)
		}
	}
}
