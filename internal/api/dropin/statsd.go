package dropin

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"time"
)

// Statsd is a server that collects statistics.
type Statsd struct {
	// Protocol is tcp or udp, optionally followed by 4 or 6.
	Protocol string
	Address  string
	Interval time.Duration
}

// SendTo sends the counters to a statsd server until ctx is done, and then for the last time. Report is told when that
// begins to fail, and nil when it works again.
func (m *Metrics) SendTo(ctx context.Context, s Statsd, report func(error)) {
	tick := time.NewTicker(s.Interval)
	defer tick.Stop()
	for failing := false; ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
		err := m.send(s)
		if (err != nil) != failing {
			report(err)
		}
		if failing = err != nil; ctx.Err() != nil {
			return
		}
	}
}

// maxDatagram is what fits into one packet of most networks.
const maxDatagram = 1432

// send sends what was counted since it last succeeded.
func (m *Metrics) send(s Statsd) error {
	const timeout = time.Second
	var lines []byte
	now := map[*hits][metricCount]uint64{}
	m.each(func(alias string, h *hits) {
		var counted [metricCount]uint64
		for i := range counted {
			if counted[i] = h.counted[i].Load(); counted[i] > h.sent[i] {
				lines = fmt.Appendf(lines, "ratelimit.service.rate_limit.%s.%s:%d|c\n",
					statisticsName(alias), metrics[i].name, counted[i]-h.sent[i])
			}
		}
		now[h] = counted
	})
	conn, err := net.DialTimeout(s.Protocol, s.Address, timeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	most := len(lines)
	if strings.HasPrefix(s.Protocol, "udp") {
		most = maxDatagram
	}
	for len(lines) > 0 {
		end := 1 + bytes.LastIndexByte(lines[:min(most, len(lines))], '\n')
		if end == 0 { // a name that fits into no datagram is left out
			lines = lines[1+bytes.IndexByte(lines, '\n'):]
			continue
		}
		if _, err := conn.Write(lines[:end]); err != nil {
			return err
		}
		lines = lines[end:]
	}
	for h, counted := range now {
		h.sent = counted
	}
	return nil
}
