package policy

import (
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/policy/fingerprint"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The texts in this file stand for types and fields in the hashes that deployed proxies carry. They are independent of
// the Go names. A new field goes at the end of its list, with IfSet or Never.

func init() { //nolint:gochecknoinits // The labels must be there before anything is hashed.
	labelPolicy()
	labelRoute()
	labelLimits()
	labelDenial()
}

func labelPolicy() {
	fingerprint.Struct("policy.Policy", func(p *Policy, f *fingerprint.Fields) {
		f.Always("Endpoint", &p.Endpoint)
		f.Always("Limits", &p.Limits)
		f.Always("Calendars", &p.Calendars)
		f.Constant("Running:(*policy.Policy)(nil), Mirror:(*policy.Policy)(nil)")
		f.Always("Charging", &p.Charging)
		f.Always("Shadow", &p.Shadow)
		f.Always("Quota", &p.Quota)
		f.Always("QuotaBy", &p.QuotaBy)
		f.Always("Replaces", &p.Replaces)
		f.Always("Metadata", &p.Metadata)
		f.Always("Version", &p.Version)
		f.Always("MinCost", &p.MinCost)
		f.Always("MaxCost", &p.MaxCost)
		f.Always("Pattern", &p.Pattern)
		f.Constant(`Route:(*policy.Route)(nil), File:"", Line:0`)
		// Frozen: deployed proxies carry hashes of this text. Keep the module path, even if the module is renamed.
		f.Constant("spec:match.Attached[github.com/honestlimit/ratelimit/internal/match.Spec]{value:(*match.Spec)(nil)}")
		f.Constant("onDenial:denial.Attached{options:(*denial.Options)(nil)}")
		f.Constant("id:policy.position{line:0, column:0}, descriptor:policy.position{line:0, column:0}")
		f.Constant("replaces:[]policy.position(nil), hasCounts:false")
		f.Constant(`bucket:policy.bucketKey{slot:[]int(nil), rest:[]int(nil), domain:[]uint8(nil), ` +
			`suffix:"", fixed:"", ownSlot:""}`)
		f.IfSet("Denial", &p.Denial)
		// Policy.fingerprint and compileDomain encode these apart.
		f.Never(&p.Running, &p.Spec, &p.Route, &p.Block, &p.Body, &p.ContentType, &p.HidesNumbers)
		f.Never(&p.Mirror, &p.File, &p.Line, &p.id, &p.descriptor, &p.replaces, &p.hasCounts, &p.bucket)
		f.Never(&p.notes, &p.usageNotes)
	})
	fingerprint.Type[Pattern]("policy.Pattern")
	fingerprint.Struct("policy.Matcher", func(m *Matcher, f *fingerprint.Fields) {
		f.Always("key", &m.key)
		f.Always("kind", &m.kind)
		f.Always("text", &m.text)
		f.Always("glob", &m.glob)
		f.Always("shared", &m.shared)
	})
	fingerprint.Struct("policy.glob", func(g *glob, f *fingerprint.Fields) {
		f.Always("prefix", &g.prefix)
		f.Always("suffix", &g.suffix)
		f.Always("middle", &g.middle)
	})
}

func labelRoute() {
	fingerprint.Struct("policy.Route", func(r *Route, f *fingerprint.Fields) {
		f.Always("Hosts", &r.Hosts)
		f.Always("Path", &r.Path)
		f.Always("IsPrefix", &r.IsPrefix)
		f.Always("Methods", &r.Methods)
		f.Always("Headers", &r.Headers)
		f.Always("Keys", &r.Keys)
		f.Always("Cost", &r.Cost)
	})
	fingerprint.Struct("policy.Entry", func(e *Entry, f *fingerprint.Fields) {
		f.Always("Key", &e.Key)
		f.Always("Value", &e.Value)
	})
	fingerprint.Struct("policy.Key", func(k *Key, f *fingerprint.Fields) {
		f.Always("Name", &k.Name)
		f.Always("Source", &k.Source)
		f.Always("Field", &k.Field)
		f.Always("IfMissing", &k.IfMissing)
		f.Always("Shared", &k.Shared)
		f.IfSet("IPv4Prefix", &k.IPv4Prefix)
		f.IfSet("IPv6Prefix", &k.IPv6Prefix)
		f.IfSet("IgnoreCase", &k.IgnoreCase)
	})
	fingerprint.Struct("policy.Cost", func(c *Cost, f *fingerprint.Fields) {
		f.Always("Header", &c.Header)
		f.Always("RefundHeader", &c.RefundHeader)
		f.Always("ResponseHeader", &c.ResponseHeader)
		f.Always("ResponseMetadata", &c.ResponseMetadata)
	})
}

func labelLimits() {
	fingerprint.Struct("limit.Endpoint", func(e *limit.Endpoint, f *fingerprint.Fields) {
		f.Always("Domain", &e.Domain)
		f.Always("ID", &e.ID)
		f.Always("FailMode", &e.FailMode)
		f.Always("Fallback", &e.Fallback)
		f.Always("Alias", &e.Alias)
		f.Always("LimitNames", &e.LimitNames)
	})
	fingerprint.Struct("limit.Limit", func(l *limit.Limit, f *fingerprint.Fields) {
		f.Always("Algorithm", &l.Algorithm)
		f.Always("Capacity", &l.Capacity)
		f.Always("Refill", &l.Refill)
		f.Always("Period", &l.Period)
		f.Always("Calendar", &l.Calendar)
		f.Always("CountsRequests", &l.CountsRequests)
	})
	fingerprint.Struct("limit.Calendar", func(c *limit.Calendar, f *fingerprint.Fields) {
		f.Always("Months", &c.Months)
		f.Always("Shift", &c.Shift)
		f.Always("DayShift", &c.DayShift)
		f.Always("Zone", &c.Zone)
	})
	fingerprint.Struct("limit.Rate", func(r *limit.Rate, f *fingerprint.Fields) {
		f.Always("Micro", &r.Micro)
		f.Always("Period", &r.Period)
	})
}

func labelDenial() {
	fingerprint.Struct("denial.Response", func(r *denial.Response, f *fingerprint.Fields) {
		f.IfSet("Status", &r.Status)
		f.IfSet("Body", &r.Body)
		f.IfSet("ContentType", &r.ContentType)
		f.IfSet("Headers", &r.Headers)
		f.IfSet("Jitter", &r.Jitter)
	})
	fingerprint.Struct("denial.Header", func(h *denial.Header, f *fingerprint.Fields) {
		f.IfSet("Name", &h.Name)
		f.IfSet("Value", &h.Value)
	})
}
