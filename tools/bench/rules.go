package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
)

// This file has the rules and the requests that are measured through Envoy.

// rule is a fixed window for each value of a header, on the paths below a prefix.
type rule struct {
	name, prefix, header string
	unit                 string // of the window, as the peer spells it
}

// allRules read four headers. The first seven apply to requestPath.
var allRules = []rule{
	{"tenant", "/api", "x-tenant", "minute"},
	{"tenant-daily", "/api", "x-tenant", "day"},
	{"user", "/api", "x-user", "minute"},
	{"key", "/api", "x-api-key", "minute"},
	{"session", "/api", "x-session", "minute"},
	{"search", "/api/search", "x-tenant", "minute"},
	{"search-user", "/api/search", "x-user", "hour"},
	{"export", "/api/export", "x-tenant", "hour"},
	{"upload", "/api/upload", "x-user", "minute"},
	{"login", "/login", "x-session", "minute"},
}

const (
	requestPath = "/api/search/items"
	// ruleLimit is so high that no measurement reaches it.
	ruleLimit = 6000
	// deniedKey is a tenant for which the first rule can have a limit of 1.
	deniedKey = "denied"
)

// ruleSet is the first so many of allRules.
type ruleSet struct {
	count    int
	failOpen bool
	denies   bool // deniedKey has its limit of 1
}

func (s ruleSet) failMode() string {
	if s.failOpen {
		return "fail_open"
	}
	return "fail_closed"
}

// policies returns the rules as a policy file.
func (s ruleSet) policies() string {
	windows := map[string]string{"minute": "1min", "hour": "1h", "day": "1d"}
	var text strings.Builder
	text.WriteString("domain: bench\npolicies:\n")
	for _, r := range allRules[:s.count] {
		fmt.Fprintf(&text, `  - endpoint_id: %s
    match: {path_prefix: %s}
    per: {%s: {header: %s}}
    fixed_window: {limit: %d, window: %s}
    fail_mode: %s
`, r.name, r.prefix, r.key(), r.header, ruleLimit, windows[r.unit], s.failMode())
	}
	if s.denies {
		fmt.Fprintf(&text, "overrides: [{policy: tenant, when: {tenant: %s}, limits: {tenant: 1}}]\n", deniedKey)
	}
	return text.String()
}

// peerConfig returns the rules as a file of envoyproxy/ratelimit.
func (s ruleSet) peerConfig() string {
	var text strings.Builder
	text.WriteString("domain: bench\ndescriptors:\n")
	for i, r := range allRules[:s.count] {
		fmt.Fprintf(&text, `  - key: rule
    value: %s
    descriptors:
      - {key: %s, rate_limit: {unit: %s, requests_per_unit: %d}}
`, r.name, r.key(), r.unit, ruleLimit)
		if s.denies && i == 0 {
			fmt.Fprintf(&text, "      - {key: %s, value: %s, rate_limit: {unit: %s, requests_per_unit: 1}}\n",
				r.key(), deniedKey, r.unit)
		}
	}
	return text.String()
}

// rateLimits returns Envoy's descriptors for peerConfig. Envoy leaves out those whose prefix does not match.
func (s ruleSet) rateLimits() []string {
	const format = `{actions: [{header_value_match: {descriptor_key: rule, descriptor_value: %s, ` +
		`headers: [{name: ":path", string_match: {prefix: %s}}]}}, ` +
		`{request_headers: {descriptor_key: %s, header_name: %s}}]}`
	var limits []string
	for _, r := range allRules[:s.count] {
		limits = append(limits, fmt.Sprintf(format, r.name, r.prefix, r.key(), r.header))
	}
	return limits
}

// redisKeys returns the number of keys for one client: one for each rule that applies. Drop-in mode has a second key
// for windows of an hour or more, so that their counters survive an edit of the rules.
func (s ruleSet) redisKeys(dropIn bool) (n int) {
	for _, r := range allRules[:s.count] {
		if !strings.HasPrefix(requestPath, r.prefix) {
			continue
		}
		n++
		if dropIn && r.unit != "minute" {
			n++
		}
	}
	return n
}

// key returns the last word of the header's name.
func (r rule) key() string { return r.header[strings.LastIndex(r.header, "-")+1:] }

// sender sends one request to the Envoy at edge, and returns an error unless it gets the expected answer.
type sender func(ctx context.Context, client *http.Client, edge string) error

// sendAllowed sends a request for one of many keys.
func (s ruleSet) sendAllowed(ctx context.Context, client *http.Client, edge string) error {
	return s.send(ctx, client, edge+requestPath, fmt.Sprint("t", rand.IntN(manyKeys)), http.StatusOK)
}

// sendDenied sends a request over its limit. It tries twice, because the first request of a window is allowed.
func (s ruleSet) sendDenied(ctx context.Context, client *http.Client, edge string) error {
	if s.send(ctx, client, edge+requestPath, deniedKey, http.StatusTooManyRequests) == nil {
		return nil
	}
	return s.send(ctx, client, edge+requestPath, deniedKey, http.StatusTooManyRequests)
}

// send puts key into each header that a rule reads. With rules, every answer but a 404 needs x-ratelimit headers.
func (s ruleSet) send(ctx context.Context, client *http.Client, target, key string, status int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+target, http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", "ratelimit-bench/1.0")
	for _, r := range allRules[:s.count] {
		req.Header.Set(r.header, key)
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body) // The connection is reused only after this.
	lacksHeaders := s.count > 0 && status != http.StatusNotFound && resp.Header.Get("X-Ratelimit-Remaining") == ""
	if resp.StatusCode != status || lacksHeaders {
		err = fmt.Errorf("the answer is %s with the headers %v, want %d", resp.Status, resp.Header, status)
	}
	return errors.Join(err, resp.Body.Close())
}
