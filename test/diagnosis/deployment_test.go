//go:build timed

package diagnosis

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const policies = `domain: shop
policies:
  - {endpoint_id: api, per: {tenant: {header: x-tenant}}, sliding_window: {limit: 2, window: 24h}, fail_mode: fail_closed}
`

// setup is how a deployment differs from the ordinary one.
type setup struct {
	hasTLS, hasSentinel bool
	// redisUser has the ACL rules of the service. Default: it may do everything.
	redisUser string
	// timeout is Envoy's. The default is so long that a busy machine changes no answer.
	timeout time.Duration
}

// deployment has Envoy, two replicas, Redis, the console, and a Prometheus with the shipped rules.
type deployment struct {
	*testing.T
	setup
	redis        *labtest.Server // nil with Sentinel
	sentinel     *lab.Sentinel
	redisURL     string
	certificates *lab.Certificates // nil without TLS
	policyFile   string
	backend      string
	// slowRequests gets a value for a request for /slow, which then runs until its connection ends.
	slowRequests chan struct{}
	replicas     [2]*replica
	// proxies has a second Envoy only in some rows. Clients use the first.
	proxies [2]*proxy

	console, prometheus string
	consoleProcess      *lab.Process
	// exhausted is a tenant that has used up its limit.
	exhausted string
}

type replica struct {
	*lab.Service
	grpc, admin string
}

// proxy is an Envoy, which reaches each replica through a link of its own.
type proxy struct {
	*lab.Process
	edge, admin string
	links       []*labtest.Proxy
}

type object = map[string]any

func deploy(t *testing.T, s setup) *deployment {
	d := &deployment{T: t, setup: s, policyFile: kit.TempFile(t, "shop.yaml", policies), exhausted: rand.Text()}
	d.slowRequests = make(chan struct{})
	d.backend = kit.Backend(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			select {
			case d.slowRequests <- struct{}{}:
				<-r.Context().Done()
			case <-time.After(time.Second):
			}
		}
	}))
	if s.hasSentinel {
		d.sentinel = labtest.NewSentinel(t, lab.Config{DownAfter: 5 * time.Second, MinReplicas: lab.None})
		d.redisURL = d.sentinel.URL()
	} else {
		d.redis = kit.Redis(t)
		d.redisURL = d.redis.URL()
	}
	if s.redisUser != "" {
		d.redis.SetUser("limiter", "secret", strings.Fields(s.redisUser)...)
		d.redisURL = strings.Replace(d.redisURL, "://", "://limiter:secret@", 1)
	}
	if s.hasTLS {
		d.certificates = labtest.NewCertificates(t)
	}
	for i := range d.replicas {
		d.replicas[i] = &replica{grpc: kit.Address(t), admin: kit.Address(t)}
		d.restartReplica(i)
	}
	for i := range d.proxies {
		d.proxies[i] = &proxy{edge: kit.Address(t), admin: kit.Address(t)}
		for _, r := range d.replicas {
			d.proxies[i].links = append(d.proxies[i].links, labtest.NewProxy(t, "tcp", r.grpc))
		}
	}
	d.restartProxy(0, nil)
	d.watch()
	return d
}

// restartReplica starts a replica in place of the one that runs. The flags override the ordinary ones.
func (d *deployment) restartReplica(i int, flags ...string) {
	r := d.replicas[i]
	if r.Service != nil {
		kit.Check(d, r.Stop())
	}
	ordinary := []string{"--policies", d.policyFile, kit.Budget(kit.RedisTimeout), "--no-bucket-cache"}
	if c := d.certificates; c != nil {
		ordinary = append(ordinary, "--grpc-cert", c.ServerCertFile, "--grpc-key", c.ServerKeyFile, "--grpc-client-ca", c.CAFile)
	}
	r.Service = labtest.NewService(d, lab.ServiceConfig{
		GRPC: r.grpc, Admin: r.admin, Flags: append(ordinary, flags...), Env: []string{"RATELIMIT_REDIS=" + d.redisURL},
	})
}

