package lint_test

import (
	"strings"
	"testing"
)

// test/generate and test/platform/contour lint the plain form as a real Envoy runs it.
func TestRun_ChecksThePlainForm(t *testing.T) {
	const (
		first     = "{generic_key: {descriptor_key: ratelimit.request, descriptor_value: plain}}, "
		path      = `{request_headers: {descriptor_key: path, header_name: ":path"}}, `
		sends     = "{generic_key: {descriptor_key: sends, descriptor_value: header.x-tenant}}, "
		onError   = "{generic_key: {descriptor_key: on_error, descriptor_value: deny}}, "
		tenant    = "{request_headers: {descriptor_key: header.x-tenant, header_name: x-tenant}}"
		optional  = "]}, {actions: [" + first + tenant
		overwrite = `request_headers_to_add: [{append_action: OVERWRITE_IF_EXISTS_OR_ADD, header: {key: X-Tenant, value: "%REQ(x-tenant)%"}}], `
		policies  = `domain: mesh
policies:
- {endpoint_id: ocr, match: {path: /ocr}, per: {t: {header: x-tenant}, c: client_address}, token_bucket: {rate: 1/s}, fail_mode: fail_closed}
`
		allows = "failure_mode_deny: false"
	)
	file := edited(t, sound, byAddress, first+path+sends+onError+"{remote_address: {}}"+optional, "routes:", overwrite+"routes:")
	beforeAuth := []string{onError, "{generic_key: {descriptor_key: before_auth, descriptor_value: 'true'}}, "}
	for name, c := range map[string]struct {
		file, policies []string // edits
		want           string
	}{
		"sound":                   {},
		"misspelt stage":          {file: []string{"value: plain", "value: plan"}, want: "request-descriptor"},
		"misspelt key":            {file: []string{"key: path", "key: pth"}, want: "request-descriptor"},
		"host as the path":        {file: []string{`":path"`, `":authority"`}, want: "request-descriptor"},
		"listed, and not sent":    {file: []string{optional, ""}, want: "request-descriptor"},
		"with a cost":             {file: []string{"]}, {actions", "], hits_addend: {number: 2}}, {actions"}, want: "request-descriptor"},
		"one descriptor":          {file: []string{optional, ", " + tenant}, want: "dropped"},
		"sent, and not listed":    {file: []string{sends, ""}, want: "stale"},
		"no path":                 {file: []string{path, ""}, want: "stale"},
		"running":                 {policies: []string{"token_bucket: {rate: 1/s}", "running: {limit: 1, for_at_most: 1s}"}, want: "stale"},
		"unsaid before_auth":      {policies: []string{"match:", "before_auth: true, match:"}, want: "stale"},
		"before_auth":             {file: beforeAuth, policies: []string{"match:", "before_auth: true, match:"}},
		"untrue before_auth":      {file: append(beforeAuth, "http_filters: [", "http_filters: [{name: envoy.filters.http.jwt_authn}, "), want: "request-descriptor"},
		"other domain":            {policies: []string{"mesh", "other"}, want: "no-policy"},
		"repeatable header":       {file: []string{overwrite, ""}, want: "forgeable"},
		"address from the client": {file: []string{"use_remote_address: true, ", ""}, want: "forgeable"},
		"untrue on_error":         {file: []string{"failure_mode_deny: true", allows}, policies: []string{"fail_closed", "fail_open"}, want: "fail-mode"},
		"fails open for all":      {file: []string{"failure_mode_deny: true", allows, onError, ""}, want: "fail-mode"},
		"unmetered": {
			file: []string{"failure_mode_deny: true", allows, onError, ""}, policies: []string{"fail_closed", "fail_open"}, want: "no-fallback",
		},
	} {
		finds(t, name, load(t, edited(t, policies, c.policies...)), edited(t, file, c.file...), c.want)
	}
	finds(t, "without policies", nil, strings.ReplaceAll(file, path, ""), "")
}
