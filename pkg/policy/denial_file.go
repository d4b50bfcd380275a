package policy

import (
	"encoding/json"
	"time"

	"github.com/honestlimit/ratelimit/internal/yamlfile"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// maxBodyLength is Envoy's default bound for the body of a reply that it makes itself.
const maxBodyLength = 4096

// onDenial reads block_for and response. All other fields must have been read.
func (m *mapping) onDenial(p *Policy) {
	const blockFor = "block_for"
	switch {
	case !m.Has(blockFor):
	case m.Has("always") || p.IsRunning():
		m.Refuse("needs a rate limit whose denial starts the block: add one, or remove it", blockFor)
	case p.Quota:
		m.Refuse("would deny requests for which another quota has room: remove it, or quota", blockFor)
	default:
		length := time.Duration(yamlfile.Quantity(m.Mapping, blockFor, parseDuration)) * time.Microsecond
		endpoint := p.Endpoint
		endpoint.Fallback, endpoint.LimitNames = limit.Rate{}, []string{blockFor}
		p.Block = limit.Bucket{Limits: []limit.Limit{limit.NewSlidingWindow(1, length)}, Endpoint: &endpoint}
	}
	if response, ok := m.child("response", `{body: '{"error": "slow down"}'}`); ok {
		response.response(p)
		if p.Kind() == Admitting && m.Has("always") {
			m.Refuse("has no effect with always: admit, which denies nothing: remove it", "response")
		}
	}
}

func (m *mapping) response(p *Policy) {
	if n := m.Get("body"); n != nil && !yamlfile.IsText(n) {
		m.Fault(n, `body is %v, want text. Put JSON into single quotes: '{"error": "slow down"}'`, yamlfile.Describe(n))
	} else {
		p.Body, p.ContentType = m.boundedText("body", maxBodyLength), "text/plain; charset=utf-8"
	}
	if json.Valid([]byte(p.Body)) {
		p.ContentType = "application/json"
	}
	p.HidesNumbers = m.Has("headers") && !m.Flag("headers")
	m.Done()
}
