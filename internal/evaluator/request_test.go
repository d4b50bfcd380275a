package evaluator

import (
	"strings"
	"testing"
)

func TestOnlyEnforcedPolicies_DenyARequestForItsForm(t *testing.T) {
	ev := &Evaluator{Executor: planOnly{}}
	for _, entries := range []string{
		"path=/a query.q=!",
		"path=/a query.q=?q=" + strings.Join(strings.Split("abcdefghijklmnopq", ""), "&q="),
		"path=/a/%" + strings.Repeat("25", 600) + "41 query.q=?q=a",
	} {
		for shadow, isDenied := range map[string]bool{"false": true, "true": false} {
			set := parse(t, "match: {path_prefix: /a}, per: {key: {query: q}}, shadow: "+shadow+", "+hourly)
			err := ev.EvaluateHits(t.Context(), set, "shop", call(described+" "+entries), new(Evaluation))
			if (err != nil) != isDenied {
				t.Errorf("%.30s with shadow: %s: got %v", entries, shadow, err)
			}
		}
	}
}
