package policy

import (
	"encoding/json"
	"time"

	"github.com/honestlimit/ratelimit/internal/denial"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// maxBodyLength is Envoy's default bound for the body of a reply that it makes itself.
const maxBodyLength = 4096

// onDenial reads block_for and response. All other fields must have been read.
func (m *mapping) onDenial(p *Policy) {
	const blockFor = "block_for"
	var o denial.Options
	switch {
	case !m.has(blockFor):
	case m.has("always") || p.IsRunning():
		m.refuse("needs a rate limit whose denial starts the block: add one, or remove it", blockFor)
	case p.Quota:
		m.refuse("would deny requests for which another quota has room: remove it, or quota", blockFor)
	default:
		length := time.Duration(quantity(m, blockFor, parseDuration)) * time.Microsecond
		o.Block, o.BlockEndpoint = []limit.Limit{limit.NewSlidingWindow(1, length)}, p.Endpoint
		o.BlockEndpoint.Fallback, o.BlockEndpoint.LimitNames = limit.Rate{}, []string{blockFor}
	}
	if response, ok := m.child("response", `{body: '{"error": "slow down"}'}`); ok {
		response.response(&o)
		if len(p.Limits) == 0 && m.has("always") {
			m.refuse("has no effect with always: admit, which denies nothing: remove it", "response")
		}
	}
	if m.has(blockFor) || m.has("response") {
		p.onDenial = denial.Attach(&o)
	}
}

func (m *mapping) response(o *denial.Options) {
	if n := m.get("body"); n != nil && !isText(n) {
		m.fault(n, `body is %v, want text. Put JSON into single quotes: '{"error": "slow down"}'`, described{n})
	} else {
		o.Body, o.ContentType = m.boundedText("body", maxBodyLength), "text/plain; charset=utf-8"
	}
	if json.Valid([]byte(o.Body)) {
		o.ContentType = "application/json"
	}
	o.HidesNumbers = m.has("headers") && !m.flag("headers")
	m.done()
}
