package lint

import (
	"cmp"
	"slices"

	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// delays finds what keeps a request from waiting, in a stage that tells the service that it can wait.
func (l *linter) delays(r *route, s stage, where string) {
	if s.request.valueOf(match.KeyCanWait) == "" {
		return
	}
	for _, d := range match.DelayDigits {
		users := slices.DeleteFunc(slices.Clone(s.behind), func(f *httpFilter) bool {
			return !r.mentions(f, match.NotePrefix+d.Key)
		})
		if isNotedAndRead := len(users) > 1 && canNote(users[0]); !isNotedAndRead {
			l.fail("generated", where, "a filter that makes requests wait behind "+s.filter+
				" was removed, moved or disabled, so requests exceed the rate of a policy with max_delay")
		}
	}
	for _, key := range l.waitKeys {
		l.warn("delay/runtime", "layered_runtime", "the key "+key+" can switch off the wait of max_delay, "+
			"so that requests exceed the rate")
	}
	if l.set != nil && l.set.Domain(s.domain) != nil {
		l.timeouts(r, s)
		l.windows(r.listener, s)
	}
}

// timeouts finds those that end a request while it waits. A route's own take the place of the listener's.
func (l *linter) timeouts(r *route, s stage) {
	m, policies := r.listener.manager, l.set.Domain(s.domain).Policies()
	check := func(where string, t manifest.Timeout) {
		matched := r.source.GetMatch()
		t.Domains, t.Path = r.host.GetDomains(), matched.GetPath()
		t.Prefix = cmp.Or(matched.GetPrefix(), matched.GetPathSeparatedPrefix())
		if problem := t.Problem(policies); problem != "" {
			l.warn("delay/timeout", where, problem)
		}
	}
	check(r.listener.name, manifest.Timeout{Name: "request_timeout", Length: m.GetRequestTimeout().AsDuration()})
	if own := r.action.GetIdleTimeout(); own != nil {
		check(r.name, manifest.Timeout{Name: "idle_timeout", Length: own.AsDuration()})
	} else {
		check(r.listener.name, manifest.Timeout{Name: "stream_idle_timeout", Length: m.GetStreamIdleTimeout().AsDuration()})
	}
	where, longest := r.name, r.action.GetMaxStreamDuration().GetMaxStreamDuration()
	if longest == nil {
		where, longest = r.listener.name, m.GetCommonHttpProtocolOptions().GetMaxStreamDuration()
	}
	check(where, manifest.Timeout{Name: "max_stream_duration", Length: longest.AsDuration()})
}

// windows finds an HTTP/2 connection window that waiting uploads can use up.
func (l *linter) windows(listener *listener, s stage) {
	codec, options := listener.manager.GetCodecType(), listener.manager.GetHttp2ProtocolOptions()
	if codec == hcmv3.HttpConnectionManager_HTTP1 || codec == hcmv3.HttpConnectionManager_HTTP3 {
		return
	}
	w := manifest.Windows{
		Stream:     options.GetInitialStreamWindowSize().GetValue(),
		Connection: options.GetInitialConnectionWindowSize().GetValue(),
		MaxStreams: options.GetMaxConcurrentStreams().GetValue(),
	}
	if problem := w.Problem(l.set.Domain(s.domain).Policies()); problem != "" {
		l.warn("delay/window", listener.name, problem)
	}
}
