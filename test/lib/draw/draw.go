// Package draw draws policy sets from the whole language, each with a proxy and with requests that come near its
// policies. A seed always gives the same case. A change to this package changes the case of every seed.
//
//	draw.go        a case, and its files
//	vocabulary.go  what policies can read, with conditions and with the values that clients send
//	policies.go    policies, overrides and teams
//	requests.go    traffic
//	edit.go        two versions of a case
//
// No limit refills while a test runs, so the speed of the machine changes no decision.
package draw

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Case is the content of policy files, a proxy and its traffic. Any field can be left out.
type Case struct {
	Teams     []yaml.Node `yaml:",omitempty"`
	Policies  []yaml.Node `yaml:",omitempty"`
	Overrides []yaml.Node `yaml:",omitempty"`
	Proxy     Proxy       `yaml:",omitempty,flow"`
	Requests  []Request   `yaml:",omitempty"`
}

// Proxy says how an Envoy is set up. It always has jwt_authn.
type Proxy struct {
	// Composite and SendsMatching stand for the flags --envoy-version and --send of generate.
	Composite     bool `yaml:"composite,omitempty"`
	SendsMatching bool `yaml:"sends_matching,omitempty"`
	// IsInner turns use_remote_address off, so all requests have the address of their connection.
	IsInner bool `yaml:"inner,omitempty"`
	// RequiresJWT rejects requests without a JWT, and ForwardsJWT keeps the header that has it.
	RequiresJWT bool `yaml:"requires_jwt,omitempty"`
	ForwardsJWT bool `yaml:"forwards_jwt,omitempty"`
	// HasExtAuthz adds a filter that rejects requests with the header x-forbidden.
	HasExtAuthz bool `yaml:"ext_authz,omitempty"`
}

// team is the directory of the only team, and begins the endpoint ids of its policies.
const team = "blue"

// drawer is the state of New.
type drawer struct {
	*rand.Rand
	// topics are the attributes that most conditions and keys of this case read, so that its policies overlap.
	topics []*attribute
	paths  []condition
	// read has the attributes that the policies read, and examples has a request for each of their mappings.
	read     []*attribute
	examples []draft
	keys     []key
	isUntidy bool // See NewUntidy.
}

// New returns the case of a seed. Its policies are valid.
func New(t testing.TB, seed uint64) *Case {
	t.Helper()
	return newCase(t, seed, false)
}

// NewUntidy is like New, but often writes what people and templates do: a final slash, an empty or blank value, an
// empty mapping, and several quotas whose clients repeat a key. Releases up to 0.14.0 decide some of that differently.
func NewUntidy(t testing.TB, seed uint64) *Case {
	t.Helper()
	return newCase(t, seed, true)
}

func newCase(t testing.TB, seed uint64, isUntidy bool) *Case {
	t.Helper()
	d := &drawer{Rand: rand.New(rand.NewPCG(seed, 0)), isUntidy: isUntidy}
	d.topics = []*attribute{pick(d, attributes...), pick(d, attributes...), pick(d, attributes...)}
	d.paths = slices.Concat(pick(d, pathFamilies...), pick(d, pathFamilies...)[:1])
	c := &Case{Proxy: Proxy{
		Composite: d.oneIn(2), SendsMatching: d.oneIn(4), IsInner: d.oneIn(5),
		RequiresJWT: d.oneIn(4), ForwardsJWT: d.oneIn(3), HasExtAuthz: d.oneIn(4),
	}}
	dir := t.TempDir()
	// add draws an item until the files are valid with it. Some cases have no valid override.
	add := func(list *[]yaml.Node, item func() string) {
		for range 20 {
			before := *d
			var document yaml.Node
			if text := item(); yaml.Unmarshal([]byte(text), &document) != nil {
				t.Fatalf("seed %d draws invalid YAML: %s", seed, text)
			}
			*list = append(*list, *document.Content[0])
			if _, err := c.Load(dir, "shop"); err == nil {
				return
			}
			*list, *d = (*list)[:len(*list)-1], before
		}
	}
	if d.oneIn(6) {
		add(&c.Teams, d.team)
	}
	for range 1 + d.IntN(5) {
		add(&c.Policies, func() string { return d.policy(c) })
	}
	for range pick(d, 0, 0, 1, 2, 3) {
		add(&c.Overrides, d.override)
	}
	c.Requests = d.requests()
	return c
}

// Load writes the policy files into a directory, and reads them as the service would.
func (c *Case) Load(dir, domain string) (*policy.Set, error) {
	var ofPlatform, ofTeam []yaml.Node
	for _, p := range c.Policies {
		if strings.HasPrefix(endpointID(&p), team+".") && len(c.Teams) > 0 {
			ofTeam = append(ofTeam, p)
		} else {
			ofPlatform = append(ofPlatform, p)
		}
	}
	files := map[string]map[string]any{
		"platform.yaml": {"domain": domain, "policies": ofPlatform, "overrides": c.Overrides},
	}
	if len(c.Teams) > 0 {
		files["platform.yaml"]["teams"] = c.Teams
		files[team+"/limits.yaml"] = map[string]any{"policies": ofTeam}
	}
	for name, fields := range files {
		text, err := yaml.Marshal(fields)
		if err != nil {
			return nil, fmt.Errorf("draw: %w", err)
		}
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return nil, fmt.Errorf("draw: %w", err)
		}
		if err := os.WriteFile(path, text, 0o600); err != nil {
			return nil, fmt.Errorf("draw: %w", err)
		}
	}
	return policy.Load(policy.Own, dir)
}

// String returns a policy file, and the proxy and the requests in a second document.
func (c *Case) String() string {
	policies, _ := yaml.Marshal(Case{Teams: c.Teams, Policies: c.Policies, Overrides: c.Overrides})
	var traffic yaml.Node
	_ = traffic.Encode(Case{Proxy: c.Proxy, Requests: c.Requests}) // Nothing in a Case fails to encode.
	if len(c.Requests) > 0 {
		for _, request := range traffic.Content[len(traffic.Content)-1].Content {
			request.Style = yaml.FlowStyle
		}
	}
	rest, _ := yaml.Marshal(&traffic)
	return fmt.Sprintf("domain: shop\n%s---\n%s", policies, rest)
}

func endpointID(p *yaml.Node) string {
	var fields struct {
		ID string `yaml:"endpoint_id"`
	}
	_ = p.Decode(&fields) // The policy is then invalid, which Load reports.
	return fields.ID
}

func pick[T any](d *drawer, choices ...T) T { return choices[d.IntN(len(choices))] }

func (d *drawer) oneIn(n int) bool { return d.IntN(n) == 0 }

// untidily is oneIn for NewUntidy, and false otherwise.
func (d *drawer) untidily(n int) bool { return d.isUntidy && d.oneIn(n) }

// rarely returns a text once in n times, and otherwise "".
func (d *drawer) rarely(n int, text string) string {
	if d.oneIn(n) {
		return text
	}
	return ""
}

// mapping writes the fields that are not empty as YAML.
func mapping(fields ...string) string {
	return "{" + strings.Join(slices.DeleteFunc(fields, func(f string) bool { return f == "" }), ", ") + "}"
}

func list(items []string) string { return "[" + strings.Join(items, ", ") + "]" }
