package match_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

func TestSpan_TakesOneOrMoreSegments(t *testing.T) {
	wantMatches(t, "match: {path: '/v2/{name...}/manifests/{ref}'}", map[string]string{
		"/v2/a/manifests/1": "surely", "/V2/a/b/c/Manifests/1/": "surely", "/v2/manifests/manifests/manifests": "surely",
		"/v2/a/b/c/d/manifests;x/1": "possibly", "/v2/a/b/c/manifests/x/../1": "possibly", "/v2/a/b%2Fmanifests/1": "possibly",
		"/v2/manifests/1": "never", "/v2/a/manifests": "never", "/v2/a/manifests/1/2": "never", "/v2/a/xmanifests/1": "never",
	})
	wantMatches(t, "match: {path_prefix: '/{project...}/-/raw'}", map[string]string{
		"/a/b/-/raw": "surely", "/a/-/x/-/raw/main/f": "surely", "/-/raw/x": "never", "/a/-/rawer": "never",
	})
}

func TestSpan_NoSpellingGainsAnException(t *testing.T) {
	wantMatches(t, "except: {path: '/{file...}.css'}", map[string]string{
		"/a.css": "never", "/a/b/c.css?v=1": "never", "/a%2Fb.css": "never",
		"/login?.css": "surely", "/a.CSS": "surely", "/a.css/": "surely", "/a.css/../login": "surely",
		"/a/b/login;.css": "possibly", "/login%3B.css": "possibly", "/login%3F.css": "possibly", "/login%23.css": "possibly",
		"/login%00.css": "possibly", "/login%253F.css": "possibly",
	})
}

func TestSpan_IsAKey(t *testing.T) {
	x := indexOf(t, "per: {k: {path_param: p}}, match: [{path: '/v2/{p...}/manifests/{ref}'}, {path_prefix: '/all/{p...}'}, "+
		"{path: '/tag/{name...}/t-{p}'}, {path_prefix: '/{p...}/-/raw'}]")
	for path, want := range map[string]string{
		"/v2/A/b/manifests/1": "a/b", "/v2/a%2Fb/manifests/1": "a/b", "/v2/a//b/manifests/1": "a//b, a/b",
		"/all/a/b/": "a/b", "/tag/a/t-b/t-07": "7", "/a/b/-/raw/x/-/raw": "a/b",
	} {
		if got, err := keysOf(x, path); got != want || err != nil {
			t.Errorf("%s: got %q and %v, want %q", path, got, err, want)
		}
	}
}

func TestSpan_MayMatchAPathThatIsTooLongToSearch(t *testing.T) {
	wantMatches(t, "match: {path_prefix: '/{p...}/a/a/b'}", map[string]string{
		strings.Repeat("/a", 1000): "never", strings.Repeat("/a", 30_000): "possibly",
	})
}

func TestSpan_IsConfinedToAScope(t *testing.T) {
	scope := &match.Alternative{Path: match.NewPath("/v2", true)}
	for text, want := range map[string][]string{
		"/v2/{f...}.css": {"/v2/{f...}.css"}, "/{f...}.css": {"/v2/{f...}.css"},
		"/{f...}/tags": {"/v2/tags", "/v2/{f...}/tags"}, "/v3/{f...}": nil, "/x{f...}": nil,
	} {
		var got []string
		for _, part := range (match.Alternative{Path: match.NewPath(text, false)}).Within(scope) {
			got = append(got, part.String())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func TestSpan_OverlapsWhatBeginsAndEndsAlike(t *testing.T) {
	p := match.NewPath("/a/{f...}/x/{g}.css", false)
	for text, want := range map[string]bool{
		"/a/b/c/x/y.css": true, "/{f...}.CSS": true, "/a/b/{f...}": true, "/{f...}.js": false, "/a/{f...}/y/{g}": false, "/b/{f...}": false,
	} {
		if other := match.NewPath(text, false); p.MayOverlap(&other) != want || other.MayOverlap(&p) != want {
			t.Errorf("%s: want %v", text, want)
		}
	}
}