// restartProxy starts an Envoy with filters for the current policies. Edit can change the cluster of the service.
func (d *deployment) restartProxy(i int, edit func(cluster object)) {
	p := d.proxies[i]
	var config struct {
		Admin  any `yaml:"admin"`
		Static struct {
			Listeners any      `yaml:"listeners"`
			Clusters  []object `yaml:"clusters"`
		} `yaml:"static_resources"`
		Rest object `yaml:",inline"`
	}
	kit.Check(d, yaml.Unmarshal([]byte(d.generate(i)), &config))
	cluster := config.Static.Clusters[slices.IndexFunc(config.Static.Clusters, func(c object) bool { return c["name"] == "ratelimit.generated" })]
	cluster["load_assignment"].(object)["endpoints"] = d.parse(`{endpoints: [{lb_endpoints: [
		{endpoint: {address: {socket_address: %s}}}, {endpoint: {address: {socket_address: %s}}}]}]}`,
		kit.SocketAddress(p.links[0].Addr()), kit.SocketAddress(p.links[1].Addr()))["endpoints"]
	if d.certificates != nil {
		d.presenting(d.certificates)(cluster)
	}
	if edit != nil {
		edit(cluster)
	}
	text, err := yaml.Marshal(config)
	kit.Check(d, err)
	d.runProxy(i, string(text))
}

// generate returns a configuration for an Envoy that calls the first replica.
func (d *deployment) generate(i int) string {
	p := d.proxies[i]
	return kit.Generate(d, kit.Binary(d), d.policyFile, p.links[0].Addr(), kit.Bootstrap(p.admin, p.edge, d.backend),
		"--timeout", cmp.Or(d.timeout, kit.EnvoyTimeout).String())
}

func (d *deployment) runProxy(i int, config string) {
	p := d.proxies[i]
	if p.Process != nil {
		kit.Check(d, p.Stop())
	}
	p.Process = kit.Envoy(d, p.admin, config)
}

// runWithoutFilters replaces the first Envoy by one that has only the cluster of the service.
func (d *deployment) runWithoutFilters() {
	p := d.proxies[0]
	d.runProxy(0, kit.Output(d, kit.Binary(d), "generate", "envoy", "--policies", d.policyFile, "--service", p.links[0].Addr(),
		"--only-clusters", "--into", kit.TempFile(d, "base.yaml", kit.Bootstrap(p.admin, p.edge, d.backend))))
}

// presenting makes a cluster trust the CA of the deployment, and present the client certificate of c.
func (d *deployment) presenting(c *lab.Certificates) func(cluster object) {
	return func(cluster object) {
		cluster["transport_socket"] = d.parse(`{name: tls, typed_config: {
			"@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext,
			common_tls_context: {alpn_protocols: [h2], validation_context: {trusted_ca: {filename: %q}},
			tls_certificates: [{certificate_chain: {filename: %q}, private_key: {filename: %q}}]}}}`,
			cmp.Or(d.certificates, c).CAFile, c.ClientCertFile, c.ClientKeyFile)
	}
}

// runHandWritten replaces the first Envoy by one that sends a descriptor with one key, and lets requests pass on errors.
func (d *deployment) runHandWritten(domain, key string) {
	p := d.proxies[0]
	config := strings.Replace(kit.Bootstrap(p.admin, p.edge, d.backend), "          - {name: router", fmt.Sprintf(`          - name: limit
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: %s
              timeout: 30s
              rate_limit_service: {transport_api_version: V3, grpc_service: {envoy_grpc: {cluster_name: service}}}
              rate_limits: [{actions: [{request_headers: {header_name: x-tenant, descriptor_key: %s}}]}]
          - {name: router`, domain, key), 1)
	d.runProxy(0, config+fmt.Sprintf(`  - name: service
    http2_protocol_options: {}
    load_assignment: {cluster_name: service, endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: %s}}}]}]}
`, kit.SocketAddress(p.links[0].Addr())))
}

func (d *deployment) parse(format string, args ...any) (parsed object) {
	kit.Check(d, yaml.Unmarshal([]byte(strings.ReplaceAll(fmt.Sprintf(format, args...), "\t", " ")), &parsed))
	return parsed
}

// editPolicies writes the ordinary policies with one change.
func (d *deployment) editPolicies(old, replacement string) {
	kit.Write(d, d.policyFile, strings.Replace(policies, old, replacement, 1))
}

