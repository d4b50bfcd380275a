package generate_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/mtlstest"
)

// mtlsStack is an Envoy and a service with the blocks for mTLS of the page on installing in Envoy.
type mtlsStack struct {
	client
	admin, dir string
	disconnect func()
}

// startMTLS has Envoy expect this name of the service.
func startMTLS(t *testing.T, name string) *mtlsStack {
	t.Helper()
	at := kit.Addresses(t, 2)
	s := &mtlsStack{client: client{t: t, addr: at[1]}, admin: at[0], dir: t.TempDir()}
	here := strings.NewReplacer("/etc/", s.dir+"/", "ratelimit.internal", name).Replace
	s.installCertificates()
	kit.Write(t, s.dir+"/envoy/ratelimit-client.yaml", here(excerpt.EnvoyMTLSClient.Text(t)))
	kit.Write(t, s.dir+"/envoy/ratelimit-ca.yaml", here(excerpt.EnvoyMTLSCA.Text(t)))

	policies := kit.TempFile(t, "policies.yaml", file("endpoint_id: one, match: {}, running: {limit: 1, for_at_most: 1h}"))
	_, flags, _ := strings.Cut(here(excerpt.EnvoyServeMTLS.Text(t)), "\\\n")
	service := kit.Service(t, kit.Address(t), policies, kit.Redis(t), strings.Fields(flags)...)
	var relay string
	relay, s.disconnect = mtlstest.Relay(t, service.GRPC)

	cluster := strings.ReplaceAll("\n"+here(excerpt.EnvoyMTLSCluster.Text(t)), "\n", "\n  ")
	config := excerpt.EnvoyNode.Text(t) + "\n" + kit.Bootstrap(at[0], at[1], kit.Backend(t, http.HandlerFunc(backend)))
	config = strings.Replace(config, "\n  clusters:", "\n  clusters:"+cluster, 1)
	for range 2 {
		config = kit.Generate(t, kit.Binary(t), policies, relay, config)
	}
	kit.Envoy(t, s.admin, config)
	return s
}

func (s *mtlsStack) installCertificates() {
	mtlstest.InstallCertificates(s.t, s.dir+"/ratelimit/tls", s.dir+"/envoy/tls")
}

func TestMTLS_CarriesAllCallsAlsoAfterARenewal(t *testing.T) {
	t.Parallel()
	s := startMTLS(t, "localhost")
	kit.AwaitPage(t, s.admin, "/stats", clusterStats+"membership_healthy: 1")
	running := s.want("200", "/", "x-hold: yes")
	s.want("429", "/")

	// Neither side trusts the old certificates any longer, so a new connection shows that both have read the new ones.
	s.installCertificates()
	s.want("429", "/")
	s.disconnect()
	passed := kit.Stat(t, s.admin, clusterStats+"health_check.success")
	labtest.Eventually(t, "health checks", func() bool {
		return kit.Stat(t, s.admin, clusterStats+"health_check.success") > passed+1
	})
	s.want("429", "/")
	running.Close()
	labtest.Eventually(t, "the end of the request to release its slot", func() bool { return s.send("/").status == http.StatusOK })
}

func TestMTLS_RejectsAServiceWithAnotherName(t *testing.T) {
	t.Parallel()
	s := startMTLS(t, "other.internal")
	labtest.Eventually(t, "the rejection", func() bool { return kit.Stat(t, s.admin, clusterStats+"ssl.fail_verify_san") > 0 })
	s.want("503", "/")
}
