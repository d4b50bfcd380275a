package policy

import (
	"cmp"
	"net/netip"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Always is a fixed answer, as a policy file spells it. The zero value is none.
type Always string

// The fixed answers. Of two, the larger one wins.
const (
	Admit Always = "admit"
	Deny  Always = "deny"
)

// Override is one entry of overrides: other numbers, or a fixed answer, for some descriptors. Its values are
// identities, so it does not expose them.
type Override struct {
	// Policy is the one that it concerns, nil for the whole call.
	Policy *Policy
	Always Always
	// Until is when it expires, zero for never.
	Until time.Time
	// File and Line tell where it is.
	File string
	Line int

	order   int // among the overrides of its domain
	when    []condition
	patches []patch
}

// condition is what one key of a descriptor must have.
type condition struct {
	key    string
	values []string // sorted; addresses and ranges as netip.Prefix writes them
}

// patch has new numbers for one limit. Fields that are zero stay as they are.
type patch struct {
	isSlots  bool // it concerns the concurrency limit
	hasSize  bool
	index    uint8
	startDay uint8
	size     int64 // the limit or burst, in tokens
	rate     limit.Rate
	zone     string
}

// Apply puts the numbers of o into a copy of its policy's rate limits, or of its concurrency limit.
func (o *Override) Apply(limits []limit.Limit) {
	isSlots := len(limits) > 0 && limits[0].Algorithm == limit.Running
	for _, p := range o.patches {
		if p.isSlots != isSlots || len(limits) == 0 {
			continue
		}
		l := &limits[p.index]
		switch {
		case p.rate.Period > 0 && p.rate.Micro == 0:
			*l = limit.None
		case p.rate.Period > 0:
			*l = limit.NewTokenBucket(p.size*limit.Micro, p.rate)
			l.CountsRequests = o.Policy.Limits[p.index].CountsRequests
		case l.Algorithm == limit.TokenBucket:
			l.Capacity = p.size * limit.Micro
		case *l == limit.None && o.Policy.Limits[p.index].Algorithm == limit.TokenBucket:
			// A burst does not lift a rate of 0.
		case p.hasSize:
			l.Capacity = p.size
		}
		l.Calendar.Zone = cmp.Or(p.zone, l.Calendar.Zone)
		if p.startDay > 0 {
			l.Calendar.DayShift = p.startDay - 1
		}
	}
}

// overrides finds the overrides of a domain by the entries of a descriptor.
type overrides struct {
	all      []*Override
	byEntry  map[Entry][]*Override // each under the values of its most selective key
	lengths  map[string][]int      // by key: the lengths of the address ranges in any condition
	expiries []time.Time           // sorted
}

func indexOverrides(all []*Override) overrides {
	x := overrides{all: all, byEntry: map[Entry][]*Override{}, lengths: map[string][]int{}}
	uses := map[Entry]int{}
	for _, o := range all {
		for _, c := range o.when {
			for _, value := range c.values {
				uses[Entry{c.key, value}]++
				if p, ok := parseRange(value); ok && !slices.Contains(x.lengths[c.key], p.Bits()) {
					x.lengths[c.key] = append(x.lengths[c.key], p.Bits())
				}
			}
		}
	}
	crowd := func(c condition) (most int) {
		for _, value := range c.values {
			most = max(most, uses[Entry{c.key, value}])
		}
		return most
	}
	for i, o := range all {
		slices.SortStableFunc(o.when, func(a, b condition) int { return cmp.Compare(crowd(a), crowd(b)) })
		for _, value := range o.when[0].values {
			e := Entry{o.when[0].key, value}
			x.byEntry[e] = append(x.byEntry[e], o)
		}
		if o.order = i; !o.Until.IsZero() {
			x.expiries = append(x.expiries, o.Until)
		}
	}
	slices.SortFunc(x.expiries, time.Time.Compare)
	return x
}

// parseRange reads an IP address, one with a port, or a CIDR range. IPv4-mapped ones become IPv4.
func parseRange(text string) (p netip.Prefix, ok bool) {
	switch {
	case !strings.ContainsAny(text, ".:"):
	case strings.Contains(text, "/"):
		p, _ = netip.ParsePrefix(text)
	case text[0] == '[' || strings.Count(text, ":") == 1:
		a, _ := netip.ParseAddrPort(text)
		p = netip.PrefixFrom(a.Addr(), a.Addr().BitLen())
	default:
		a, _ := netip.ParseAddr(text)
		p = netip.PrefixFrom(a, a.BitLen())
	}
	if p.Addr().Is4In6() && p.Bits() >= 96 {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	return p.Masked(), p.IsValid()
}

// spellings appends the values of conditions that accept an entry: its text, and the ranges around its address.
func (x *overrides) spellings(values []string, e Entry) []string {
	values = append(values, e.Value)
	if lengths := x.lengths[e.Key]; lengths != nil {
		p, _ := parseRange(e.Value)
		for _, bits := range lengths {
			if bits <= p.Bits() {
				values = append(values, netip.PrefixFrom(p.Addr(), bits).Masked().String())
			}
		}
	}
	return values
}

// holds tells whether a descriptor meets all conditions.
func (x *overrides) holds(conditions []condition, descriptor []Entry) bool {
	for _, c := range conditions {
		has := func(value string) bool {
			_, found := slices.BinarySearch(c.values, value)
			return found
		}
		if !slices.ContainsFunc(descriptor, func(e Entry) bool {
			return e.Key == c.key && slices.ContainsFunc(x.spellings(make([]string, 0, 4), e), has)
		}) {
			return false
		}
	}
	return true
}

// Overrides returns the overrides that match a descriptor and have not expired, of all policies, in the order of the
// files. It reuses the memory of room.
func (d *Domain) Overrides(room []*Override, descriptor []Entry) []*Override {
	x, found := &d.overrides, room[:0]
	if len(x.all) == 0 {
		return found
	}
	for _, e := range descriptor {
		for _, value := range x.spellings(make([]string, 0, 4), e) {
			for _, o := range x.byEntry[Entry{e.Key, value}] {
				if x.holds(o.when[1:], descriptor) && (o.Until.IsZero() || time.Now().Before(o.Until)) {
					found = append(found, o)
				}
			}
		}
	}
	slices.SortFunc(found, func(a, b *Override) int { return cmp.Compare(a.order, b.order) })
	return slices.Compact(found)
}

// CountOverrides returns how many overrides the domain has, and how many of them have expired at a time.
func (d *Domain) CountOverrides(now time.Time) (all, expired int) {
	x := &d.overrides
	return len(x.all), sort.Search(len(x.expiries), func(i int) bool { return x.expiries[i].After(now) })
}
