package evaluator

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	plain      = "ratelimit.request=plain "
	nineAnHour = ", sliding_window: {limit: 9, window: 1h}, fail_mode: fail_open"
)

// evaluateWith plans a call for a file whose policy p has these fields. They can be followed by more of the file.
func evaluateWith(t *testing.T, fields, more string, c call) (*Evaluation, error) {
	t.Helper()
	set, err := policy.Parse("policies.yaml", []byte("domain: shop\npolicies:\n- {endpoint_id: p, "+fields+"}\n"+more))
	if err != nil {
		t.Fatal(err)
	}
	e := new(Evaluation)
	return e, (&Evaluator{Executor: planOnly{}}).EvaluateHits(t.Context(), set, "shop", c, e)
}

func TestPlain_ReachesTheBucketsOfTheGeneratedForm(t *testing.T) {
	for _, c := range []struct{ fields, generated, plain string }{
		{"per: {k: client_address}", "client_address=2001:db8::1", "remote_address=2001:db8::2"},
		{"per: {k: client_address}, match: {client_address: 192.0.2.0/24}", "client_address=192.0.2.1", "client_address=192.0.2.1:80"},
		{"per: {k: host}, match: {methods: [PUT]}", "method=PUT host=a.test", ":method=PUT :authority=A.test:80"},
		{"per: {k: {path_param: id}}, match: {path: '/u/{id}'}", "path=/u/7", "path=/u/07?id=8"},
		{"per: {k: {query: q}}", "query.q=&q=a+b", ":path=/?x=1&q=a%20b"},
		{"per: {k: {cookie: sid}}", "cookie.sid=sid=a;", "sends=cookie, " + plain + "cookie=b=c;sid=a"},
		{"per: {k: {header: x-k}}", "header.x-k=a first.x-k=a", "header.X-K=a"},
		{"per: {k: {header: x-k}}", "header.x-k=a first.x-k=a", "X-K=a, " + plain + "sends=header.x-k"},
		{"per: {k: {header: x-k, if_missing: share}}", "header.x-k=", "sends=header.x-k"},
		{"per: {k: {query: q, if_missing: share}}", "query.q=", "path=/"},
		{"per: {k: {jwt_claim: org.id}}", "jwt_claim.org.id=7", "jwt_claim.org.id=7"},
		{"match: {claims: {role: a}}", `jwt_claims.role={"value":"a"}`, "jwt_claim.role=a"},
		{"match: {claims: {role: a}}", `jwt_claims.role={"value":["a"]}`, `jwt_claim.role=["a"]`},
		{"per: {a: mtls_identity, b: {metadata: 'n:k'}}", "mtls_identity=a metadata.n:k=b", "mtls_identity=a metadata.n:k=b"},
		{"cost: {header: x-n}", "header.x-n=5 first.x-n=5", "header.x-n=5"},
		{"cost: {header: x-n}", "header.x-n= first.x-n=", "header.x-n="},
		{"before_auth: true, per: {k: host}", "host=a", "host=a before_auth=true"},
	} {
		charges := func(described call) (all []string) {
			e, err := evaluateWith(t, c.fields+nineAnHour, "", described)
			if err != nil || len(e.Unsent) > 0 || len(e.plan.Operations) != 1 {
				t.Fatalf("%s: %s: %v, plan %q, unsent %v", c.fields, described, err, e.plan.describe(), e.Unsent)
			}
			return []string{e.plan.describe(), e.plan.Operations[0].Key}
		}
		if diff := cmp.Diff(charges(call("ratelimit.request=late "+c.generated)), charges(call(plain+c.plain))); diff != "" {
			t.Errorf("%s: %s (-generated +plain):\n%s", c.fields, c.plain, diff)
		}
	}
}

