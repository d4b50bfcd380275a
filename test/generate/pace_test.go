package generate_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// BenchmarkMaxDelay_LargeBurst sends 4,000 requests over HTTP/2 under 50/s, with and without the two settings of
// docs/guides/provider-limit.md. It is not a test, because the pace is uneven on a busy machine.
func BenchmarkMaxDelay_LargeBurst(b *testing.B) {
	b.Run("defaults", func(b *testing.B) { largeBurst(b, strings.NewReplacer()) })
	b.Run("settings", func(b *testing.B) {
		const providersLimit = 60
		burst := largeBurst(b, strings.NewReplacer(
			"filter_chains:", "max_connections_to_accept_per_socket_event: 1\n    filter_chains:",
			"static_resources:", "layered_runtime: {layers: [{name: a, static_layer: {http.max_requests_per_io_cycle: 1}}]}\nstatic_resources:"))
		if len(burst.Arrivals) < 251 || burst.BusiestSecond() > providersLimit {
			b.Errorf("%v, want the whole queue served, and at most %d in a second", burst, providersLimit)
		}
	})
}

func largeBurst(b *testing.B, edit *strings.Replacer) kit.Burst {
	policies := kit.TempFile(b, "policies.yaml", pacedFile)
	at, service := kit.Addresses(b, 2), kit.Service(b, kit.Address(b), policies, kit.Redis(b))
	base := edit.Replace(kit.Bootstrap(at[0], at[1], kit.Backend(b, http.HandlerFunc(backend))))
	kit.Envoy(b, at[0], kit.Generate(b, kit.Binary(b), policies, service.GRPC, base))
	var clients [4]kit.Client
	for i := range clients {
		transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
		transport.Protocols.SetUnencryptedHTTP2(true)
		b.Cleanup(transport.CloseIdleConnections)
		clients[i] = kit.Client{URL: "http://" + at[1], HTTP: &http.Client{Transport: transport}}
		clients[i].Send(b, "/free") // The client learns how many streams Envoy allows.
	}
	burst := kit.SendBurst(4000, func(i int) http.Header {
		reply, _ := clients[i%len(clients)].Try(b.Context(), "/fast", "x-tenant: a") // The burst counts a failure.
		return reply.Header
	})
	b.ReportMetric(float64(burst.BusiestSecond()), "busiest-second")
	b.ReportMetric(0, "ns/op")
	return burst
}
