package agree_test

import (
	"bytes"
	"context"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// timing says when Envoy gets the second part of a body. The zero value is for a body that is sent whole.
type timing string

const (
	beforeCall timing = "before the call" // or at its start, if no filter of the user's pauses the request
	duringCall timing = "during the call"
	afterCall  timing = "after the call"
)

var timings = []timing{beforeCall, duringCall, afterCall}

// event happens once.
type event struct {
	done   <-chan struct{}
	signal func()
}

// schedule orders the parts of one body and the answers of the servers by events, so that no timing depends on luck.
type schedule struct {
	// The service has got a call, and the backend has got the headers.
	called, forwarded event
	// The servers answer only after these: the service, those of the user's filters, and the processor for a body.
	service, own, processor event
}

// newSchedule returns one whose events all happen when ctx ends, at the latest.
func newSchedule(ctx context.Context) *schedule {
	next := func() event {
		happened, signal := context.WithCancel(ctx)
		return event{happened.Done(), signal}
	}
	return &schedule{next(), next(), next(), next(), next()}
}

// schedules has that of the latest request of each neighborhood, by seed.
type schedules struct{ bySeed sync.Map }

func seedOf(trace string) string {
	seed, _, _ := strings.Cut(trace, " ")
	return seed
}

// of returns a schedule that holds nothing back, unless the neighborhood is getting a body in parts.
func (all *schedules) of(trace string) *schedule {
	if s, ok := all.bySeed.Load(seedOf(trace)); ok {
		return s.(*schedule)
	}
	ended, end := context.WithCancel(context.Background())
	end()
	return newSchedule(ended)
}

// relay returns the address of a proxy that passes each call on to the service when its schedule allows that.
func (all *schedules) relay(t *testing.T, service string) string {
	protocols, domain := new(http.Protocols), regexp.MustCompile(`seed(\d+)`)
	protocols.SetUnencryptedHTTP2(true)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: service})
	proxy.Transport, proxy.ErrorLog = &http.Transport{Protocols: protocols}, log.New(io.Discard, "", 0)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		message, _ := io.ReadAll(r.Body) // After an error, Envoy has cancelled the call.
		if found := domain.FindSubmatch(message); found != nil {
			s := all.of(string(found[1]))
			s.called.signal()
			<-s.service.done
		}
		r.Body = io.NopCloser(bytes.NewReader(message))
		proxy.ServeHTTP(w, r)
	}))
	server.Config.Protocols = protocols
	server.Start()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// pause is an empty reader that runs a function.
type pause func()

func (p pause) Read([]byte) (int, error) {
	p()
	return 0, io.EOF
}

// inParts returns r with its body in two parts. Call end when the response has begun.
func (v visit) inParts(r *http.Request, n *neighborhood, w *witness) (_ *http.Request, end func()) {
	ctx, cancel := context.WithCancel(r.Context())
	s := newSchedule(ctx)
	w.schedules.bySeed.Store(seedOf(r.Header.Get("X-Trace")), s)
	if n.waitsForBodies() { // Then neither may happen before the second part.
		s.called.signal()
		s.forwarded.signal()
	}
	// A processor that gets the whole body with the headers must answer before those go on.
	if v.timing != duringCall || n.index("processor") < 0 {
		s.processor.signal()
	}
	between := func() {
		w.awaitRead(ctx)
		switch v.timing {
		case beforeCall:
		case duringCall:
			s.own.signal()
			select {
			case <-s.called.done:
			case <-s.forwarded.done: // The request has no limits.
			}
		case afterCall:
			s.own.signal()
			s.service.signal()
			<-s.forwarded.done
		}
	}
	var finishing sync.WaitGroup
	sent, signalSent := context.WithCancel(ctx)
	finishing.Go(func() {
		<-sent.Done()
		w.awaitRead(ctx)
		s.own.signal()
		s.service.signal()
		<-s.forwarded.done
		s.processor.signal()
	})
	body, cut := v.body(), v.size*5/6
	r = r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{
		WroteRequest: func(httptrace.WroteRequestInfo) { signalSent() },
	}))
	r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body[:cut]), pause(between), bytes.NewReader(body[cut:])))
	r.ContentLength, r.GetBody = -1, nil // With a length, the backend would wait for ever for a part that is lost.
	if v.hasTrailer {
		r.Trailer = http.Header{"X-Checksum": {"1"}}
	}
	return r, func() {
		cancel()
		finishing.Wait()
	}
}

// awaitRead returns when Envoy has read what was sent so far. Its one worker does that before it has proxied a later
// request.
func (w *witness) awaitRead(ctx context.Context) {
	fresh := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	_, _ = kit.Client{URL: "http://" + w.plainListener, HTTP: fresh}.Try(ctx, "/token") // It fails if ctx has ended.
}
