package accesslog

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// These lines all describe the same request.
const (
	envoyStart   = `[2026-03-01T10:00:00.250Z] "GET /a?b=c HTTP/1.1" 200 - `
	envoyHeaders = `0 12 7 5 "198.51.100.1,203.0.113.9" "curl/8" "id-1" "api.example" "10.0.0.5:80"`
	envoyLine    = envoyStart + envoyHeaders
	istioEnd     = ` outbound|80||api 10.0.0.2:4000 10.0.0.2:8080 203.0.113.9:5000 - default`
	commonLine   = `203.0.113.9 - - [01/Mar/2026:11:00:00 +0100] "GET /a?b=c HTTP/1.1" 200 12`
	combinedLine = commonLine + ` "-" "curl/8"`
	istioJSON    = `{"authority":"api.example","bytes_received":0,"bytes_sent":12,"connection_termination_details":null,` +
		`"downstream_local_address":"10.0.0.2:8080","downstream_remote_address":"203.0.113.9:5000","duration":7,` +
		`"method":"GET","path":"/a?b=c","protocol":"HTTP/1.1","request_id":"id-1","requested_server_name":null,` +
		`"response_code":200,"response_code_details":"via_upstream","response_flags":"-","route_name":"default",` +
		`"start_time":"2026-03-01T10:00:00.250Z","upstream_cluster":"outbound|80||api","upstream_host":"10.0.0.5:80",` +
		`"upstream_local_address":"10.0.0.2:4000","upstream_service_time":"5","upstream_transport_failure_reason":null,` +
		`"user_agent":"curl/8","x_forwarded_for":"198.51.100.1,203.0.113.9"}`
	gatewayJSON = `{"start_time":"2026-03-01T10:00:00.250Z","method":"GET","x-envoy-origin-path":"/a?b=c",` +
		`"response_code":"200","response_flags":"-","duration":"7","user-agent":"curl/8",":authority":"api.example",` +
		`"upstream_host":"10.0.0.5:80","downstream_remote_address":"203.0.113.9:5000"}`
	contourJSON = `{"@timestamp":"2026-03-01T10:00:00.250Z","authority":"api.example","duration":7,"method":"GET",` +
		`"downstream_remote_address":"[::ffff:203.0.113.9]:5000","path":"/a?b=c","response_code":200,` +
		`"user_agent":"curl/8","grpc_status":null}`
	handJSON = `{ "time": 1772359200.25, "method": "GET", "path": "/a?b=c", "host": "api.example", "more": {"path": "}"},` +
		` "client_address": "203.0.113.9", "status": 200, "duration": "7ms", "header.User-Agent": "curl\/8" }`
)

// jsonLine adds fields to those that every request needs.
func jsonLine(fields string) string {
	return `{"time":"2026-03-01T10:00:00Z","method":"GET","path":"/",` + fields + "}\n"
}

func TestFormats_AreRecognizedBehindAnyPrefix(t *testing.T) {
	start := time.Date(2026, 3, 1, 10, 0, 0, 0, time.UTC).UnixMicro()
	proxy := Request{
		Start: start + 250_000, Duration: 7 * time.Millisecond, Method: "GET", Host: "api.example", Path: "/a?b=c",
		Client: "203.0.113.9", Status: 200, Result: Served, Values: []string{"curl/8"}, Format: &Format{},
	}
	detailed, combined := proxy, proxy
	detailed.Details = "via_upstream"
	combined.Start, combined.Duration, combined.Host = start, 0, ""
	combined.Format = &Format{Lacks: []string{FieldHost, FieldDuration}}
	common, virtual := combined, combined
	common.Values, common.Format = []string{""}, &Format{Lacks: []string{FieldHost, FieldDuration, "header.user-agent"}}
	virtual.Host, virtual.Format = "api.example", &Format{Lacks: []string{FieldDuration}}
	const remote = "downstream_remote_address"
	for _, c := range []struct {
		line, format, clientField string
		want                      Request
	}{
		{envoyLine, "Envoy", "x-forwarded-for", proxy},
		{envoyLine + ` "added" "-"`, "Envoy", "x-forwarded-for", proxy},
		{envoyStart + `via_upstream - "-" ` + envoyHeaders + istioEnd, "Istio", remote, detailed},
		{envoyStart + `"-" "TLS error: 1 2 3" ` + envoyHeaders + istioEnd, "Istio", remote, proxy},
		{envoyStart + `"-" ` + envoyHeaders + istioEnd, "Istio", remote, proxy},
		{istioJSON, "JSON", remote, detailed},
		{gatewayJSON, "JSON", remote, proxy},
		{contourJSON, "JSON", remote, proxy},
		{handJSON, "JSON", "client_address", proxy},
		{commonLine, "common", "remote_addr", common},
		{combinedLine, "combined", "remote_addr", combined},
		{combinedLine + ` "198.51.100.1"`, "combined", "remote_addr", combined},
		{strings.Replace(combinedLine, "- -", "- 192.0.2.1 - x", 1), "combined", "remote_addr", combined},
		{"api.example:443 " + combinedLine, "combined", "remote_addr", virtual},
	} {
		for _, prefix := range []string{
			"", "[pod/gateway-1/envoy] 2026-03-01T10:00:01.123456789Z ", "\x1b[36menvoy-1  | \x1b[0m",
			"2026-03-01T10:00:01.123456789+00:00 stdout F ",
		} {
			got, summary := readAll(t, Config{Attributes: []string{"header.user-agent"}}, prefix+c.line)
			if diff := cmp.Diff([]*Request{&c.want}, got); diff != "" {
				t.Errorf("%s%s:\n%s", prefix, c.line, diff)
			}
			want := InputSummary{
				Name: "log0", Formats: []string{c.format}, ClientField: c.clientField, WholeSeconds: c.want.Start == start,
			}
			if diff := cmp.Diff([]InputSummary{want}, summary.Inputs); diff != "" {
				t.Errorf("%s%s:\n%s", prefix, c.line, diff)
			}
		}
	}
}

