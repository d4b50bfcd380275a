package cluster

import (
	"container/list"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Bounds of the log. A release takes about 400 bytes.
const (
	maxRecent = 10_000
	// maxAge keeps the repetition short at low rates. It also limits for how long a release can write a bucket with the
	// limit of a policy that has been edited since.
	maxAge = 5 * time.Minute
	// maxDue leaves room for all recent releases while as many still wait for a master that is down.
	maxDue = 2 * maxRecent
)

// releaseLog has the releases that are remembered. Each is in one of three lists. It is not safe for concurrent use.
type releaseLog struct {
	known    map[slotKey]*release
	recent   list.List // were sent; the latest is at the back
	due      list.List // must be sent; the next is at the back
	inFlight list.List // were sent by the Repeater itself, which waits for the answer
}

type slotKey struct {
	key string
	id  int64
}

type release struct {
	bucket  limit.Bucket
	id      int64
	expires time.Time // The slot has expired by then.
	sent    time.Time
	list    *list.List
	element *list.Element

	// These are used while it is in flight.
	again   bool            // it is due again whatever the answer is
	waiting []*failure.Call // acquire the same slot
}

func (e *release) charge() limit.Charge { return e.bucket.Release(e.id) }

func (e *release) moveTo(to *list.List) {
	if e.list != nil {
		e.list.Remove(e.element)
	}
	e.list, e.element = to, to.PushBack(e)
}

func (l *releaseLog) isInFlight(e *release) bool { return e.list == &l.inFlight }

// find returns the release of the slot of c. If it is new, the caller must move it to a list.
func (l *releaseLog) find(c *limit.Charge) *release {
	e := l.known[slotKey{c.Key, c.Request}]
	if e == nil {
		e = &release{bucket: c.Bucket(), id: c.Request, expires: time.Now().Add(c.Limits[0].Window())}
		l.known[slotKey{c.Key, c.Request}] = e
	}
	return e
}

func (l *releaseLog) forget(e *release) {
	e.list.Remove(e.element)
	delete(l.known, slotKey{e.bucket.Key, e.id})
}

// undoing returns the releases that would undo an Acquire among the charges.
func (l *releaseLog) undoing(charges []limit.Charge) (found []*release) {
	for i := range charges {
		c := &charges[i]
		if e := l.known[slotKey{c.Key, c.Request}]; e != nil && c.Op == limit.Acquire {
			found = append(found, e)
		}
	}
	return found
}

// noteSent remembers a release that a caller sends.
func (l *releaseLog) noteSent(c *limit.Charge) {
	if e := l.find(c); e.list != &l.due && !l.isInFlight(e) {
		l.addRecent(e)
	}
}

func (l *releaseLog) addRecent(e *release) {
	e.sent = time.Now()
	e.moveTo(&l.recent)
	l.trimRecent(maxRecent)
}

// trimRecent forgets the recent releases that are too old, and all but the latest n.
func (l *releaseLog) trimRecent(n int) {
	for l.recent.Len() > 0 {
		oldest := l.recent.Front().Value.(*release)
		if l.recent.Len() <= n && time.Since(oldest.sent) <= maxAge {
			return
		}
		l.forget(oldest)
	}
}

// repeat makes the recent releases due. Those in flight follow, because their answer may be that of the old master.
func (l *releaseLog) repeat() {
	l.trimRecent(maxDue - l.due.Len() - l.inFlight.Len())
	for l.recent.Len() > 0 {
		l.recent.Front().Value.(*release).moveTo(&l.due)
	}
	for element := l.inFlight.Front(); element != nil; element = element.Next() {
		element.Value.(*release).again = true
	}
}

// start returns the release of the slot of c for sending. If that is in flight already, it returns nil, and the release
// is sent again afterwards.
func (l *releaseLog) start(c *limit.Charge) *release {
	e := l.find(c)
	if l.isInFlight(e) {
		e.again = true
		return nil
	}
	e.moveTo(&l.inFlight)
	return e
}

// startDue returns the next n due releases for sending, without those whose slots have expired.
func (l *releaseLog) startDue(n int) (batch []*release) {
	for range min(n, l.due.Len()) {
		if e := l.due.Back().Value.(*release); time.Now().Before(e.expires) {
			e.moveTo(&l.inFlight)
			batch = append(batch, e)
		} else {
			l.forget(e)
		}
	}
	return batch
}

// retry makes a release due after all others, so that a master that is down does not hold up those of other masters.
func (l *releaseLog) retry(e *release) {
	if l.due.Len() >= maxDue {
		l.forget(e)
		return
	}
	e.moveTo(&l.due)
	l.due.MoveToFront(e.element)
}
