package match_test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

func TestWithin_AcceptsAnyPairOfPaths(t *testing.T) {
	pieces := []string{"/", "/", "/a", "a", "/{p}", "/{s...}", "{", "}", "...", "...}", "/{s...", "%7B", "%2F"}
	random := rand.New(rand.NewPCG(1, 2))
	newPath := func() match.Path {
		var text strings.Builder
		for range random.IntN(6) {
			text.WriteString(pieces[random.IntN(len(pieces))])
		}
		return match.NewPath("/"+strings.TrimPrefix(text.String(), "/"), random.IntN(2) == 0)
	}
	for range 20_000 {
		own, scope := match.Alternative{Path: newPath()}, match.Alternative{Path: newPath()}
		func() {
			defer func() {
				if cause := recover(); cause != nil {
					t.Fatalf("%q within %q: %v", own.Path.Text, scope.Path.Text, cause)
				}
			}()
			own.Within(&scope)
		}()
	}
}