func TestUserAgent_CannotChangeOtherFields(t *testing.T) {
	for _, c := range []struct{ line, logged, want string }{
		{envoyLine, `a "b" c\`, `a "b" c\`},
		{envoyLine, `a" "b" "evil.example" "192.0.2.1:80`, `a" "b" "evil.example" "192.0.2.1:80`},
		{envoyLine + istioEnd, `a" x y 1:1 192.0.2.1:80 {"`, `a" x y 1:1 192.0.2.1:80 {"`},
		{combinedLine, `a\x22 \x22b\x5C`, `a" "b\`},
		{combinedLine, `a\" \"b\t\\`, "a\" \"b\t\\"},
		{istioJSON, `\",\"path\":\"\u00e9\\`, `","path":"é\`},
	} {
		cfg := Config{Attributes: []string{"header.user-agent"}}
		got, _ := readAll(t, cfg, c.line+"\n"+strings.Replace(c.line, "curl/8", c.logged, 1))
		got[0].Values[0] = c.want
		if diff := cmp.Diff([]*Request{got[0], got[0]}, got); diff != "" {
			t.Errorf("%s:\n%s", c.logged, diff)
		}
	}
}

func TestOtherLines_AreSkipped(t *testing.T) {
	others := []string{
		``,
		`[2026-03-01 10:00:00.000][1][info][main] [source/server/server.cc:1] "starting"`,
		`[2026-03-01T10:00:00.250Z] "- - -" 0 - 10 20 7 - "-" "-" "-" "-" "10.0.0.5:80"`,
		`203.0.113.9 - - [01/Mar/2026:11:00:00 +0100] "\x16\x03\x01" 400 0 "-" "-"`,
		`{"start_time":"2026-03-01T10:00:00.250Z","method":null,"path":null,"response_code":0}`,
		`{"time":"yesterday","method":"GET","path":"/"}`,
		`{"time":"9999-03-01T10:00:00Z","method":"GET","path":"/"}`,
		istioJSON[:len(istioJSON)-1], envoyLine[:len(envoyLine)-1], combinedLine[:len(combinedLine)-1],
	}
	got, summary := readAll(t, Config{}, strings.Join(others, "\n")+"\n"+envoyLine)
	if n := int64(len(others)); len(got) != 1 || summary.Skipped != n || summary.Lines != n+1 {
		t.Errorf("got %d requests and %+v", len(got), summary)
	}
}

func TestAttributes_AreLackingOnlyIfNoLineOfTheInputHasThem(t *testing.T) {
	cfg := Config{Attributes: []string{"header.x-tenant", "jwt_claim.Org", "usage", "mtls_identity", "jwt_claim.org"}}
	const always = `"host":"h","status":200,"duration":1,`
	got, _ := readAll(t, cfg,
		jsonLine(always+`"client_address":"-","x_forwarded_for":"192.0.2.1"`)+
			jsonLine(always+`"client_address":"::1","header.X-Tenant":"a",`+
				`"jwt_claim.Org":["a", 1],"usage":2.5,"mtls_identity":null`),
		jsonLine(always+`"client_address":"::1","jwt_claim.org":true`))
	var text []string
	for _, r := range got {
		text = append(text, fmt.Sprintf("%s lacks %s", strings.Join(r.Values, "|"), r.Format.Lacks))
	}
	slices.Sort(text)
	want := []string{
		`a|["a", 1]|2.5|| lacks [jwt_claim.org]`,
		`|||| lacks [client_address jwt_claim.org]`,
		`||||true lacks [header.x-tenant jwt_claim.Org usage mtls_identity]`,
	}
	if diff := cmp.Diff(want, text); diff != "" {
		t.Error(diff)
	}
}

func TestTrustedHops_CountFromThePeer(t *testing.T) {
	const peer, client = "203.0.113.9", "198.51.100.1"
	for _, c := range []struct {
		line string
		want [3]string
	}{
		{envoyLine, [...]string{peer, client, peer}},
		{istioJSON, [...]string{peer, client, peer}},
		{strings.Replace(istioJSON, peer+":5000", client+":0", 1), [...]string{peer, client, peer}},
		{combinedLine + ` "2001:DB8::1, 198.51.100.1:80"`, [...]string{peer, client, "2001:db8::1"}},
		{combinedLine + ` "-"`, [...]string{peer, peer, peer}},
		{combinedLine, [...]string{peer, "", ""}},
	} {
		for hops, want := range c.want {
			if got, _ := readAll(t, Config{TrustedHops: &hops}, c.line); got[0].Client != want {
				t.Errorf("%d hops in %s: got %q, want %q", hops, c.line, got[0].Client, want)
			}
		}
	}
}

func TestResult_FollowsFlagsDetailsAndUpstream(t *testing.T) {
	for fields, want := range map[string]Result{
		`"status":429`:                                                    Limited,
		`"status":200,"response_flags":"DC,RL"`:                           Limited,
		`"status":500,"response_flags":"RLSE"`:                            Unreached,
		`"status":302,"response_flags":"UAEX"`:                            Rejected,
		`"status":402`:                                                    Limited,
		`"status":401,"response_flags":"RL"`:                              Limited,
		`"status":401`:                                                    Rejected,
		`"status":401,"upstream_host":"a:1"`:                              Served,
		`"status":404,"response_flags":"NR"`:                              Unrouted,
		`"status":200,"upstream_host":null`:                               Served,
		`"status":301,"upstream_host":null`:                               Unrouted,
		`"status":403,"response_code_details":"direct_response"`:          Unrouted,
		`"status":200,"response_code_details":"rbac_access_denied_other"`: Rejected,
		`"status":503,"response_flags":"UF","upstream_host":"a:1"`:        Unreached,
	} {
		if got, _ := readAll(t, Config{}, jsonLine(fields)+istioJSON); got[0].Result != want {
			t.Errorf("%s: got %d, want %d", fields, got[0].Result, want)
		}
	}
	const preflight = `[2026-01-04T10:21:26.480Z] "OPTIONS /api HTTP/1.1" 200 - 0 0 0 - "192.0.2.1" "-" "id" "a.test" `
	for upstream, want := range map[string]Result{`"-"`: Unrouted, `"10.0.0.1:80"`: Served} {
		if got, _ := readAll(t, Config{}, preflight+upstream+"\n"); got[0].Result != want {
			t.Errorf("a preflight with the upstream host %s: got %d, want %d", upstream, got[0].Result, want)
		}
	}
	if got, _ := readAll(t, Config{}, jsonLine(`"status":401`)); got[0].Result != Served {
		t.Errorf("a log without upstream hosts: got %d, want Served", got[0].Result)
	}
}

func TestResult_TellsWhoHasSentA429(t *testing.T) {
	with := func(fields string) string { return jsonLine(`"status":429` + fields) }
	for log, want := range map[string]Request{
		with(`,"response_flags":"RL"`):                        {Result: Limited},
		with(`,"response_flags":"RateLimited"`):               {Result: Limited},
		with(`,"response_code_details":"local_rate_limited"`): {Result: Limited},
		with(`,"response_flags":"-"`):                         {Result: Served},
		with(`,"response_flags":"URX"`):                       {Result: Served},
		with(`,"response_code_details":"via_upstream"`):       {Result: Served},
		with(`,"upstream_host":"a:1"`):                        {Result: Served},
		with(``) + jsonLine(`"response_flags":"RL"`):          {Result: Served},
		with(`,"response_flags":"UAEX"`):                      {Result: Rejected},
		with(`,"response_flags":"-","upstream_host":null`):    {Result: Rejected},
		with(`,"response_code_details":"direct_response"`):    {Result: Unrouted},
		with(``): {Result: Limited, IsResultAssumed: true},
		strings.Replace(combinedLine, `1" 200 `, `1" 429 `, 1): {Result: Limited, IsResultAssumed: true},
	} {
		if got, _ := readAll(t, Config{}, log); got[0].Result != want.Result || got[0].IsResultAssumed != want.IsResultAssumed {
			t.Errorf("%s: got %+v, want %+v", log, got[0], want)
		}
	}
}

func TestDetails_AnOutageIsKnownByItsFlag(t *testing.T) {
	if got, _ := readAll(t, Config{}, jsonLine(`"status":503,"response_flags":"RLSE"`)); got[0].Details != "rate_limiter_error" {
		t.Errorf("got %+v", got[0])
	}
}

func TestGRPCStatus_IsANumber(t *testing.T) {
	for _, fields := range []string{`"grpc_status":"NotFound"`, `"grpc_status":"NOT_FOUND"`, `"grpc_status_number":5`} {
		if got, _ := readAll(t, Config{}, jsonLine(fields)); got[0].GRPCStatus != "5" {
			t.Errorf("%s: got %q", fields, got[0].GRPCStatus)
		}
	}
}

func FuzzLine(f *testing.F) {
	outboundLine := envoyLine + ` outbound|80||api 10.0.0.2:4000 10.0.0.5:80 10.0.0.2:5000 - default`
	for _, line := range []string{
		envoyLine, envoyLine + istioEnd, outboundLine, combinedLine + ` "\x22\""`, gatewayJSON, handJSON,
	} {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		s := source{parser: newParser(Config{Attributes: []string{"usage"}, TrustedHops: new(1)})}
		if s.add([]byte(line)) && s.outbound == 0 { // An outbound request is only counted.
			r := s.ahead[0].request
			_, err := netip.ParseAddr(r.Client)
			if r.Start <= 0 || r.Duration < 0 || r.Path[0] != '/' || r.Client != "" && err != nil {
				t.Errorf("got %+v", r)
			}
		}
		// Any JSON value must be passed over, and must come back as its text.
		if value := strings.TrimSpace(line); json.Valid([]byte(line)) && !strings.ContainsAny(value, "\r\n") {
			s.ahead = nil
			if !s.add([]byte(strings.TrimSpace(jsonLine(`"usage":` + value + `,"host":"h"`)))) {
				t.Fatal("a valid line is skipped")
			}
			if r := s.ahead[0].request; r.Host != "h" || value[0] != '"' && value != "null" && r.Values[0] != value {
				t.Errorf("got %+v", r)
			}
		}
	})
}

func TestForwardedFor_WithTheSeparatorGivesNoClient(t *testing.T) {
	line := `[2026-03-01T10:00:00.250Z] "GET / HTTP/1.1" 200 - 0 0 1 1 "198.51.100.7" "x,192.0.2.2" "curl" "id" "a.test" "10.0.0.5:80"`
	if requests, _ := readAll(t, Config{}, line); requests[0].Client != "" {
		t.Errorf("the client is %q", requests[0].Client)
	}
}

func TestUsage_IsLackingUnlessALineHasANumber(t *testing.T) {
	for usage, lacks := range map[string]bool{`"-"`: true, `{"total":1}`: true, `0`: false} {
		requests, _ := readAll(t, Config{Attributes: []string{"usage"}}, jsonLine(`"usage":null`)+"\n"+jsonLine(`"usage":`+usage))
		if got := slices.Contains(requests[0].Format.Lacks, "usage"); got != lacks {
			t.Errorf("%s: lacking is %v", usage, got)
		}
	}
}

func TestClient_IsFoundOrUnknown(t *testing.T) {
	const client = "203.0.113.9"
	for head, want := range map[string][2]string{ // without --trusted-hops, and with 1
		"Mar  1 10:00:00 10.0.0.7 nginx[3]: 203.0.113.9 - -":             {client, ""},
		"<190>1 2026-03-01T10:00:00Z 10.0.0.7 web - - - 203.0.113.9 - -": {client, ""},
		"Mar  1 10:00:00 10.0.0.7 nginx: 203.0.113.9 ident ann":          {client, ""},
		"Mar  1 10:00:00 10.0.0.7 nginx: client.example - -":             {"", ""},
		"10.0.0.7 203.0.113.9 - -":                                       {client, ""},
		"10.0.0.7 203.0.113.9 ident ann":                                 {"", ""},
		"192.0.2.1, 203.0.113.9, 10.0.0.3 - -":                           {"", client},
		"api.example:443 203.0.113.9,10.0.0.3 - -":                       {"", client},
	} {
		line := strings.Replace(combinedLine, client+" - -", head, 1)
		plain, summary := readAll(t, Config{}, line)
		behind, _ := readAll(t, Config{TrustedHops: new(1)}, line)
		if got := [2]string{plain[0].Client, behind[0].Client}; got != want || (summary.AddressLists == 1) != (want[1] != "") {
			t.Errorf("%s: got %q and %+v, want %q", head, got, summary, want)
		}
	}
}

func TestWrappedLines_AreRead(t *testing.T) {
	quote := func(line string) string {
		quoted, _ := json.Marshal(line + "\n")
		return string(quoted)
	}
	for _, line := range []string{envoyLine, combinedLine, istioJSON} {
		want, _ := readAll(t, Config{}, line)
		wrapped := []string{
			`{"log":` + quote(line) + `,"stream":"stdout","time":"2026-03-01T11:00:00Z"}`,
			`{"host":"node-1","message":` + quote(line) + `,"log":{"offset":1}}`,
			`{"labels":{"app":"a"},"line":` + quote(`{"log":`+quote(line)+`}`) + `}`,
			`{"textPayload":` + quote(line) + `}`,
			`{"jsonPayload":{"message":` + quote(line) + `}}`,
		}
		if line == istioJSON {
			wrapped = append(wrapped, `{"jsonPayload":`+line+`}`, `{"log_processed": `+line+`}`)
		}
		for _, log := range wrapped {
			if got, _ := readAll(t, Config{}, log); !cmp.Equal(want, got) {
				t.Errorf("%s:\n%s", log, cmp.Diff(want, got))
			}
		}
	}
}

func TestOutboundLines_AreLeftOutForASidecarOnly(t *testing.T) {
	for _, format := range []string{
		envoyLine + " %s %s %s %s - default\n",
		jsonLine(`"upstream_cluster":%q,"upstream_local_address":%q,"downstream_local_address":%q,"downstream_remote_address":%q`),
	} {
		log := fmt.Sprintf(format, "outbound|80||db", "10.1.0.2:1", "10.96.0.9:80", "10.1.0.2:2") +
			fmt.Sprintf(format, "inbound|80||", "127.0.0.6:1", "10.1.0.3:80", "192.0.2.1:2") +
			fmt.Sprintf(format, "outbound|80||db", "-", "10.96.0.9:80", "10.1.0.3:2") +
			fmt.Sprintf(format, "PassthroughCluster", "-", "192.0.2.9:80", "10.1.0.4:2") +
			fmt.Sprintf(format, "outbound|80||api", "10.1.0.8:1", "10.1.0.8:8080", "10.1.0.3:2") + // a gateway
			fmt.Sprintf(format, "outbound|80||api", "-", "10.1.0.8:8080", "192.0.2.1:2")
		if got, summary := readAll(t, Config{}, log); len(got) != 3 || summary.Outbound != 3 || summary.Skipped != 0 {
			t.Errorf("got %d requests and %+v from\n%s", len(got), summary, log)
		}
	}
}

func TestJSON_GuessesNoUnitAndDropsNoQuery(t *testing.T) {
	for fields, want := range map[string]string{
		`"request_time":30.000,"duration":30.000,"request_query":"k=1"`: "09:59:30 30s /?k=1 []",
		`"request_time":"2.000","args":""`:                              "09:59:58 2s / []",
		`"request_time":2,"duration":7.5,"response_flags":"-"`:          "10:00:00 7.5ms / []",
		`"duration":30.000,"args":"-"`:                                  "10:00:00 30ms / [duration]",
		`"duration_ms":1.5`:                                             "10:00:00 1.5ms / [query]",
	} {
		got, _ := readAll(t, Config{Attributes: []string{FieldQuery}}, jsonLine(`"vhost":"h","status":200,"remote_addr":"::1",`+fields))
		r := got[0]
		if text := fmt.Sprintf("%s %s %s %s", time.UnixMicro(r.Start).UTC().Format(time.TimeOnly), r.Duration, r.Path, r.Format.Lacks); text != want {
			t.Errorf("%s: got %s, want %s", fields, text, want)
		}
	}
}