func TestPlain_TellsWhatARequestLacksFromWhatTheProxyCannotDo(t *testing.T) {
	const (
		skips   = "per: {k: {header: x-k, if_missing: skip}}"
		running = "running: {limit: 3, for_at_most: 1h}"
		client  = "remote_address=192.0.2.1 "
		unsent  = "invalid_request p"
	)
	for _, c := range []struct{ fields, entries, plan, unsent string }{
		{skips + nineAnHour, "sends=header.x-k", "", ""},
		{skips + nineAnHour, client + "sends=header.x-other", unsent, "header x-k"},
		{skips + nineAnHour, client, unsent, "header x-k"},
		{"per: {k: {header: x-k}}" + nineAnHour, "sends=x-k method=OPTIONS access-control-request-method=PUT", "", ""},
		{"per: {k: {cookie: sid}}" + nineAnHour, client + "path=/", unsent, "header cookie"},
		{"per: {k: {query: q}}" + nineAnHour, client, unsent, "path"},
		{"per: {k: client_address}" + nineAnHour, "path=/", "", "client_address"},
		{"per: {k: client_address}, fail_mode: fail_closed, " + hourly, "path=/", unsent, "client_address"},
		{"per: {k: {jwt_claim: sub}}" + nineAnHour, client + "path=/", unsent, "jwt_claim sub"},
		{"match: {path: /a}" + nineAnHour, "host=a", "", "path"},
		{"match: {path: /a}" + nineAnHour, "path=/a", "spend 1 p of 9", ""},
		{"match: {path: /a, hosts: [a]}" + nineAnHour, "path=/a", "", "host"},
		{"match: {path: /a, hosts: [a]}" + nineAnHour, "path=/a host=", "", ""},
		{"match: {path: /a, hosts: [a]}" + nineAnHour, "path=/b", "", ""},
		{"match: {methods: [PUT]}" + nineAnHour, "path=/", "", "method"},
		{"match: {path: /a}, except: {methods: [PUT]}" + nineAnHour, "path=/a", "spend 1 p of 9", "method"},
		{"match: {headers: {x-k: a}}" + nineAnHour, "sends=x-k", "", ""},
		{"match: {headers: {x-k: a}}" + nineAnHour, "header.x-k=", "spend 1 p of 9", ""},
		{"match: {claims: {role: a}}" + nineAnHour, "sends=jwt_claim.role", "", ""},
		{"match: {claims: {role: a}}, always: admit", "", "", "jwt_claim role"},
		{"cost: {response_status: [401]}" + nineAnHour, "", "spend 1 p of 9", "at_end"},
		{"cost: {header: x-n, refund_header: x-m}" + nineAnHour, "header.x-n=2", "spend 2 p of 9", "at_end"},
		{"match: {path: /a}, " + running + nineAnHour, "path=/a", unsent + ", " + unsent, "at_end"},
		{"match: {path: /a}, " + running + nineAnHour, "path=/b", "", ""},
		{"match: {path: /a}, shadow: true, " + running + nineAnHour, "path=/a", "", "at_end"},
		{"match: {path: /a}, before_auth: true" + nineAnHour, "path=/a", unsent, "before_auth"},
		{"match: {path: /a}, before_auth: true, always: deny", "path=/a", "blocked p", ""},
		{"per: {k: {header: x-k}}, shadow: true" + nineAnHour, "header.x-k=", "", ""},
	} {
		e, err := evaluateWith(t, c.fields, "", call(plain+c.entries))
		var lacks string
		for _, u := range e.Unsent {
			lacks += u.Attribute.String()
		}
		if err != nil || e.plan.describe() != c.plan || lacks != c.unsent {
			t.Errorf("%s: %s: got %q and unsent %q, %v; want %q and %q", c.fields, c.entries, e.plan.describe(), lacks, err, c.plan, c.unsent)
		}
		for _, op := range e.plan.Operations {
			if op.IsSlot() || e.Receipt != "" || e.SlotID != 0 {
				t.Errorf("%s: %s: the request waits for a call at its end", c.fields, c.entries)
			}
		}
	}
}

func TestPlain_RejectsAMalformedCall(t *testing.T) {
	for c, want := range map[call]string{
		"ratelimit.request=plan path=/":                         `must be "plain"`,
		"ratelimit.request= path=/":                             `must be "plain"`,
		plain + "path=/, ratelimit.request=late":                "the same in all descriptors",
		plain + "pth=/secret":                                   `does not list "header pth"`,
		plain + "at_end=response_header.x":                      `does not list "header at_end"`,
		plain + "sends=header.x-k header.x-kk=secret":           `does not list "header x-kk"`,
		plain + "path=https://a.test/secret":                    "begin with a slash",
		plain + "remote_address=secret":                         "one IP address",
		plain + "on_error=secret":                               `"deny" or "allow"`,
		plain + "before_auth=false":                             `must be "true"`,
		plain + "path=/ 5":                                      "neither hits_addend nor a limit",
		plain + "path=/ -1":                                     "neither hits_addend nor a limit",
		plain + "path=/ 3/min":                                  "neither hits_addend nor a limit",
		plain + "path=/a header.x-k=":                           "a request for p has an empty header x-k",
		plain + "path=/b header.x-k=":                           "a request has an empty header x-k",
		call(plain + strings.Repeat("header.x-k=secret ", 257)): "256 attributes",
	} {
		_, err := evaluateWith(t, "match: {path: /a}, per: {k: {header: x-k, if_missing: skip}}"+nineAnHour,
			"overrides: [{when: {k: banned}, always: deny}]", c)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%.80s: got %s, want %s", c, got, want)
		}
	}
}
