package server

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// apiPatience is how long a client of a full HTTP API may be idle, or take for its headers or its body.
	apiPatience = time.Second
	// dropInPatience is the same for PORT. It is shorter because health checks wait there too, and there is no TLS.
	dropInPatience = 100 * time.Millisecond
	// answerPatience is how long an answer may take on a full port. It is longer than a read of usage can wait, so it
	// only ends answers that their clients do not read.
	answerPatience = 15 * time.Second
	// roomPoll is how often a new connection looks for room on a full port.
	roomPoll = 2 * time.Millisecond
)

// httpLimiter bounds the open connections of an HTTP/1 port. While a new connection waits for room, answers have
// "Connection: close", and the connection that has expired first is closed. A connection expires when its client has
// been idle, silent or slow for longer than patience. Below the limit, only the timeouts of the server apply.
type httpLimiter struct {
	net.Listener
	limit    int
	patience time.Duration
	crowded  atomic.Bool // A new connection waits for room.
	closed   atomic.Bool

	mu       sync.Mutex
	expiries map[net.Conn]time.Time // when each open connection expires
}

// limitedConnKey is the context key of a request's connection, if that is one of an httpLimiter.
type limitedConnKey struct{}

// limitHTTP returns the listener that server must serve in place of port. It adds to the handler and the hooks of
// server, which must not run yet. The server's other listeners are not affected.
func limitHTTP(server *http.Server, port net.Listener, limit int, patience time.Duration) net.Listener {
	l := &httpLimiter{Listener: port, limit: limit, patience: patience, expiries: map[net.Conn]time.Time{}}
	connContext, connState := server.ConnContext, server.ConnState
	server.Handler = l.track(server.Handler)
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if connContext != nil {
			ctx = connContext(ctx, c)
		}
		if conn := withoutTLS(c); l.extend(conn, patience) {
			return context.WithValue(ctx, limitedConnKey{}, conn)
		}
		return ctx
	}
	server.ConnState = func(c net.Conn, state http.ConnState) {
		if connState != nil {
			connState(c, state)
		}
		if state == http.StateClosed {
			l.mu.Lock()
			defer l.mu.Unlock()
			delete(l.expiries, withoutTLS(c))
		}
	}
	return l
}

func withoutTLS(c net.Conn) net.Conn {
	if secure, ok := c.(*tls.Conn); ok {
		return secure.NetConn()
	}
	return c
}

// Accept implements net.Listener. Only one goroutine may call it.
func (l *httpLimiter) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	defer l.crowded.Store(false)
	for !l.add(conn) {
		if l.closed.Load() {
			conn.Close()
			return nil, net.ErrClosed
		}
		l.crowded.Store(true)
		time.Sleep(roomPoll)
	}
	return conn, nil
}

// Close implements net.Listener.
func (l *httpLimiter) Close() error {
	defer l.closed.Store(true)
	return l.Listener.Close()
}

// add counts conn as open if there is room for it, or an expired connection to close.
func (l *httpLimiter) add(conn net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if len(l.expiries) >= l.limit {
		var expired net.Conn
		earliest := now
		for c, expiry := range l.expiries {
			if expiry.Before(earliest) {
				expired, earliest = c, expiry
			}
		}
		if expired == nil {
			return false
		}
		delete(l.expiries, expired)
		expired.Close()
	}
	l.expiries[conn] = now.Add(l.patience)
	return true
}

// extend lets conn expire after d from now. It returns false if conn is closed, or belongs to another listener.
func (l *httpLimiter) extend(conn net.Conn, d time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, isOpen := l.expiries[conn]
	if isOpen {
		l.expiries[conn] = time.Now().Add(d)
	}
	return isOpen
}

// track returns a handler that keeps a connection open from the end of its request to the end of the answer.
func (l *httpLimiter) track(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, isLimited := r.Context().Value(limitedConnKey{}).(net.Conn)
		if !isLimited {
			next.ServeHTTP(w, r)
			return
		}
		if l.crowded.Load() {
			w.Header().Set("Connection", "close")
		}
		if r.Body == http.NoBody {
			l.extend(conn, answerPatience)
		} else {
			l.extend(conn, l.patience)
			r = new(*r) // The server looks at the type of the original body, to skip one that was not read.
			r.Body = &trackedBody{ReadCloser: r.Body, limiter: l, conn: conn}
		}
		defer l.extend(conn, l.patience)
		next.ServeHTTP(w, r)
	})
}

// trackedBody tells an httpLimiter when a request is complete.
type trackedBody struct {
	io.ReadCloser
	limiter *httpLimiter
	conn    net.Conn
}

// Read fails at the end of the body if the connection was closed meanwhile, so that the request is not charged.
func (b *trackedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF && !b.limiter.extend(b.conn, answerPatience) {
		return n, net.ErrClosed
	}
	return n, err
}
