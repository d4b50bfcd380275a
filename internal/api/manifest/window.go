package manifest

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The remedies for a connection window that is too small, in Envoy and in Envoy Gateway.
const (
	WindowRemedy        = "raise initial_connection_window_size in http2_protocol_options, or lower max_concurrent_streams"
	GatewayWindowRemedy = "raise http2.initialConnectionWindowSize in its ClientTrafficPolicy, " +
		"or lower http2.maxConcurrentStreams"
)

const kib, mib = 1 << 10, 1 << 20

// Windows are the flow control settings of a proxy for the HTTP/2 connections of its clients. A field is 0 if it is not
// set.
type Windows struct {
	// Stream and Connection are in bytes.
	Stream, Connection uint32
	MaxStreams         uint32
}

// The defaults of Envoy, which Istio keeps, and those of Envoy Gateway.
var (
	envoyWindows   = Windows{Stream: 16 * mib, Connection: 24 * mib, MaxStreams: 1024}
	gatewayWindows = Windows{Stream: 64 * kib, Connection: mib, MaxStreams: 100}
)

// InEnvoyGateway returns what Envoy gets if w is from a ClientTrafficPolicy.
func (w Windows) InEnvoyGateway() Windows { return w.or(gatewayWindows) }

func (w Windows) or(d Windows) Windows {
	return Windows{cmp.Or(w.Stream, d.Stream), cmp.Or(w.Connection, d.Connection), cmp.Or(w.MaxStreams, d.MaxStreams)}
}

// Problem returns a warning if uploads that wait for max_delay can use up the connection window, and otherwise "".
//
// Envoy buffers one stream window of a waiting request. The client can then send up to another one, which stays charged
// to the connection. With Envoy's default, few uploads are that large, so it is not reported.
func (w Windows) Problem(policies []*policy.Policy) string {
	w = w.or(envoyWindows)
	// Envoy sends a WINDOW_UPDATE only when it has consumed half of the window, so that half must stay free.
	needed := 2 * float64(w.Stream) * float64(w.MaxStreams)
	i := slices.IndexFunc(policies, func(p *policy.Policy) bool { return p.MaxDelay() > 0 })
	if i < 0 || w.Stream >= envoyWindows.Stream || float64(w.Connection) >= needed {
		return ""
	}
	return fmt.Sprintf("the HTTP/2 connection window is %.4g MiB, but %d streams need %.0f MiB, "+
		"so uploads of over %d KiB that wait for policy %s can stall other clients on the same connection",
		float64(w.Connection)/mib, w.MaxStreams, math.Ceil(needed/mib), w.Stream/kib, policies[i].Endpoint.ID)
}
