package describe

import (
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Details is a policy as check --json and explain --json print it. Scripts read it, so fields can only be added.
// Names and keywords are those of a policy file, and what a policy does not have is left out.
type Details struct {
	EndpointID string `json:"endpoint_id"`
	Position
	Version uint32 `json:"policy_version"`
	// Descriptor is the derived one if the policy has Match.
	Descriptor []entryDetails       `json:"descriptor"`
	Match      []alternativeDetails `json:"match,omitempty"`
	Except     []alternativeDetails `json:"except,omitempty"`
	Per        []keyDetails         `json:"per,omitempty"`
	BeforeAuth bool                 `json:"before_auth,omitempty"`
	// Always takes the place of Limits, Cost and FailMode.
	Always            policy.Always   `json:"always,omitempty"`
	Limits            []limitDetails  `json:"limits"`
	Cost              *costDetails    `json:"cost,omitempty"`
	FailMode          string          `json:"fail_mode,omitempty"`
	FallbackPerSecond float64         `json:"fallback_rate_per_second,omitempty"`
	BlockForSeconds   float64         `json:"block_for_seconds,omitempty"`
	MaxDelaySeconds   float64         `json:"max_delay_seconds,omitempty"`
	Response          responseDetails `json:"response,omitzero"`
	Replaces          []string        `json:"replaces,omitempty"`
	Shadow            bool            `json:"shadow,omitempty"`
	Quota             bool            `json:"quota,omitempty"`
	QuotaBy           []string        `json:"quota_by,omitempty"`
	// NotSharded says why the buckets do not follow shard_by of the domain.
	NotSharded string `json:"not_sharded,omitempty"`
}

// Position is a line of a policy file.
type Position struct {
	File string `json:"file,omitempty"`
	Line int    `json:"line,omitempty"`
}

type entryDetails struct {
	Key    string `json:"key"`
	Value  string `json:"value"`
	Shared bool   `json:"shared,omitempty"`
}

type alternativeDetails struct {
	Methods    []string           `json:"methods,omitempty"`
	Hosts      []string           `json:"hosts,omitempty"`
	Path       string             `json:"path,omitempty"`
	PathPrefix string             `json:"path_prefix,omitempty"`
	Conditions []conditionDetails `json:"conditions,omitempty"`
	Cost       int64              `json:"cost,omitempty"`
}

type attributeDetails struct {
	Source string `json:"source"`
	Field  string `json:"field,omitempty"`
}

type conditionDetails struct {
	attributeDetails
	Values    []string `json:"values,omitempty"`
	Wildcards []string `json:"wildcards,omitempty"`
	AnyCase   []string `json:"wildcards_ignoring_case,omitempty"`
	Ranges    []string `json:"ranges,omitempty"`
}

type keyDetails struct {
	Name string `json:"name"`
	attributeDetails
	IfMissing  match.IfMissing `json:"if_missing,omitempty"`
	Shared     bool            `json:"shared,omitempty"`
	IPv4Prefix int             `json:"ipv4_prefix,omitempty"`
	IPv6Prefix int             `json:"ipv6_prefix,omitempty"`
	IgnoreCase bool            `json:"ignore_case,omitempty"`
}

type limitDetails struct {
	Name      string `json:"name,omitempty"`
	Algorithm string `json:"algorithm"`
	// Limit is the burst of a token bucket.
	Limit            float64 `json:"limit"`
	RatePerSecond    float64 `json:"rate_per_second,omitempty"`
	WindowSeconds    float64 `json:"window_seconds,omitempty"`
	WindowMonths     uint8   `json:"window_months,omitempty"`
	Starts           string  `json:"starts,omitempty"`
	StartDay         uint8   `json:"start_day,omitempty"`
	TimeZone         string  `json:"time_zone,omitempty"`
	ForAtMostSeconds float64 `json:"for_at_most_seconds,omitempty"`
	CountsRequests   bool    `json:"counts_requests,omitempty"`
	Text             string  `json:"text"`
}

type costDetails struct {
	Charge           string  `json:"charge"`
	Min              int64   `json:"min"`
	Max              int64   `json:"max,omitempty"`
	Fixed            int64   `json:"fixed,omitempty"`
	Header           string  `json:"header,omitempty"`
	RefundHeader     string  `json:"refund_header,omitempty"`
	ResponseHeader   string  `json:"response_header,omitempty"`
	ResponseMetadata string  `json:"response_metadata,omitempty"`
	ResponseStatus   []any   `json:"response_status,omitempty"`
	ResetStatus      []any   `json:"reset_status,omitempty"`
	Times            float64 `json:"times,omitempty"`
	Estimate         int64   `json:"estimate,omitempty"`
	// Sum has the price for each term, by a key like "response_header.x-input".
	Sum map[string]float64 `json:"sum,omitempty"`
	// Included has the whole for each part.
	Included map[string]string `json:"included,omitempty"`
	Final    string            `json:"final,omitempty"`
	Prices   []priceDetails    `json:"prices,omitempty"`
}

type responseDetails struct {
	Status        int               `json:"status,omitempty"`
	AddHeaders    map[string]string `json:"add_headers,omitempty"`
	JitterSeconds float64           `json:"jitter_seconds,omitempty"`
	Body          string            `json:"body,omitempty"`
	ContentType   string            `json:"content_type,omitempty"`
	HidesHeaders  bool              `json:"hides_headers,omitempty"`
}

// DetailsOf returns the fields of p.
func DetailsOf(p *policy.Policy) Details {
	d := Details{
		EndpointID: p.Endpoint.ID, Position: Position{p.File, p.Line}, Version: p.Version,
		Always: fixedAnswer(p), Limits: []limitDetails{}, Response: responseOf(p),
		Replaces: p.Replaces, Shadow: p.Shadow, Quota: p.Quota, QuotaBy: p.QuotaBy, NotSharded: p.OwnSlot(),
	}
	for _, m := range p.Pattern {
		d.Descriptor = append(d.Descriptor, entryDetails{Key: m.Key(), Value: m.Value(), Shared: m.Shared()})
	}
	if spec := p.Spec; spec != nil {
		d.Match, d.Except, d.BeforeAuth = alternativesOf(spec.Alternatives), alternativesOf(spec.Except), spec.BeforeAuth
		for _, k := range spec.Keys {
			source := attributeDetails{string(k.Source), k.WrittenField()}
			d.Per = append(d.Per, keyDetails{
				k.Name, source, k.IfMissing, k.Shared, k.Prefixes.IPv4, k.Prefixes.IPv6, k.IgnoreCase,
			})
		}
	}
	if d.Always != "" {
		return d
	}
	for i, l := range p.Limits {
		d.Limits = append(d.Limits, limitOf(l, p.Endpoint.LimitNames[i]))
	}
	if p.Running != nil {
		d.Limits = append(d.Limits, limitOf(p.Running.Limits[0], p.Running.Endpoint.LimitNames[0]))
	}
	d.Cost, d.FailMode, d.MaxDelaySeconds = costOf(p), p.Endpoint.FailMode.String(), p.MaxDelay().Seconds()
	if r := p.Endpoint.Fallback; r.Micro > 0 {
		d.FallbackPerSecond = float64(r.Micro) / float64(r.Period)
	}
	if p.Block.Limits != nil {
		d.BlockForSeconds = fromMicros(p.Block.Limits[0].Period)
	}
	return d
}

func responseOf(p *policy.Policy) responseDetails {
	d := responseDetails{
		Status: p.Denial.Status, JitterSeconds: p.Denial.Jitter.Seconds(), HidesHeaders: p.Denial.HidesNumbers,
	}
	if p.Denial.Body != "" {
		d.Body, d.ContentType = p.Denial.Body, p.Denial.ContentType
	}
	for _, h := range p.Denial.Headers {
		if d.AddHeaders == nil {
			d.AddHeaders = map[string]string{}
		}
		d.AddHeaders[h.Name] = h.Value
	}
	return d
}

func alternativesOf(alternatives []match.Alternative) (all []alternativeDetails) {
	for _, a := range alternatives {
		d := alternativeDetails{Methods: a.Methods, Hosts: a.Hosts, Cost: a.Cost}
		if a.Path.IsPrefix {
			d.PathPrefix = a.Path.Shown()
		} else {
			d.Path = a.Path.Shown()
		}
		for _, c := range a.Conditions {
			d.Conditions = append(d.Conditions, conditionOf(c))
		}
		all = append(all, d)
	}
	return all
}

func conditionOf(c match.Condition) conditionDetails {
	d := conditionDetails{attributeDetails: attributeDetails{string(c.AsText().Source), c.Field}, Values: c.Values}
	for _, w := range c.Wildcards {
		d.Wildcards = append(d.Wildcards, w.String())
	}
	for _, w := range c.AnyCase {
		d.AnyCase = append(d.AnyCase, w.String())
	}
	for _, r := range c.Ranges {
		d.Ranges = append(d.Ranges, r.String())
	}
	return d
}

func limitOf(l limit.Limit, name string) limitDetails {
	d := limitDetails{
		Name: name, Algorithm: l.Algorithm.String(), Limit: float64(l.Capacity),
		TimeZone: l.Calendar.Zone, CountsRequests: l.CountsRequests, Text: Limit(l),
	}
	switch {
	case l.Algorithm == limit.TokenBucket:
		d.Limit, d.RatePerSecond = fromMicros(l.Capacity), l.PerSecond()
	case l.Algorithm == limit.Running:
		d.ForAtMostSeconds = fromMicros(l.Period)
	case l.Calendar.Months > 0:
		d.WindowMonths, d.StartDay = l.Calendar.Months, l.Calendar.DayShift+1
	default:
		d.WindowSeconds = fromMicros(l.Period)
	}
	if starts := l.Starts(); starts != nil {
		d.Starts = starts[l.Calendar.Shift]
	}
	return d
}

func costOf(p *policy.Policy) *costDetails {
	d := &costDetails{Charge: p.Charging.String(), Min: p.MinCost, Max: p.LargestCost()}
	spec := p.Spec
	if spec == nil {
		return d
	}
	c := &spec.Cost
	d.Fixed, d.Header, d.RefundHeader = c.Fixed, c.Header.Field, c.Refund.Field
	d.Times, d.Estimate = fromMicros(c.Usage.Times), c.Estimate
	d.addPrices(spec)
	switch {
	case c.Usage.Statuses != nil:
		d.ResponseStatus, d.ResetStatus = statusDetails(c.Usage.Statuses), statusDetails(c.Usage.Resets)
	case c.Usage.Plus != nil || c.Usage.IsFree:
		d.Times, d.Sum = 0, sumOf(&c.Usage)
	case c.Usage.Source == match.ResponseHeader:
		d.ResponseHeader = c.Usage.Field
	case c.Usage.Source == match.ResponseMetadata:
		d.ResponseMetadata = c.Usage.Field
	}
	return d
}

// statusDetails returns a number for each status, and a text for each class.
func statusDetails(statuses []int64) (all []any) {
	for _, status := range statuses {
		if text := match.StatusText(status); strings.HasSuffix(text, "xx") {
			all = append(all, text)
		} else {
			all = append(all, status)
		}
	}
	return all
}

// fromMicros converts microseconds to seconds, or microtokens to tokens.
func fromMicros(n int64) float64 { return float64(n) / limit.Micro }
