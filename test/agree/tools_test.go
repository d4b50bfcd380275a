package agree_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/accesslog"
	"github.com/honestlimit/ratelimit/internal/commands/lint"
	"github.com/honestlimit/ratelimit/internal/commands/policytest"
	"github.com/honestlimit/ratelimit/internal/commands/replay"
	"github.com/honestlimit/ratelimit/internal/commands/replay/output"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/draw"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func checkLint(t *testing.T, tr *trial) *finding {
	file := kit.TempFile(t, "envoy.yaml", tr.config)
	found, err := lint.Run(lint.Config{Files: []string{file}, Policies: tr.set, AcceptsMistakes: true}) // They are random.
	if err != nil {
		return &finding{kind: "lint cannot read the output of generate", text: err.Error()}
	}
	tr.tally["lint: configurations"]++
	if found.Worst == report.Fail {
		return &finding{kind: "lint fails the check " + found.Results[0].Check, text: found.Results[0].Reason}
	}
	return nil
}

// describe returns a request as a user would give it to a tool.
func describe(x *exchange) *match.Description {
	const groups = draw.PayloadMetadata + "groups"
	fields := lookup.Fields{Header: x.Headers, ClientAddress: x.Address, MTLSIdentity: x.Identity, Metadata: map[string]string{}}
	for _, tier := range x.Header("x-tier") {
		fields.Metadata[draw.TierMetadata] = tier
	}
	if strings.HasPrefix(x.Claims["groups"], "[") {
		fields.Metadata[groups] = x.Claims["groups"]
	}
	d := must(fields.Describe(x.Method, x.Host+x.Target()))
	d.Claims = x.Payload() // Flags have only text and lists, and a test file has all types.
	switch value := d.Claims["groups"]; value.(type) {
	case string, float64, bool:
		d.Metadata[groups] = value
	}
	return d
}

// authStatus returns the status with which the filters of testdata/envoy.yaml reject a request, or 0.
func (tr *trial) authStatus(x *exchange) int {
	switch hasJWT := len(x.Claims) > 0; {
	case hasJWT && x.IsExpired, !hasJWT && tr.Proxy.RequiresJWT:
		return http.StatusUnauthorized
	case tr.Proxy.HasExtAuthz && x.Header("x-forbidden") != nil:
		return http.StatusForbidden
	default:
		return 0
	}
}

// checkTest runs a test file that expects what Envoy has answered.
func checkTest(t *testing.T, tr *trial) *finding {
	type object = map[string]any
	head := "tests:\n- name: envoy\n  date: " + time.Now().Format(time.RFC3339) + "\n  steps:\n"
	text := head
	for _, x := range tr.exchanges {
		d, headers, response := describe(x), object{}, object{}
		for _, name := range []string{"x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-decision", "link"} {
			if headers[name] = nil; x.reply.Header.Get(name) != "" {
				headers[name] = x.reply.Header.Get(name)
			}
		}
		for _, status := range x.Header("x-status") {
			response["status"] = json.Number(status)
		}
		reported, metadata := object{}, object{}
		for _, used := range x.Header("x-used") {
			reported["x-used"], metadata["llm:tokens"], metadata["llm:done"] = used, json.Number(used), "yes"
		}
		for _, cached := range x.Header("x-cached") {
			reported["x-cached"], metadata["llm:cached"] = cached, json.Number(cached)
		}
		if len(reported) > 0 {
			response["headers"], response["metadata"] = reported, metadata
		}
		step := object{
			"request": x.Method + " " + d.URL, "headers": d.Header, "client_address": x.Address, "metadata": d.Metadata,
			"response": response, "expect": object{"status": x.reply.StatusCode, "headers": headers},
		}
		if d.Claims != nil {
			step["claims"] = d.Claims
		}
		if x.Identity != "" {
			step["mtls_identity"] = x.Identity
		}
		if status := tr.authStatus(x); status != 0 {
			step["rejected_by_auth"] = status
			delete(step, "response")
		}
		text += fmt.Sprintf("  - %s\n", must(json.Marshal(step)))
	}
	if len(tr.exchanges) == 0 {
		return nil
	}
	tests, err := policytest.Load(tr.set, kit.TempFile(t, "test.yaml", text))
	if err != nil {
		return &finding{"test rejects the file", err.Error(), len(tr.exchanges) - 1}
	}
	tr.tally["test: requests"] += len(tr.exchanges)
	if f := policytest.Run(t.Context(), tr.set, tests, time.Now()).Tests[0].Failure; f != nil {
		return &finding{
			"test differs in " + f.Differences[0].Field, "Envoy's answer is the expected one\n" + f.String(),
			f.Line - strings.Count(head, "\n") - 1,
		}
	}
	return nil
}

