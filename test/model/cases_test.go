package model

import (
	"cmp"
	"context"
	"slices"
	"testing"
	"time"
)

// shortHistory states its decisions, + for allowed and - for denied, which checks the model as well as the service.
type shortHistory struct {
	name, want string
	parts      []history
}

// playCases plays short histories. An end belongs to the latest request, unless it names another by its number.
func playCases(t *testing.T, cases []shortHistory) {
	eachStore(t, func(t *testing.T, s setup) {
		for _, c := range cases {
			t.Run(c.name, func(t *testing.T) {
				h, latest := slices.Concat(c.parts...), 0
				for i := range h {
					followsEarly := h[i].stage == late && h[i-1].stage == early && !h[i-1].ended
					if !h[i].isEmpty() && !h[i].ended && !followsEarly {
						latest++
					}
					h[i].request = cmp.Or(h[i].request, latest)
				}
				r, got := s.play(t, h, true), ""
				for _, a := range r.answers {
					got += map[bool]string{true: "+", false: "-"}[a.allowed]
				}
				if r.err != nil || got != c.want {
					t.Errorf("got %s, want %s:\n%v", got, c.want, r)
				}
			})
		}
	})
}

// TestShortHistories has combinations of features that are easy to get wrong.
func TestShortHistories(t *testing.T) {
	tenant, other := []entry{{key: "tenant", value: "ab"}}, []entry{{key: "model", value: "ab"}}
	load := func(policies ...policy) history {
		for i := range policies {
			p := &policies[i]
			if p.id, p.list = ids[i], len(p.limits) > 1 || p.list; p.descriptor == nil {
				p.descriptor = []entry{{key: "tenant"}}
			}
		}
		return history{{load: &file{policies: policies}}}
	}
	do := func(a action, amount int64) item { return item{action: a, entries: tenant, amount: amount} }
	start := func(items ...item) history { return history{{call: call{items: items}}} }
	end := func(items ...item) history { return history{{call: call{items: items, ended: true}}} } // of the latest request
	pause := func(d time.Duration) history { return history{{pause: d}} }
	repeat := func(n int, parts ...history) history { return slices.Repeat(slices.Concat(parts...), n) }
	window := func(n int64, period time.Duration) limit {
		return limit{algorithm: fixedWindow, size: n, period: period}
	}
	daily := func(n int64) []limit { return []limit{window(n, day)} }
	bucket := func(n int64) []limit { return []limit{{algorithm: tokenBucket, size: n, rate: n, period: day}} }
	slots := func(n int64) limit { return limit{algorithm: running, size: n, period: time.Hour} }
	monthly := limit{name: "monthly", algorithm: fixedWindow, size: 1, months: 1, period: 30 * day}
	one, free, released := do(request, 1), do(request, 0), do(release, 0)
	oneOther := item{action: request, entries: other, amount: 1}
	overridden := func(p policy, changes ...limit) history {
		h := load(p)
		for _, l := range changes {
			l.name = "p"
			h[0].load.overrides = append(h[0].load.overrides, override{policy: "p", when: map[string][]string{"tenant": {"ab"}}, limits: []numbers{{l, true}}})
		}
		return h
	}
	listed := func(h history) history {
		h[0].load.overrides = []override{
			{when: map[string][]string{"model": {"ab"}}, always: "admit"}, {when: map[string][]string{"tenant": {"ab"}}, always: "deny"},
		}
		return h
	}
	routed := func(value string) item {
		return item{action: request, amount: 1, entries: []entry{{key: "endpoint_id", value: "p"}, {key: "tenant", value: value}}}
	}

	cases := []shortHistory{
		{"a quota holds beside running", "++-", []history{
			load(policy{limits: daily(2), running: slots(5), quota: true}), repeat(3, start(one), end(released)),
		}},
		{"a request that a quota denies holds no slot", "+-+", []history{
			load(policy{running: slots(1)}, policy{descriptor: other, limits: daily(1), quota: true}), start(oneOther), start(one, oneOther), start(one),
		}},
		{"a retry for a slot is not denied for what its first attempt has paid", "+-", []history{
			load(policy{limits: daily(2), running: slots(1), charge: afterResponse, blockFor: time.Hour}), repeat(2, start(one)),
		}},
		{"a slot ID is no refund", "++-", []history{
			load(policy{limits: daily(2)}, policy{descriptor: other, running: slots(5)}), repeat(3, start(one, oneOther), end(released)),
		}},
		{"a report of 0 takes no slot", "+++", []history{
			load(policy{limits: daily(100), running: slots(2), charge: afterResponse}), repeat(3, start(free), end(do(report, 0), released)),
		}},
		{"a budget takes a slot at the default cost", "++-", []history{
			load(policy{limits: daily(100), running: slots(2), charge: afterResponse}), repeat(3, start(one)),
		}},
		{"a refund of 0 changes nothing", "++-", []history{
			load(policy{limits: daily(2)}), repeat(3, start(one), end(do(refund, 0))),
		}},
		{"a more specific shadow policy leaves the limit on", "+-", []history{
			load(policy{limits: daily(1)}, policy{descriptor: tenant, limits: daily(5), shadow: true}), repeat(2, start(one)),
		}},
		{"a shadow policy replaces no enforced one", "+-", []history{
			load(policy{limits: daily(1)}, policy{descriptor: other, limits: daily(5), shadow: true, replaces: "p"}), repeat(2, start(one, oneOther)),
		}},
		{"usage is kept when a limit is inserted", "+-", []history{
			load(policy{limits: []limit{monthly}, list: true}), start(one), load(policy{limits: append(bucket(9), monthly)}), start(one),
		}},
		{"usage is kept when a limit is removed", "+-", []history{
			load(policy{limits: append(bucket(9), monthly)}), start(one), load(policy{limits: []limit{monthly}, list: true}), start(one),
		}},
		{"a raised token bucket keeps what was spent", "+-+-", []history{
			load(policy{limits: bucket(3)}), start(do(request, 3)), start(one), load(policy{limits: bucket(1000)}), start(do(request, 997)), start(one),
		}},
		{"a cost that exactly fits passes after a burst", "+++++++++-", []history{
			load(policy{limits: daily(1000)}), repeat(8, start(one)), start(do(request, 992)), start(one),
		}},
		{"a sequential client always gets the only slot", "+++", []history{
			load(policy{running: slots(1)}), repeat(3, start(one), end(released)),
		}},
		{"reset names the longer of two exhausted limits", "+-", []history{
			load(policy{limits: []limit{window(1, time.Second), window(1, day)}}), repeat(2, start(one)),
		}},
		{"a delayed refund is taken off the next window up to max_cost", "++++-", []history{
			load(policy{limits: daily(100), maxCost: 50}), start(do(request, 50)), pause(day), repeat(2, start(do(request, 50))),
			end(do(refund, 100)), start(do(request, 50)), start(one),
		}},
		{"a request rate beside a budget counts requests", "++-", []history{
			load(policy{limits: append(daily(1000), limit{algorithm: tokenBucket, rate: 2, period: time.Second, counts: "requests"}), charge: afterResponse}),
			repeat(3, start(free), end(do(report, 100), released)),
		}},
		{"a shadow policy runs beside one with the same descriptor", "++-", []history{
			load(policy{limits: daily(2)}, policy{limits: daily(1), shadow: true}), repeat(3, start(one)),
		}},
		{"a cost above a whole quota leaves its usage alone", "+--", []history{
			load(policy{limits: append(bucket(1), window(9, time.Second/4)), quota: true}), pause(time.Second / 2), start(one), start(do(request, 2)), start(one),
		}},
		{"the last override wins and keeps the usage", "+-+-", []history{
			load(policy{limits: daily(1)}), repeat(2, start(one)), overridden(policy{limits: daily(1)}, window(9, day), window(2, day)), repeat(2, start(one)),
		}},
		{"a new start day keeps the usage, and 31 is the end of February", "+-+-+", []history{
			load(policy{limits: []limit{monthly}}), start(one), overridden(policy{limits: []limit{monthly}}, limit{size: 1, startDay: 31}), start(one),
			pause(31 * day), start(one), pause(27 * day), start(one), pause(day), start(one),
		}},
		{"an exhausted month ends when it would have, whatever the new start day", "+---+-+", []history{
			load(policy{limits: []limit{monthly}}), start(one), overridden(policy{limits: []limit{monthly}}, limit{size: 1, startDay: 15}), start(one),
			pause(14 * day), start(one), pause(17*day - 2*time.Second), start(one), pause(time.Second), repeat(2, start(one)), pause(14 * day), start(one),
		}},
		{"a charge moves the usage into the new billing period", "++-+", []history{
			load(policy{limits: []limit{monthly}}), start(one), overridden(policy{limits: []limit{monthly}}, limit{size: 2, startDay: 15}), repeat(2, start(one)),
			pause(14 * day), start(one),
		}},
		{"an exhausted day ends in its time zone when the override has ended", "+--+", []history{
			overridden(policy{limits: daily(1)}, limit{size: 1, zone: "Europe/Berlin"}), pause(23 * time.Hour), start(one),
			load(policy{limits: daily(1)}), start(one), pause(time.Hour), start(one), pause(23 * time.Hour), start(one),
		}},
		{"a day has 23 hours when daylight saving time begins", "+-+", []history{
			overridden(policy{limits: daily(1)}, limit{size: 1, zone: "Europe/Berlin"}), pause(85*day - time.Hour), start(one),
			pause(23*time.Hour - 2*time.Second), start(one), pause(time.Second), start(one),
		}},
		{"a shared key is missing in the second descriptor", "-", []history{
			load(policy{limits: daily(9), route: &route{keys: []key{{source: headerA, name: "tenant"}}}, descriptor: []entry{{key: "endpoint_id", value: "p"}, {key: "tenant", shared: true}}}),
			start(routed("ab"), routed("")),
		}},
		{"Envoy does not replace an override to 0 requests a second", "-", []history{
			overridden(policy{list: true, limits: []limit{{name: "p", algorithm: fixedWindow, size: 1, period: time.Second, counts: "requests"}}}, limit{}),
			start(item{action: request, entries: tenant, amount: 1, override: window(5, time.Second)}),
		}},
		{"a slot ID that only a shadow policy needs replaces no enforced one", "+-", []history{
			load(policy{limits: daily(5), charge: afterResponse, descriptor: []entry{{key: "model"}}}, policy{limits: daily(9), replaces: "p"}, policy{running: slots(1), shadow: true}),
			start(one), end(released, item{action: report, entries: other, amount: 5}), start(oneOther),
		}},
		{"a refund of a denylisted client does not deny another descriptor", "+", []history{
			listed(load(policy{limits: daily(9), descriptor: []entry{{key: "tenant"}, {key: "model"}}})), start(oneOther, do(refund, 1)),
		}},
		{"a limit can be 4294967295", "++++-", []history{
			load(policy{limits: daily(maxLimit)}), repeat(5, start(do(request, 1e9))),
		}},
	}
	playCases(t, cases)
}

// The calls of a history never overlap, so this case is played by hand.
func TestRequest_WaitsForAReleaseThatItOvertook(t *testing.T) {
	tenant := []entry{{key: "tenant", value: "ab"}}
	f := file{policies: []policy{{id: "p", descriptor: tenant, running: limit{algorithm: running, size: 1, period: day}}}}
	start := call{items: []item{{action: request, entries: tenant, amount: 1}}}
	end := call{items: []item{{action: release, entries: tenant}}, replica: 1}
	eachStore(t, func(t *testing.T, s setup) {
		for delay, want := range map[time.Duration]bool{time.Millisecond: true, 7 * time.Millisecond: true, 9 * time.Millisecond: false} {
			var second answer
			s.serve(t, func(ctx context.Context, svc *service) {
				svc.policies = must(parse(f.yaml()))
				first := svc.send(ctx, start, answer{})
				time.AfterFunc(delay, func() { svc.send(ctx, end, first) })
				second = svc.send(ctx, start, answer{})
				time.Sleep(time.Second)
			})
			if second.allowed != want {
				t.Errorf("with a release that is delayed by %v: got %+v, want allowed: %v", delay, second, want)
			}
		}
	})
}
