package scripts_test

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Other programs build their scripts on this text. It is scripts/limit.lua of the release c859401.
func TestAlgorithms_IsTheReleasedText(t *testing.T) {
	const want = "19149dc2eec870c765b7506efa6682ab342c6bc201f8877014066f96be5ede30"
	if got := fmt.Sprintf("%x", sha256.Sum256([]byte(scripts.Algorithms))); got != want {
		t.Errorf("the SHA-256 of frozen/algorithms.lua is %s, want %s: restore the file", got, want)
	}
}

// takeThrice takes 10 tokens at the start of a minute, one 250 ms later, and one after a minute. It returns the wait
// and the remaining tokens of each. Its verbs are the function, and the fields of the limit.
const takeThrice = `
local state, results = false, {}
for _, step in ipairs({{0, 10}, {250e3, 1}, {60e6, 1}}) do
  local now, tokens = 1.8e15 + step[1], step[2]
  local new_state, _, wait, remaining = %s('', '', now, state, 1, %s, tokens, tokens, false, 0)
  state = new_state
  table.insert(results, wait)
  table.insert(results, remaining)
end
return results`

func TestAlgorithms_CanBeCalledByAnotherScript(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	for _, c := range []struct {
		function string
		limit    string // algorithm, capacity, refill, period
		wait     int64  // of the second step, in microseconds
	}{
		{"token_bucket", "1, 10e6, 1e6, 1e6", 750_000},
		{"admissions", "2, 10, 0, 60e6", 59_750_000},
		{"fixed_window", "3, 10, 0, 60e6", 59_750_000},
	} {
		script := scripts.Algorithms + fmt.Sprintf(takeThrice, c.function, c.limit)
		got, err := client.Eval(t.Context(), script, nil).Int64Slice()
		if want := []int64{0, 0, c.wait, 0, 0, 9}; err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %v, %v, want %v", c.function, got, err, want)
		}
	}
}