// watch starts the console and Prometheus.
func (d *deployment) watch() {
	d.console, d.prometheus = kit.Address(d), kit.Address(d)
	metrics := kit.Address(d)
	d.consoleProcess = kit.Start(d, lab.Command{Path: kit.Binary(d), Args: []string{
		"console", d.replicas[0].admin, d.replicas[1].admin, "--listen", d.console, "--metrics", metrics,
	}})
	config := fmt.Sprintf(`global: {scrape_interval: 5s, evaluation_interval: 5s}
rule_files: [%q]
scrape_configs:
  - {job_name: ratelimit, static_configs: [{targets: [%q, %q]}]}
  - {job_name: console, static_configs: [{targets: [%q]}]}
  - {job_name: envoy, metrics_path: /stats/prometheus, params: {filter: ["ratelimit|downstream_rq_(total|.xx)|http.*(rq_total|rq_direct_response|rq_redirect|no_route|health_check)"]}, static_configs: [{targets: [%q, %q]}]}
`, filepath.Join(kit.Root(d), "deploy/prometheus/*.rules.yaml"), d.replicas[0].admin, d.replicas[1].admin, metrics,
		d.proxies[0].admin, d.proxies[1].admin)
	prometheus := kit.Start(d, lab.Command{Path: "prometheus", Args: []string{
		"--config.file", kit.TempFile(d, "prometheus.yaml", config), "--storage.tsdb.path", d.TempDir(), "--web.listen-address", d.prometheus,
	}})
	kit.AwaitReady(d, d.consoleProcess, lab.HTTPOK("http://"+d.console+"/healthz"))
	kit.AwaitReady(d, prometheus, lab.HTTPOK("http://"+d.prometheus+"/-/ready"))
}

// send returns the status of a request through an Envoy, or 0.
func (d *deployment) send(ctx context.Context, through int, headers ...string) int {
	reply, _ := kit.Client{URL: "http://" + d.proxies[through].edge}.Try(ctx, "/", headers...) // The status tells.
	return reply.Status
}

// harm sends requests, and returns "" if an orderly client is served and the limit holds.
func (d *deployment) harm() string {
	tenant, got := "x-tenant: "+rand.Text(), []int{}
	for range 3 {
		got = append(got, d.send(d.Context(), 0, tenant))
	}
	got = append(got, d.send(d.Context(), 0, "x-tenant: "+d.exhausted))
	if slices.Equal(got, []int{200, 200, 429, 429}) {
		return ""
	}
	return fmt.Sprint(got)
}

// diagnosis is what an operator sees.
type diagnosis struct {
	Headline          string
	Problems, Notices []summary.Problem
	Alerts            []alert
}

type alert struct {
	Labels struct{ Alertname, Kind, Severity string }
	State  string
}

var headline = regexp.MustCompile(`<h1>(.*?)</h1>`)

func (d *deployment) diagnosis() (seen diagnosis) {
	seen.Headline = headline.FindStringSubmatch(kit.Page(d, d.console, "/"))[1]
	kit.Check(d, json.Unmarshal([]byte(kit.Page(d, d.console, "/state")), &seen))
	var answer struct{ Data struct{ Alerts []alert } }
	kit.Check(d, json.Unmarshal([]byte(kit.Page(d, d.prometheus, "/api/v1/alerts")), &answer))
	seen.Alerts = answer.Data.Alerts
	return seen
}

func (seen diagnosis) isGreen() bool {
	return len(seen.Problems) == 0 && seen.Headline == "Limits are enforced"
}

func (seen diagnosis) has(kind string, severity summary.Severity) bool {
	return slices.ContainsFunc(slices.Concat(seen.Problems, seen.Notices), func(p summary.Problem) bool {
		return p.Kind == kind && p.Severity == severity
	})
}

// fires tells whether an alert with some property is firing.
func (seen diagnosis) fires(is func(alert) bool) bool {
	return slices.ContainsFunc(seen.Alerts, func(a alert) bool { return a.State == "firing" && is(a) })
}

func (seen diagnosis) pages() bool {
	return seen.fires(func(a alert) bool { return a.Labels.Severity == "page" })
}

func (seen diagnosis) String() string {
	text := fmt.Sprintf("%q, alerts %v", seen.Headline, seen.Alerts)
	for _, p := range slices.Concat(seen.Problems, seen.Notices) {
		text += fmt.Sprintf("\n  %s %s: %s %q", p.Severity, p.Kind, p.Title, p.Details)
	}
	return text
}
