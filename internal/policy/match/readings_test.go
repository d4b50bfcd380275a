package match_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// oddPaths are of the kinds that browsers, crawlers, broken links and scanners leave in an access log.
var oddPaths = []string{
	"/shop/cart.do;jsessionid=0A1B2C3D.node1//checkout/./pay",
	"/api/v4/projects/team%2Fsub%2Frepo/repository/files/src%2F..%2Fmain%2Ego/raw",
	"/web/2020id_/http://a.test//b/../c%20d;e=1/%257Euser/x%2Fy",
	"/img/fit-in/300x200/filters:format(webp)/https%3A%2F%2Fcdn.test%2Fa%252Fb%2F..%2Fc%2520d.jpg",
	"/wiki/" + strings.Repeat("%D0%9C%D0%B8%D1%80_", 60) + "100%25",
	"/wiki/" + strings.Repeat("%25D0%259C%25D0%25B8", 40),
	"/docs/" + strings.Repeat("a%"+strings.Repeat("25", 30)+"20b", 4) + ".pdf",
	"/blog/" + strings.Repeat("tag//../page/./", 40) + "index.html;sid=1",
	`/static\css\..\img%5Clogo.png`,
	"/a/%22https://b.test//c.js%22%3E%3C%5C/script%3E;var%20x=%22%2F..%2F%22",
	"/maps/" + strings.Repeat("13.38,52.51;", 300) + "13.4,52.5.json",
	"/export//" + strings.Repeat("x", 60_000) + "/a;b",
	"/cgi-bin/" + strings.Repeat(".%2e/", 12) + "bin/sh",
	"/cgi-bin/" + strings.Repeat("%%32%65%%32%65/", 12) + "bin/sh",
	"/icons/" + strings.Repeat(".%%32%65/", 10) + "etc/hosts",
	"/static/" + strings.Repeat("..%252f", 16) + "etc%252fhosts",
	"/static//" + strings.Repeat("%252e%252e%255c", 12) + "windows%5cwin.ini",
	"/scripts/..%255c../..%255c../..%255c/..%c1%1c../..%c1%1c../winnt/system32/cmd.exe",
	"/login/..;/..;//admin/%2e%2e;/console.jsp;.css",
	"/" + strings.Repeat(`..%5c..\`, 10) + "/boot.ini%00.html",
	"/${jndi:ldap://a.test/%2e%2e/x};a=%252F//",
}

func TestOddPathsOfAnAccessLog_AreReadInEveryWay(t *testing.T) {
	x := indexOf(t, "match: {path: '/{a}/{b}/{c}/{d}/{e}/{f}/{g}/{h}'}") // It depends on all of their readings.
	for _, path := range oddPaths {
		if _, err := x.Match(request(path)); err != nil {
			t.Errorf("%.60s: %v", path, err)
		}
	}
}

func TestAPathWithTooManyReadings_IsAnErrorOnlyIfAnEnforcedPolicyDependsOnThem(t *testing.T) {
	path := "/files/a/%" + strings.Repeat("25", 600) + "20"
	for _, c := range []struct {
		other, path string
		isError     bool
	}{
		{"match: {path: '/api/{id}'}", path, false},
		{"match: {path: /files}", path, false},
		{"match: {path: /files/a/b}, shadow: true", path, false},
		{"match: {path: /files/a/b}", path, true},
		{"match: {path: /files/a}", path, true},
		{"match: {}, except: {path_prefix: '/{any}/A/b'}", path, true},
		{"match: {path: /api}", path + "%255c%2e%252e", true},
	} {
		matches, err := indexOf(t, "match: {path_prefix: /files}", c.other).Match(request(c.path))
		if isSure := len(matches) == 1 && matches[0].IsSure; (err != nil) != c.isError || isSure == c.isError {
			t.Errorf("beside %s: got %v and %v", c.other, matches, err)
		}
	}
}

func TestSkippedReadings_ChangeNoMatch(t *testing.T) {
	words := strings.Fields(`/ / / /a /a /b /B a . .. ; \ %2f %5c %2e %25 %3b % 2 e %32 %65 %61`)
	random := rand.New(rand.NewPCG(1, 2))
	for _, fields := range []string{
		"match: {path_prefix: /a}", "match: {path: /a}", "match: {path: /}", "match: {path: /a/b}, always: admit",
		"match: {path_prefix: /a}, except: {path_prefix: /a/b}", "match: {path_prefix: '/a/{id}'}, per: {id: {path_param: id}}",
	} {
		skipping := indexOf(t, fields)
		reading := indexOf(t, fields, "match: {hosts: [other.test], path: '/{a}/{b}/{c}/{d}/{e}/{f}/{g}/{h}/{i}/{j}'}")
		for range 3000 {
			path := "/a"
			for range random.IntN(8) {
				path += words[random.IntN(len(words))]
			}
			if got, want := outcome(skipping, path), outcome(reading, path); got != want {
				t.Fatalf("%s for %s: got %s, want %s", fields, path, got, want)
			}
		}
	}
}

func outcome(x *match.Index, text string) string {
	matches, _ := x.Match(request(text))
	keys, err := keysOf(x, text)
	return fmt.Sprint(len(matches) > 0 && matches[0].IsSure, " ", keys, " ", err)
}
