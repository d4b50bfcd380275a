package model

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// TestShortHistories_OfDescribedRequests has what generated histories seldom reach, and the examples of the manual.
func TestShortHistories_OfDescribedRequests(t *testing.T) {
	load := func(policies ...policy) history {
		for i := range policies {
			p := &policies[i]
			if p.id = ids[i]; p.route == nil {
				continue
			}
			p.descriptor = []entry{{key: "endpoint_id", value: p.id}}
			for _, k := range p.route.keys {
				p.descriptor = append(p.descriptor, entry{key: k.name, shared: k.name == "plan"})
			}
		}
		return history{{load: &file{policies: policies}}}
	}
	overridden := func(h history, name string, size int64) history {
		algorithm := h[0].load.policies[0].limits[0].algorithm
		n := numbers{limit{algorithm: algorithm, name: name, size: size}, algorithm != tokenBucket} // The rate stays.
		h[0].load.overrides = []override{{policy: "p", when: map[string][]string{"tenant": {"ab"}}, limits: []numbers{n}}}
		return h
	}
	usual := plainRequest.with(parameter, "ab").with(pagesHeader, "3")
	in := func(s stage, r httpRequest) history { return history{{call: call{stage: s, http: &r}}} }
	get := in(late, usual)
	withPath := func(path string) history { r := usual; r.path = path; return in(late, r) }
	withValues := func(values string) history { return in(late, usual.with(parameter, strings.Split(values, "")...)) }
	without := func(s source) history { r := usual; r.unsent = s; return in(late, r) }
	withParameter := []alternative{{conditions: []condition{{source: parameter, values: []string{"ab"}}}}}
	endOf := func(request int, s stage, r response) history {
		return history{{call: call{request: request, stage: s, response: &r, ended: true, replica: 1}}}
	}
	end := func(r response) history { return endOf(0, late, r) }
	used := func(amount string) history { return end(response{status: 200, used: amount}) }
	pause := func(d time.Duration) history { return history{{pause: d}} }
	repeat := func(n int, parts ...history) history { return slices.Repeat(slices.Concat(parts...), n) }
	window := func(n int64, period time.Duration) []limit {
		return []limit{{algorithm: fixedWindow, size: n, period: period}}
	}
	daily := func(n int64) []limit { return window(n, day) }
	sliding := func(n int64) []limit { return []limit{{algorithm: slidingWindow, size: n, period: time.Minute}} }
	slots := func(n int64, period time.Duration) limit { return limit{algorithm: running, size: n, period: period} }
	tenant := []key{{source: parameter, name: "tenant"}}
	all, paths := &route{keys: tenant}, &route{match: []alternative{{path: "/a", isPrefix: true}}}
	budget := func(estimate int64) *route {
		return &route{keys: tenant, cost: cost{usage: "response_header", estimate: estimate}}
	}
	pages := &route{keys: tenant, cost: cost{hasHeader: true, hasRefund: true}}
	login := policy{route: &route{beforeAuth: "true", cost: cost{statuses: []string{"401"}, estimate: 1}}, limits: sliding(2), blockFor: time.Hour}
	tokens := func(n int64) []limit { return []limit{{algorithm: tokenBucket, size: n, rate: 1, period: time.Hour}} }
	paced := policy{route: all, limits: []limit{{algorithm: tokenBucket, size: 1, rate: 10, period: time.Second}}, maxDelay: 2 * time.Second}
	pacedInShadow := paced
	pacedInShadow.shadow = true
	// Two requests begin under a limit of 2. Under the new one of 100, they report 10 each after another has used 79.
	upgrade := func(limits []limit) []history {
		return []history{
			load(policy{route: budget(0), limits: limits}), get, get,
			overridden(load(policy{route: budget(0), limits: limits}), "p", 100), get, used("79"),
			endOf(1, late, response{status: 200, used: "10"}), endOf(2, late, response{status: 200, used: "10"}),
			get, used("1"), get,
		}
	}
	specific := []entry{{key: "endpoint_id", value: "p"}, {key: "tenant", value: "ab"}}

	playCases(t, []shortHistory{
		{"the burst and the queue are allowed, and then one for each token", strings.Repeat("+", 21) + "-+-", []history{
			load(paced), repeat(22, get), pause(100 * time.Millisecond), get, get,
		}},
		{"a proxy that cannot wait does not overtake the queue", strings.Repeat("+", 20) + "--+-", []history{
			load(paced), repeat(20, get), without(waiting), pause(1999 * time.Millisecond), without(waiting),
			pause(time.Millisecond), repeat(2, without(waiting)),
		}},
		{"in shadow mode nobody waits, but the queue fills behind any proxy", strings.Repeat("+", 21) + "-", []history{
			load(pacedInShadow), repeat(10, get), repeat(11, without(waiting)), load(paced), get,
		}},
		{"a request that another policy denies takes no turn", "++--+", []history{
			load(paced, policy{route: paths, limits: daily(2)}), repeat(4, withPath("/a")), withPath("/b"),
		}},
		{"nor does one that a quota denies", "++--+", []history{
			load(paced, policy{route: paths, limits: daily(2), quota: true}), repeat(4, withPath("/a")), withPath("/b"),
		}},
		{"only wrong passwords count, and they block the client", "+++++--+", []history{
			load(login), repeat(3, in(early, usual), endOf(0, early, response{status: 200})), repeat(2, in(early, usual), endOf(0, early, response{status: 401})),
			in(early, usual), pause(time.Hour - time.Second), in(early, usual), pause(time.Second), in(early, usual),
		}},
		{"logins that still run block nobody", "++-+", []history{
			load(login), repeat(3, in(early, usual)), endOf(1, early, response{status: 200}), in(early, usual),
		}},
		{"a login whose end is lost becomes a failure", "++---", []history{
			load(policy{route: login.route, limits: daily(2), blockFor: time.Hour}), repeat(2, in(early, usual)), pause(59 * time.Second), in(early, usual),
			pause(5 * time.Second), in(early, usual), endOf(1, early, response{status: 200}), in(early, usual),
		}},
		{"a debt that only estimates cause blocks nobody", "+++-+", []history{
			load(policy{route: budget(2), limits: daily(6), blockFor: time.Hour}), repeat(3, get), used("4"), get,
			endOf(1, late, response{status: 200, used: "0"}), endOf(2, late, response{status: 200, used: "0"}), get,
		}},
		{"such a debt hides no limit that is used up", "+++-", []history{
			load(policy{route: budget(2), list: true, limits: append(daily(6), limit{algorithm: slidingWindow, size: 3, period: time.Hour, counts: "requests"})}),
			repeat(3, get), used("3"), get,
		}},
		{"a request that a quota denies pays no estimate", "+-+", []history{
			load(policy{route: budget(2), limits: daily(4)}, policy{route: all, limits: sliding(1), quota: true}), get, get, pause(time.Minute), get,
		}},
		{"a request is charged in one stage only", "++++-", []history{
			load(login), repeat(3, in(early, usual), get),
		}},
		{"a policy with before_auth replaces one without", "++++", []history{
			load(policy{route: &route{beforeAuth: "true"}, always: "admit", replaces: "q"}, policy{route: all, limits: daily(1)}), repeat(2, in(early, usual), get),
		}},
		{"an exception holds only for every reading and in its own case", "++++--", []history{
			load(policy{route: &route{except: paths.match}, limits: daily(1)}), withPath("/b"), withPath("/a"), withPath("/a/"), withPath("/a/ab"), withPath("/A"), withPath("/a/%2e%2e/b"),
		}},
		{"an alternative does not hold if the proxy does not send its value", "+++-", []history{
			load(policy{route: &route{match: withParameter}, limits: daily(1)}), repeat(2, without(parameter)), get, get,
		}},
		{"nor does an exception", "+-+", []history{
			load(policy{route: &route{except: withParameter}, limits: daily(1)}), repeat(2, without(parameter)), get,
		}},
		{"a shared key that the proxy does not send leaves the bucket as it is", "++-", []history{
			load(policy{route: &route{keys: []key{{source: parameter, name: "plan"}}}, limits: daily(2)}), get, repeat(2, without(parameter)),
		}},
		{"usage that the proxy does not send is the estimate", "++-", []history{
			load(policy{route: budget(2), limits: daily(5)}), repeat(3, without(ofResponse)),
		}},
		{"usage of 0 and 1 is reported, and without usage the estimate stays", "++++-", []history{
			load(policy{route: budget(2), limits: daily(5)}), get, used("0"), get, used("1"), get, used(""), get, get,
		}},
		{"an included number is taken out of its whole", "++-", []history{
			load(policy{route: &route{cost: cost{usage: "response_metadata", plus: "0", included: "more"}}, limits: daily(5)}),
			get, end(response{status: 200, metadata: "9", more: "5"}), get, end(response{status: 200, metadata: "1"}), get,
		}},
		{"a stream that is cut off pays less than the estimate only after final", "++-", []history{
			load(policy{route: &route{cost: cost{usage: "response_metadata", hasFinal: true, estimate: 3}}, limits: daily(5)}),
			get, end(response{status: 200, metadata: "1", details: "downstream_remote_disconnect", done: "present"}),
			get, end(response{status: 200, metadata: "1", details: "downstream_remote_disconnect"}), get,
		}},
		{"a request with two values pays the policy's own estimate, once", "++-", []history{
			load(policy{limits: daily(4), route: &route{keys: []key{{source: parameter, name: "plan"}}, cost: cost{
				usage: "response_header", estimate: 3, prices: []price{{when: map[string][]string{"plan": {"a", "b"}}, estimate: 1}},
			}}}), withValues("a"), withValues("ab"), withValues("a"),
		}},
		{"a refund does not reach the next window", "++-", []history{
			load(policy{route: pages, limits: daily(3)}), get, pause(day), get, endOf(1, late, response{status: 200, unread: "3"}), get,
		}},
		{"a refund does not reach later usage of a sliding window", "++-", []history{
			load(policy{route: pages, limits: sliding(3)}), get, pause(time.Minute), get, endOf(1, late, response{status: 200, unread: "3"}), get,
		}},
		{"16 values of a key are charged, and 17 denied", "+--+", []history{
			load(policy{route: all, limits: daily(1)}), withValues("abcdefghijklmnop"), withValues("p"), withValues("ABCDEFGHIJKLMNOPQ"), withValues("A"),
		}},
		{"values of a shared key cost one request", "++-", []history{
			load(policy{route: &route{keys: []key{{source: parameter, name: "plan"}}}, limits: daily(2)}), repeat(3, withValues("abc")),
		}},
		{"a shadow policy denies no request for its form", "+++", []history{
			load(policy{route: &route{keys: tenant, match: paths.match}, limits: daily(9), shadow: true}),
			withPath(absurdPath), withValues("ABCDEFGHIJKLMNOPQ"), in(late, usual.with(parameter, tooLong)),
		}},
		{"an exhausted quota is not charged the usage", "+++", []history{
			load(policy{route: budget(0), limits: sliding(1), quota: true}, policy{route: budget(0), limits: daily(10), quota: true}),
			get, used("1"), pause(30 * time.Second), get, used("9"), pause(30 * time.Second), get,
		}},
		{"a more specific policy is charged the usage", "+-", []history{
			load(policy{route: budget(0), limits: daily(1)}, policy{descriptor: specific, limits: daily(5)}), get, used("5"), get,
		}},
		{"a more specific budget gets the refund of a known cost", "++-", []history{
			load(policy{route: pages, limits: daily(1)}, policy{descriptor: specific, limits: daily(4), charge: afterResponse}),
			get, end(response{status: 200, unread: "2"}), get, get,
		}},
		{"a blocked shadow policy is charged what was used, and no more", "++++-", []history{
			load(policy{route: budget(2), limits: sliding(3), blockFor: time.Hour, shadow: true}), get, used("2"), get, pause(time.Minute), get, used("1"),
			load(policy{route: budget(2), limits: sliding(3)}), get, get,
		}},
		{"a shadow policy beside an exemption gets its refund", "++-", []history{
			load(policy{route: pages, limits: daily(4), shadow: true}, policy{route: all, always: "admit"}), get, end(response{status: 200, unread: "2"}),
			load(policy{route: pages, limits: daily(4)}), get, get,
		}},
		{"a release keeps the slots of a longer for_at_most", "+++-", []history{
			load(policy{route: all, running: slots(2, time.Second)}), get, load(policy{route: all, running: slots(2, time.Hour)}), get,
			pause(time.Minute), endOf(1, late, response{}), get, get,
		}},
		{"a report keeps the usage of a longer window under an override", "++-", []history{
			overridden(load(policy{route: budget(2), limits: window(2, time.Second)}), "p", 5), get,
			overridden(load(policy{route: budget(2), limits: daily(2)}), "p", 5), get, pause(time.Minute), endOf(1, late, response{status: 200, used: "3"}), get,
		}},
		{"a report is charged under the override of its request", "+-", []history{
			overridden(load(policy{route: budget(0), limits: daily(1)}), "p", 100), get, used("100"), get,
		}},
		{"a request that ends while its window is 0 pays what it has used", "++-", []history{
			load(policy{route: budget(2), limits: daily(3)}), get, load(policy{route: budget(2), limits: daily(0)}), used("1"),
			load(policy{route: budget(2), limits: daily(3)}), get, get,
		}},
		{"reports from before an upgrade add to the usage of a token bucket", "++++-", upgrade(tokens(2))},
		{"reports from before an upgrade add to the usage of a sliding window", "++++-", upgrade(sliding(2))},
		{"reports from before an upgrade add to the usage of a fixed window", "++++-", upgrade(daily(2))},
		{"a downgrade leaves a debt of ten bursts, also after a refund, and only once", "++-++", []history{
			overridden(load(policy{route: budget(1), limits: tokens(2)}), "p", 100), get, get, used("90"),
			load(policy{route: budget(0), limits: tokens(2)}), endOf(1, late, response{status: 200, used: "0"}),
			pause(21*time.Hour - time.Second), get, pause(time.Hour + time.Second), get, used("1"), get,
		}},
		{"one report costs a token bucket at most eleven bursts", "+-+", []history{
			load(policy{route: budget(0), limits: tokens(2)}), get, used("1000"),
			overridden(load(policy{route: budget(0), limits: tokens(2)}), "p", 22), get,
			overridden(load(policy{route: budget(0), limits: tokens(2)}), "p", 23), get,
		}},
	})
}
