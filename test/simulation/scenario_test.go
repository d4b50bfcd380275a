package simulation

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// scenario is a history whose policies are data, so that the ledger can read them and the shrinker can simplify them.
type scenario struct {
	Start    time.Time      `yaml:"start,omitempty"`
	Replicas int            `yaml:"replicas"`
	Redis    world.Topology `yaml:"redis"`
	Cache    bool           `yaml:"cache"`
	// EndsGoBack is true for filters that return the end of a request to its replica, and HandWritten for a filter that
	// sends a descriptor for each policy.
	EndsGoBack  bool `yaml:"ends_go_back,omitempty"`
	HandWritten bool `yaml:"hand_written,omitempty"`
	// IsSharded gives all policies the same key, and names that in shard_by.
	IsSharded bool `yaml:"sharded,omitempty"`

	Policies []policy        `yaml:"policies"`
	Edits    []edit          `yaml:"edits,omitempty"`
	Faults   []world.Fault   `yaml:"faults,omitempty"`
	Requests []world.Request `yaml:"requests"`

	// mayEvict tells the ledger that two keys may have shared a place in the cache of a replica.
	mayEvict bool
}

// policy has one or two rate limits for each user. A new field needs a line in text, in the generator and in
// simplifyPolicy, and its effect in account_test.go.
type policy struct {
	// ID is the endpoint_id. The policy belongs to the team if it begins with teamPrefix.
	ID string `yaml:"id"`
	// Path is the only path that the policy covers, or empty for all.
	Path string `yaml:"path,omitempty"`
	// Except is a path that it does not cover, and Replaces the ID of a policy that does not apply beside it.
	Except   string `yaml:"except,omitempty"`
	Replaces string `yaml:"replaces,omitempty"`
	// From and Until are the times of the edits that add and remove the policy, or 0. Its successor can have the same ID.
	From    time.Duration `yaml:"from,omitempty"`
	Until   time.Duration `yaml:"until,omitempty"`
	Version int           `yaml:"version,omitempty"`
	Cost    cost          `yaml:"cost"`
	// Tokens is what a request is charged when it is allowed: the plain cost, or the estimate, which can be 0.
	Tokens int64 `yaml:"tokens"`
	// ByPages takes a plain cost from the header x-pages, and Refunds gives back the number in x-tokens.
	ByPages bool `yaml:"by_pages,omitempty"`
	Refunds bool `yaml:"refunds,omitempty"`
	// Times multiplies the reported usage. Like the next three, it has its default if it is zero.
	Times   int64    `yaml:"times,omitempty"`
	MinCost int64    `yaml:"min_cost,omitempty"`
	MaxCost int64    `yaml:"max_cost,omitempty"`
	Charge  charging `yaml:"charge,omitempty"`
	// PricesFrom gives a reported cost prices by model. With fromMetadata, it has included and final too.
	PricesFrom string `yaml:"prices_from,omitempty"`
	// Selector is how the policy tells the requests for its Path from others.
	Selector selector `yaml:"selector,omitempty"`
	// ByNetwork tells the users apart by their networks, and not by a header.
	ByNetwork bool `yaml:"by_network,omitempty"`
	// IgnoresCase reads the user from a header whose case changes from request to request.
	IgnoresCase bool `yaml:"ignores_case,omitempty"`
	// Resets is reset_status: [200].
	Resets    bool `yaml:"resets,omitempty"`
	rateLimit `yaml:",inline"`
	Running   int64         `yaml:"running,omitempty"`
	ForAtMost time.Duration `yaml:"for_at_most,omitempty"`
	BlockFor  time.Duration `yaml:"block_for,omitempty"`
	MaxDelay  time.Duration `yaml:"max_delay,omitempty"`
	FailsOpen bool          `yaml:"fails_open,omitempty"`
	Quota     bool          `yaml:"quota,omitempty"`
	Shadow    bool          `yaml:"shadow,omitempty"`
	// Second is another limit, which no edit changes. Its zero value is none.
	Second rateLimit `yaml:"second,omitempty"`
	// Written says how the first limit differs in the policy. An override for all users then has the numbers above.
	Written difference `yaml:"written,omitempty"`
	// isReordered is true after an edit with Reorders.
	isReordered bool
	// FallbackRate is fallback_rate_per_process, in tokens per second. It is a whole number, or below 1.
	FallbackRate float64 `yaml:"fallback_rate,omitempty"`
	// HidesHeaders, Status and Jitter are those of response. A policy with a status has a body and a header of its own too.
	HidesHeaders bool          `yaml:"hides_headers,omitempty"`
	Status       int           `yaml:"status,omitempty"`
	Jitter       time.Duration `yaml:"jitter,omitempty"`
}

