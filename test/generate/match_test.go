package generate_test

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
)

// hostile means something to YAML, CEL, RE2 and Envoy's format strings.
const hostile = `a"b'c\C\\ %REQ(x)% 100% .*[(| #{é}: $1`

// matching returns a policy whose id comes back in the header x-policy.
func matching(id, match, failMode string) string {
	return fmt.Sprintf("- {endpoint_id: %s, metadata: {id: %[1]s}, match: {%s}, fail_mode: %s, "+
		"sliding_window: {limit: 100, window: 1d}}\n", id, match, failMode)
}

// matchCase has requests whose headers follow on further lines.
type matchCase struct {
	id, match string
	requests  []string
}

var long = strings.Repeat("long", 30)

var matchCases = []matchCase{
	{"prefix", "path_prefix: /ocr", []string{
		"/ocr", "/ocr/", "/ocr/a", "/OCR", "//ocr", "/x/../ocr", "/./ocr", "/x/%2e%2E/ocr", "/%6fcr", "/%4Fcr", "/ocr?a=/..",
		"/ocr;a", `/x\..\ocr`, "/../ocr", "/ocr/%ff", "/ocr?%ff", "/ocr//..", "/ocr\nx-other: \xff",
		"/x/..;/ocr", "/.;a/ocr", "/ocr/..", "/ocr%3Bx", "/%256fcr", "/ocr%2fa", "/x%5C..%5Cocr", "/x%2Fy/../ocr",
	}},
	{"exact", "path: /a-b/c_d.e~", []string{"/a-b/c_d.e~", "/a-b//c_d.e~/", "/a%2db/c%5Fd%2ee%7e", "/a-b/c_d.e~/?x", "/a-b;x/c_d.e~"}},
	{"root", "path: /, hosts: [root.test]", []string{"root.test/", "root.test//", "root.test/?a", "root.test/a/.."}},
	{"reserved", `path: "/v1:a+('$)"`, []string{"/v1:a+('$)", "/v1%3Aa%2b%28%27%24%29"}},
	{"encoded", "path: /caf%C3%A9%20x", []string{"/caf%C3%A9%20x", "/caf%c3%a9%20x"}},
	{"host", `hosts: [api.test, "*.wild.test", a.wild.test]`, []string{
		"api.test/", "API.Test/", "api.test./", "api.test:80/", "api.test.:443/", "api.test:/", "a.wild.test/",
		"a.b.WILD.test.:1/",
	}},
	{"method", "path: /m, methods: [get, POST]", []string{"/m", "HEAD /m", "POST /m"}},
	{"header", "headers: {X-Plan: free}", []string{
		"/\nx-plan: free", "/\nX-PLAN:  free ", "/\nx-plan: free\nx-plan: free", "/\nx-plan: é\nx-plan: free",
	}},
	{"hostile", fmt.Sprintf("headers: {x-text: %q}", hostile), []string{"/\nx-text: " + hostile}},
	{"long", "path: /" + long + `, hosts: ["*.` + long + `"], headers: {x-long: ` + long + "}", []string{
		"a." + long + "/" + long + "\nx-long: " + long,
		"a." + strings.ToUpper(long+".:80/"+long) + "/?a\nx-long: a\nx-long: " + long,
	}},
	{"", "", []string{
		"/", "/ocrx", "/x/ocr", "/?/ocr", "/projects/group%2Fname", "/bucket/a//b", "/a-b/c_dxe~", "/a-b/c_d.e~/x",
		"root.test/a", "/v1:aa'", "apixtest/", "api.test.x/", "xapi.test/", "wild.test/", "PUT /m", "/\nx-plan: freer",
		"/\nx-plan: FREE", "/\nx-text: a",
	}},
}

// explain returns the policies that the command names, "" if it says that there is none, or else its error.
func (s *stack) explain(request string, headers ...string) string {
	method, host, path := split(request)
	args := []string{"explain", method, "http://" + host + path}
	for _, h := range headers {
		args = append(args, "-H", h)
	}
	stdout, stderr, _ := s.run(args...)
	if strings.Contains(stderr, "is allowed without a limit") {
		return ""
	}
	var ids []string
	for _, m := range regexp.MustCompile(`matches policy (\S+)`).FindAllStringSubmatch(stdout, -1) {
		ids = append(ids, m[1])
	}
	return cmp.Or(strings.Join(ids, " "), "error: "+stderr)
}

func TestOddBytesDoNotAvoidALimit(t *testing.T) {
	t.Parallel()
	s := start(t, "domain: mesh\npolicies:\n"+matching("path", "path_prefix: /ocr, methods: [POST]", "fail_closed")+
		matching("header", "headers: {x-plan: free}", "fail_closed"))
	s.want("200 99", "/", "x-plan: free", "x-plan: \xff")

	transport := &http.Transport{Protocols: new(http.Protocols)} // Envoy's HTTP/1 parser is stricter.
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	for i, text := range []string{"POST /ocr?\xff", "POST /ocr/a?b=\xc3", "post /ocr"} {
		method, _, path := split(text)
		r := must(transport.RoundTrip(must(http.NewRequestWithContext(t.Context(), method, "http://"+s.addr+path, nil))))
		r.Body.Close()
		if got, want := (reply{status: r.StatusCode, header: r.Header}).String(), fmt.Sprint("200 ", 99-i); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

// Envoy rejects a configuration with a regular expression of more than 100 instructions.
func TestTextsOfEveryLengthLoadAndMatch(t *testing.T) {
	t.Parallel()
	policies := "domain: mesh\npolicies:\n"
	var requests [][]string
	add := func(match string, request ...string) {
		policies += matching(fmt.Sprint("p", len(requests)), match, "fail_closed")
		requests = append(requests, request)
	}
	for letter, shortest := range map[string]int{"a": 72, "k": 12, "s": 12} {
		for n := shortest; n < shortest+14; n++ {
			text := strings.Repeat(letter, n)
			add("path_prefix: /"+text, "/"+strings.ToUpper(text)+"/x")
			add("path: /0"+text, "/0"+text+"/?x")
			add("hosts: ["+text+"]", text+".:80/")
			add(`hosts: ["*.`+text+`"]`, "x."+strings.ToUpper(text)+":80/")
		}
	}
	for n := 20; n < 36; n++ {
		header := fmt.Sprintf("x-%d: %s", n, strings.Repeat("語", n))
		add("headers: {"+header+"}", "/", header)
	}
	s := start(t, policies)
	for _, request := range requests {
		s.want("200 99", request[0], request[1:]...)
	}
	s.killService()
	for _, request := range requests {
		s.want("503", request[0], request[1:]...)
	}
}
