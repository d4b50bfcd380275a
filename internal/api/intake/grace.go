package intake

import (
	"context"
	"time"
)

// An Envoy that stops reports the end of all its requests, and closes the connection at once. gRPC then cancels those
// calls, and does not deliver all of their messages although they have arrived. Each would leave a slot taken.

// readGrace is how long a call can still be read after its client has gone.
const readGrace = time.Second

// graceContext is the context in which gRPC reads a call. Unlike the context in it, it does not end when the client
// has gone, but only if the message is still incomplete a while later.
type graceContext struct {
	context.Context
	done chan struct{}
}

type graceKey struct{}

func withReadGrace(client context.Context) *graceContext {
	return &graceContext{Context: client, done: make(chan struct{})}
}

// graceOf returns nil if the call is read in gRPC's own context.
func graceOf(ctx context.Context) *graceContext {
	g, _ := ctx.Value(graceKey{}).(*graceContext)
	return g
}

// Done implements context.Context.
func (g *graceContext) Done() <-chan struct{} { return g.done }

// Value implements context.Context.
func (g *graceContext) Value(key any) any {
	if key == (graceKey{}) {
		return g
	}
	return g.Context.Value(key)
}

// watchClient makes g end some time after the client has gone, unless stop is called while the client is there.
func (g *graceContext) watchClient() (stop func() bool) {
	return context.AfterFunc(g.Context, func() {
		time.AfterFunc(readGrace, func() { close(g.done) })
	})
}

// withClientCancel returns the context in which to decide the call. A check whose client has gone must take no slot.
func (g *graceContext) withClientCancel(handler context.Context) context.Context {
	return clientCancelContext{Context: handler, done: g.Context.Done()}
}

// clientCancelContext has the values of the handler's context, and ends when the client has gone.
type clientCancelContext struct {
	context.Context
	done <-chan struct{}
}

// Done implements context.Context.
func (c clientCancelContext) Done() <-chan struct{} { return c.done }