type rateLimit struct {
	Algorithm algorithm `yaml:"algorithm"`
	Limit     int64     `yaml:"limit"`
	// Window has 30 days for each month, and 365 for twelve. A token bucket regains Rate tokens in it, or Limit if that is 0.
	Window         time.Duration `yaml:"window"`
	Rate           int64         `yaml:"rate,omitempty"`
	calendar       `yaml:",inline"`
	CountsRequests bool `yaml:"counts_requests,omitempty"`
}

func (l rateLimit) rate() int64 { return cmp.Or(l.Rate, l.Limit) }

type difference string

const (
	higherLimit difference = "higher_limit"
	higherRate  difference = "higher_rate" // Only a token bucket has one.
)

type charging string

const (
	always      charging = "always"
	whereDenied charging = "where_denied"
)

type selector string

// selectors has the match for each selector, with a place for the path.
var selectors = map[selector]string{
	"":         "path: %s" + pathEnding,
	"span":     `path: "%s/{name...}.pdf"`,
	"agent":    `headers: {user-agent: {wildcard: "*BOT%s*", ignore_case: true}}`,
	"metadata": `metadata: {"route:name": %s}`,
}

const (
	pathEnding = "/files/1.pdf"
	// The requests for these paths are covered by a policy with always: admit that replaces all others, and by one with
	// always: deny.
	exemptPath, retiredPath = "/health", "/retired"
)

type cost string

const (
	plain    cost = "plain"
	login    cost = "login"    // 1 for the status 401
	reported cost = "reported" // the header x-tokens
)

const fromHeader, fromMetadata = "response_header", "response_metadata"

type algorithm string

const (
	slidingWindow algorithm = "sliding_window"
	fixedWindow   algorithm = "fixed_window"
	tokenBucket   algorithm = "token_bucket"
)

const teamPrefix = "team."

// edit changes a policy. Without one, it changes only a policy for other paths, and adds and removes those that name its time.
type edit struct {
	At      time.Duration `yaml:"at"`
	Stagger time.Duration `yaml:"stagger,omitempty"`
	Policy  string        `yaml:"policy,omitempty"`
	Limit   int64         `yaml:"limit,omitempty"`
	// Window is that of a sliding window, or changes the rate of a token bucket.
	Window time.Duration `yaml:"window,omitempty"`
	// Reorders reverses the limits of the policy, and puts one before them that no user reaches.
	Reorders      bool `yaml:"reorders,omitempty"`
	FlipsFailMode bool `yaml:"flips_fail_mode,omitempty"`
	// IsInvalid adds an error to the file, so that the edit must have no effect.
	IsInvalid bool `yaml:"invalid,omitempty"`
	// IsOverride makes the edit an override for Users, or for all. It has a Limit or Always, and expires at Until, or never.
	IsOverride bool          `yaml:"override,omitempty"`
	Users      []int         `yaml:"users,omitempty"`
	Always     string        `yaml:"always,omitempty"`
	Until      time.Duration `yaml:"until,omitempty"`
}

func (e edit) concerns(id string, user int) bool {
	return e.Policy == id && !e.IsInvalid && (e.Users == nil || slices.Contains(e.Users, user))
}

// users is the number of clients in a history.
const users = 4

func (s scenario) clone() scenario {
	s.Policies, s.Edits = slices.Clone(s.Policies), slices.Clone(s.Edits)
	s.Faults, s.Requests = slices.Clone(s.Faults), slices.Clone(s.Requests)
	return s
}

func (s scenario) history() world.History {
	h := world.History{Start: s.Start, Replicas: s.Replicas, Redis: s.Redis, Cache: s.Cache, Faults: s.Faults, Requests: s.Requests}
	h.Files, h.EndsGoBack, h.PathEnding = s.files(nil), s.EndsGoBack, pathEnding
	for _, p := range s.Policies {
		if s.HandWritten {
			d := world.Descriptor{Path: p.Path, Policy: p.ID, Key: s.key(p), Hits: p.Tokens, Releases: p.Running > 0}
			d.ChangesCase = p.IgnoresCase
			h.Descriptors = append(h.Descriptors, d)
		}
	}
	for i, e := range s.Edits {
		h.Edits = append(h.Edits, world.Edit{At: e.At, Stagger: e.Stagger, Files: s.files(s.Edits[:i+1])})
	}
	return h
}

// encode returns the scenario as YAML, with one line for each policy, edit, fault and request.
func (s scenario) encode() (string, error) {
	var root yaml.Node
	if err := root.Encode(s); err != nil {
		return "", fmt.Errorf("encode the history: %w", err)
	}
	for _, field := range root.Content {
		for _, item := range field.Content {
			item.Style = yaml.FlowStyle
		}
	}
	text, err := yaml.Marshal(&root)
	return strings.ReplaceAll(string(text), "    - ", "  - "), err
}

func readScenario(path string) (s scenario, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return s, err
	}
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&s); err != nil {
		return s, fmt.Errorf("read %s: %w", path, err)
	}
	return s, nil
}