// checkExplain compares what does not depend on usage: which policies apply, and whether one always denies.
func checkExplain(_ *testing.T, tr *trial) *finding {
	for i, x := range tr.exchanges {
		if tr.authStatus(x) != 0 {
			continue
		}
		tr.tally["explain: requests"]++
		e, err := lookup.Explain(tr.domain, describe(x))
		mustDeny, mayDeny := err != nil || e.Always == policy.Deny, false
		var applying []string
		for _, m := range e.Matches {
			p := tr.domain.Policy(m.EndpointID)
			if p.Shadow {
				continue
			}
			applying = append(applying, m.EndpointID)
			mayDeny = mayDeny || m.Listed == "" && p.Kind() != policy.Admitting
			mustDeny = mustDeny || m.Listed == policy.Deny || m.MissingKey != "" || p.Kind() == policy.Denying ||
				m.CostTooHigh > 0 && !p.Quota
		}
		found := func(kind string) *finding {
			return &finding{kind, fmt.Sprintf("%v, allowed by %v\n%v", x, x.logged.AllowedBy, e), i}
		}
		switch {
		case mustDeny && !x.isDenied():
			return found("explain denies what Envoy allows")
		case x.isDenied() && !mustDeny && !mayDeny:
			return found("explain allows what Envoy denies")
		case x.isDenied():
			continue
		}
		for _, p := range tr.domain.Policies() {
			id := p.Endpoint.ID
			// The metadata of the late stage replaces that of the early one, and a quota without tokens sends none.
			isShown := p.Metadata != nil && !p.Spec.BeforeAuth && !p.Quota
			if applies, says := x.logged.AllowedBy[id] != nil, slices.Contains(applying, id); applies && !says {
				return found("explain leaves out a policy")
			} else if says && isShown && !applies {
				return found("explain names a policy that does not apply")
			}
		}
	}
	return nil
}

func (tr *trial) replay(t *testing.T, log string) output.Result {
	cfg := replay.Config{Set: tr.set, Domain: tr.domain.Name()}
	inputs := []accesslog.Input{{Name: "access.log", Reader: strings.NewReader(log)}}
	reader := accesslog.NewReader(inputs, accesslog.Config{Attributes: replay.Attributes(cfg), Optional: replay.Optional(cfg)})
	defer reader.Close()
	result, err := replay.Run(t.Context(), cfg, reader)
	kit.Check(t, err)
	return output.Result{Report: result, Config: cfg}
}

// logFields returns those that replay asks a user to add to the fields of testdata/envoy.yaml.
func (tr *trial) logFields(t *testing.T) (fields []string) {
	var log string
	for _, x := range tr.exchanges { // A policy asks only when a request comes near it.
		log += fmt.Sprintf(`{"start_time": "2026-01-01T00:00:00Z", "method": %q, "path": %q, "authority": %q, "duration": 1, `+
			`"downstream_remote_address": %q, "response_code": 200, "response_flags": "-"}`+"\n",
			x.Method, x.Target(), x.Host, x.Address)
	}
	if log == "" {
		return nil
	}
	result := tr.replay(t, log)
	for _, p := range result.Policies {
		fields = append(fields, result.Fields(p)...)
	}
	return slices.Compact(slices.Sorted(slices.Values(fields)))
}

// checkReplay replays the log up to each request after which Envoy's answer changes, because a report has only totals.
func checkReplay(t *testing.T, tr *trial) *finding {
	log, denied := "", 0
	for i, x := range tr.exchanges {
		if repeatsHeader(x) {
			tr.tally["replay: requests left out after a repeated header"] += len(tr.exchanges) - i
			return nil
		}
		tr.tally["replay: requests"]++
		if log += withCredential(x); x.isDenied() {
			denied++
		}
		next := tr.exchanges[min(i+1, len(tr.exchanges)-1)]
		if next != x && next.isDenied() == x.isDenied() && !repeatsHeader(next) {
			continue
		}
		result := tr.replay(t, log)
		if slices.ContainsFunc(result.Policies, lacksUsage) {
			tr.tally["replay: comparisons left out, because no line has a usage yet"]++
		} else if got := result.Denied; got != denied {
			kind := map[int]string{-1: "replay denies too few", 1: "replay denies too many"}[cmp.Compare(got, denied)]
			return &finding{kind, fmt.Sprintf("%d, and Envoy %d, up to %s", got, denied, x.line), i}
		}
	}
	return nil
}

// lacksUsage tells whether replay reports that it has not judged a policy, because no line has a number for it.
func lacksUsage(p replay.Policy) bool {
	return slices.ContainsFunc(p.Missing, func(name string) bool { return name == replay.Usage || strings.HasPrefix(name, "response_") })
}

// repeatsHeader tells whether a request has several values for a header of the log, which has only the first.
func repeatsHeader(x *exchange) bool {
	return slices.ContainsFunc(x.Headers, func(header string) bool {
		name, _, _ := strings.Cut(header, ":")
		return len(x.Header(name)) > 1 && strings.Contains(x.line, `"header.`+name+`":`)
	})
}

// withCredential returns the line of a request. If jwt_authn has removed a header that the log should have, it is put back.
func withCredential(x *exchange) string {
	const field = `"header.authorization":`
	return strings.Replace(x.line, field+"null", field+strconv.Quote(strings.Join(x.Header("authorization"), ",")), 1)
}
