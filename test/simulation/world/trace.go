package world

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// trace collects the lines of Result.Trace. A nil trace ignores them.
type trace struct {
	mu    sync.Mutex
	lines []traceLine
}

type traceLine struct {
	at   time.Duration
	text string
}

func (t *trace) add(at time.Duration, format string, args ...any) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lines = append(t.lines, traceLine{at, fmt.Sprintf(format, args...)})
}

// addLog adds the message of a line of a replica's log.
func (t *trace) addLog(at time.Duration, replica int, line []byte) {
	var fields struct{ Message string }
	if t != nil && json.Unmarshal(line, &fields) == nil {
		t.add(at, "replica %d logs: %s", replica, fields.Message)
	}
}

// addCall adds a line for each request of a call. It leaves out the charges by which the service tests a server.
func (t *trace) addCall(c *call, owners bucketOwners) {
	if t == nil {
		return
	}
	results, _ := c.reply.(string)
	for _, request := range c.requests() {
		var buckets []string
		for _, b := range request {
			text := b.describe()
			for range b.limits {
				if len(results) >= resultSize {
					text, results = text+describeResult(results), results[resultSize:]
				}
			}
			if name := owners.name(b.key); name != "" {
				buckets = append(buckets, name+text)
			}
		}
		if buckets != nil {
			t.add(c.at, "master %d, from replica %d: %s%s",
				c.session.master.index, c.session.replica, strings.Join(buckets, "; "), c.describeOutcome())
		}
	}
}

// actionNames are the actions of scripts/argument.go.
var actionNames = [...]string{1: "check", "spend", "refund", "timed-refund", "return-prefetched", "clear"}

func (b bucketCharge) describe() (text string) {
	if b.role == roleDenies {
		text += " denied-elsewhere"
	}
	if b.operation == operationReset {
		text += " reset"
	}
	for _, l := range b.limits {
		if text += " " + actionNames[l.action]; l.amount != 0 {
			text += fmt.Sprint(" ", l.amount)
		}
	}
	if b.prefetch != 0 {
		text += fmt.Sprint(" prefetch ", b.prefetch)
	}
	return text
}

// The result for a limit is a code, the remaining tokens in 7 bytes, and a time. See scripts/reply.go.
const resultSize = 15

var resultNames = [...]string{"no room", "room", "never fits", "unreadable", "prefetched"}

func describeResult(result string) string {
	remaining := int64(binary.BigEndian.Uint64([]byte(result[1:9]))) >> 8
	return fmt.Sprintf(" (%s, %d left)", resultNames[result[0]], remaining)
}

// describeOutcome is empty for a call that was decided and answered.
func (c *call) describeOutcome() (text string) {
	switch reply := c.reply.(type) {
	case nil:
		text = " NOT RUN"
	case encoded:
		text = " " + strings.Fields(string(reply))[0]
	}
	if c.isUnanswered {
		text += " UNANSWERED"
	}
	if c.isLost {
		text += " LOST IN FAILOVER"
	}
	return text
}

// text returns the lines in the order of their times, which are in seconds.
func (t *trace) text() (lines []string) {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	slices.SortStableFunc(t.lines, func(a, b traceLine) int { return cmp.Compare(a.at, b.at) })
	for _, line := range t.lines {
		lines = append(lines, fmt.Sprintf("%.4f %s", line.at.Seconds(), line.text))
	}
	return lines
}
