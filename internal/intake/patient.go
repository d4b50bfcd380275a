package intake

import (
	"context"
	"time"
)

// An Envoy that stops reports the end of all its requests, and closes the connection at once. gRPC then cancels those
// calls, and does not deliver all of their messages although they have arrived. Each would leave a slot taken.

// patience is how long a call can still be read after its client has gone.
const patience = time.Second

// patient is the context in which gRPC reads a call. Unlike the context in it, it does not end when the client has
// gone, but only if the message is still incomplete a while later.
type patient struct {
	context.Context
	done chan struct{}
}

type patientKey struct{}

func newPatient(client context.Context) *patient {
	return &patient{Context: client, done: make(chan struct{})}
}

// patientOf returns nil if the call is read in gRPC's own context.
func patientOf(ctx context.Context) *patient {
	p, _ := ctx.Value(patientKey{}).(*patient)
	return p
}

// Done implements context.Context.
func (p *patient) Done() <-chan struct{} { return p.done }

// Value implements context.Context.
func (p *patient) Value(key any) any {
	if key == (patientKey{}) {
		return p
	}
	return p.Context.Value(key)
}

// watchClient makes p end some time after the client has gone, unless stop is called while the client is there.
func (p *patient) watchClient() (stop func() bool) {
	return context.AfterFunc(p.Context, func() {
		time.AfterFunc(patience, func() { close(p.done) })
	})
}

// endingWithClient returns the context in which to decide the call. A check whose client has gone must take no slot.
func (p *patient) endingWithClient(handler context.Context) context.Context {
	return endingWith{Context: handler, done: p.Context.Done()}
}

type endingWith struct {
	context.Context
	done <-chan struct{}
}

// Done implements context.Context.
func (e endingWith) Done() <-chan struct{} { return e.done }
