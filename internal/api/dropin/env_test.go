package dropin

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// envoyGateway is the environment that Envoy Gateway 1.9 gives to its rate limit service.
const envoyGateway = `RUNTIME_ROOT=/data RUNTIME_SUBDIRECTORY=ratelimit RUNTIME_IGNOREDOTFILES=true RUNTIME_WATCH_ROOT=false
	LOG_LEVEL=info USE_STATSD=false CONFIG_TYPE=GRPC_XDS_SOTW CONFIG_GRPC_XDS_SERVER_URL=envoy-gateway:18001
	CONFIG_GRPC_XDS_NODE_ID=envoy-ratelimit GRPC_SERVER_USE_TLS=true GRPC_SERVER_TLS_CERT=/certs/tls.crt
	GRPC_SERVER_TLS_KEY=/certs/tls.key GRPC_SERVER_TLS_CA_CERT=/certs/ca.crt CONFIG_GRPC_XDS_SERVER_USE_TLS=true
	CONFIG_GRPC_XDS_CLIENT_TLS_CERT=/certs/tls.crt CONFIG_GRPC_XDS_CLIENT_TLS_KEY=/certs/tls.key
	CONFIG_GRPC_XDS_SERVER_TLS_CACERT=/certs/ca.crt FORCE_START_WITHOUT_INITIAL_CONFIG=true REDIS_SOCKET_TYPE=tcp
	REDIS_URL=redis.redis-system.svc.cluster.local:6379
	USE_PROMETHEUS=true PROMETHEUS_ADDR=:19001 PROMETHEUS_MAPPER_YAML=/etc/statsd-exporter/conf.yaml`

func TestReadEnvironment_OfEnvoyGateway(t *testing.T) {
	got, err := ReadEnvironment(strings.Fields(envoyGateway))
	if err != nil {
		t.Fatal(err)
	}
	want := &Settings{
		Env: map[string]string{
			"RATELIMIT_GRPC": "0.0.0.0:8081", "RATELIMIT_ADMIN": "0.0.0.0:6070", "RATELIMIT_DENY": "over_limit",
			"RATELIMIT_SHADOW": "false", "RATELIMIT_LOG_LEVEL": "info", "RATELIMIT_POLICIES": "xds://envoy-gateway:18001",
			"RATELIMIT_REDIS":     "redis://redis.redis-system.svc.cluster.local:6379",
			"RATELIMIT_GRPC_CERT": "/certs/tls.crt", "RATELIMIT_GRPC_KEY": "/certs/tls.key", "RATELIMIT_TLS": "true",
		},
		Ports:       []Port{{"PORT", "0.0.0.0:8080"}, {"PROMETHEUS_ADDR", ":19001"}},
		MetricsPath: "/metrics", NearLimitRatio: 0.8,
		Files: Files{Options: Options{Calendars: map[int64]limit.Calendar{7 * 86400 * limit.Micro: {Shift: 3}}}},
		ControlPlane: &ControlPlane{
			Address: "envoy-gateway:18001", Node: "envoy-ratelimit", Metadata: map[string]string{}, Headers: map[string]string{},
			Access: redisconn.Access{
				TLS: true, CAFile: "/certs/ca.crt", CertFile: "/certs/tls.crt", KeyFile: "/certs/tls.key",
			},
		},
		Unused: []Unused{
			{[]string{"GRPC_SERVER_TLS_CA_CERT"}, "Envoy needs no certificate, unless GRPC_CLIENT_TLS_CACERT is set"},
			{[]string{"PROMETHEUS_MAPPER_YAML"}, "metrics have the names and labels that envoyproxy/ratelimit gives them by default"},
		},
	}
	if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(Settings{}, "Variables")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	const flags = "--policies, --grpc-cert, --redis-ca, --names, --redis-password-file or RATELIMIT_REDIS_PASSWORD"
	const variables = "CONFIG_GRPC_XDS_SERVER_URL, GRPC_SERVER_TLS_CERT, REDIS_TLS_CACERT (with REDIS_TLS), --names, REDIS_AUTH"
	if text := got.Variables.Translate(flags); text != variables {
		t.Errorf("%s are translated as %s", flags, text)
	}
}

func TestReadEnvironment_OfTheManifestForEnvoyAIGateway(t *testing.T) {
	text, err := os.ReadFile("../../../deploy/envoy-ai-gateway/ratelimit.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var manifest struct {
		Spec struct {
			Template struct {
				Spec struct {
					Containers []struct {
						Env []struct{ Name, Value string }
					}
				}
			}
		}
	}
	if err := yaml.Unmarshal(text, &manifest); err != nil {
		t.Fatal(err)
	}
	var environ []string
	for _, v := range manifest.Spec.Template.Spec.Containers[0].Env {
		environ = append(environ, v.Name+"="+v.Value)
	}
	got, err := ReadEnvironment(environ)
	if err != nil || !IsMeant(environ) || got.ControlPlane.Node != "envoy-ai-gateway-ratelimit" || len(got.Unused) > 0 {
		t.Errorf("the manifest says %+v, %v", got, err)
	}
}

func TestReadEnvironment_Translates(t *testing.T) {
	for environ, want := range map[string]string{
		"RUNTIME_ROOT=/data RUNTIME_SUBDIRECTORY=ratelimit": "POLICIES=/data/ratelimit/config",
		"CONFIG_TYPE=GRPC_XDS_SOTW":                         "POLICIES=xds://localhost:18000",
		"GRPC_HOST=::1 GRPC_PORT=18081":                     "GRPC=[::1]:18081",
		"GRPC_UDS=/run/rls.sock":                            "GRPC=unix:/run/rls.sock",
		"GRPC_SERVER_USE_TLS=1 GRPC_SERVER_TLS_CERT=c GRPC_SERVER_TLS_KEY=k GRPC_CLIENT_TLS_CACERT=a": "GRPC_CLIENT_CA=a",
		"GRPC_CLIENT_TLS_CACERT=a":                                                  "GRPC_CLIENT_CA=",
		"SHADOW_MODE=true":                                                          "SHADOW=true",
		"RATELIMIT_DENY=grpc_error":                                                 "DENY=grpc_error",
		"LOG_LEVEL=WARNING":                                                         "LOG_LEVEL=warn",
		"LOG_FORMAT=text":                                                           "LOG_FORMAT=console",
		"RATELIMIT_REDIS=cluster://a:1":                                             "REDIS=",
		"CACHE_KEY_PREFIX=shop":                                                     "REDIS_KEY_PREFIX=shop",
		"REDIS_URL=/run/redis.sock":                                                 "REDIS=unix:///run/redis.sock",
		"REDIS_URL=rediss://me:pw@h:1/2":                                            "REDIS=rediss://h:1/2",
		"REDIS_URL=redis://me:p%40w@h":                                              "REDIS_PASSWORD=p@w",
		"REDIS_URL=h:1 REDIS_AUTH=me:p:w":                                           "REDIS_PASSWORD=p:w",
		"REDIS_URL=redis://:pw@h:1 REDIS_AUTH_FILE=/f":                              "REDIS_PASSWORD_FILE=/f",
		"REDIS_URL=redis://me:pw@h:1 REDIS_AUTH_FILE=/f":                            "REDIS_PASSWORD=",
		"REDIS_URL=h:1 REDIS_AUTH=pw":                                               "REDIS_PASSWORD=pw",
		"REDIS_TYPE=CLUSTER REDIS_URL=a:1,b:2":                                      "REDIS=cluster://a:1,b:2",
		"REDIS_TYPE=CLUSTER REDIS_URL=redis://a:1,redis://b:2":                      "REDIS=cluster://a:1,b:2",
		"REDIS_TYPE=sentinel REDIS_URL=mymaster,a:1,b:2":                            "REDIS=sentinel://a:1,b:2/mymaster",
		"REDIS_TYPE=sentinel REDIS_URL=m,a:1 REDIS_SENTINEL_AUTH=u:p":               "SENTINEL_USERNAME=u",
		"REDIS_TYPE=sentinel REDIS_URL=m,redis://:pw@a:1,redis://:pw@b:2":           "REDIS=sentinel://a:1,b:2/m",
		"REDIS_TYPE=sentinel REDIS_URL=m,redis://:p%2Cw@a:1":                        "SENTINEL_PASSWORD=p,w",
		"REDIS_TYPE=sentinel REDIS_URL=m,redis://:pw@a:1 REDIS_AUTH=":               "REDIS_PASSWORD=",
		"REDIS_TYPE=sentinel REDIS_URL=m,redis://:pw@a:1 REDIS_SENTINEL_AUTH=other": "SENTINEL_PASSWORD=other",
		"REDIS_TYPE=sentinel REDIS_URL=m,a:1 REDIS_TLS=true":                        "SENTINEL_TLS=true",
		"REDIS_URL=h:1 REDIS_TLS=true REDIS_TLS_CACERT=a":                           "REDIS_CA=a",
		"REDIS_URL=h:1 REDIS_TLS=false REDIS_TLS_CACERT=a":                          "REDIS_CA=",
		"REDIS_TLS=true REDIS_TLS_SKIP_HOSTNAME_VERIFICATION=1":                     "REDIS_ANY_NAME=true",
	} {
		got, err := ReadEnvironment(strings.Fields(environ))
		if err != nil {
			t.Errorf("%s: %v", environ, err)
			continue
		}
		name, value, _ := strings.Cut(want, "=")
		if got.Env["RATELIMIT_"+name] != value {
			t.Errorf("%s: RATELIMIT_%s is %q, want %q", environ, name, got.Env["RATELIMIT_"+name], value)
		}
	}
}

func TestReadEnvironment_TranslatesTracing(t *testing.T) {
	for environ, want := range map[string]*Tracing{
		"TRACING_ENABLED=false TRACING_SERVICE_NAME=a OTEL_EXPORTER_OTLP_ENDPOINT=http://c": nil,
		"TRACING_ENABLED=true": {
			Protocol: "http/protobuf", SamplingRate: 1, Resource: map[string]string{"service.name": "RateLimit"},
		},
		"TRACING_ENABLED=true TRACING_SERVICE_NAME=envoy-ratelimit TRACING_SERVICE_NAMESPACE=a,b TRACING_SERVICE_INSTANCE_ID=pod-1 " +
			"TRACING_SAMPLING_RATE=0.05 TRACING_EXPORTER_PROTOCOL=grpc OTEL_RESOURCE_ATTRIBUTES=zone=1": {
			Protocol: "grpc", SamplingRate: 0.05,
			Resource: map[string]string{"service.name": "envoy-ratelimit", "service.namespace": "a,b", "service.instance.id": "pod-1"},
		},
	} {
		got, err := ReadEnvironment(strings.Fields(environ))
		if err != nil {
			t.Errorf("%s: %v", environ, err)
			continue
		}
		if diff := cmp.Diff(want, got.Tracing); diff != "" || len(got.Unused) > 0 {
			t.Errorf("%s: unused %v, (-want +got):\n%s", environ, got.Unused, diff)
		}
	}
}

func TestReadEnvironment_NamesWhatItCannotFollow(t *testing.T) {
	for environ, want := range map[string]string{
		"BACKEND_TYPE=memcache MEMCACHE_HOST_PORT=h:1": "BACKEND_TYPE", "CONFIG_TYPE=ETCD": "CONFIG_TYPE", "GRPC_PORT=x": "GRPC_PORT",
		"GRPC_SERVER_USE_TLS=true": "GRPC_SERVER_TLS_CERT", "GRPC_CLIENT_TLS_SAN=envoy": "GRPC_CLIENT_TLS_SAN",
		"LOG_LEVEL=loud": "LOG_LEVEL", "NEAR_LIMIT_RATIO=80": "NEAR_LIMIT_RATIO", "REDIS_TYPE=ring": "REDIS_TYPE",
		"REDIS_URL=a:1,b:2": "REDIS_URL", "REDIS_TLS=maybe": "REDIS_TLS",
		"STATSD_PROTOCOL=unix": "STATSD_PROTOCOL", "STATSD_PORT=tcp://10.0.0.1:8125": "STATSD_PORT", "STATS_FLUSH_INTERVAL=10": "STATS_FLUSH_INTERVAL",
		"TRACING_ENABLED=true TRACING_SAMPLING_RATE=5":       "TRACING_SAMPLING_RATE",
		"TRACING_ENABLED=true TRACING_EXPORTER_PROTOCOL=udp": "TRACING_EXPORTER_PROTOCOL",
		"SHADOW_MODE=": "", "USE_CALENDAR_YEAR_RATE_LIMIT=true YEAR_RATE_LIMIT_START_MONTH=13": "january",
		"WEEK_RATE_LIMIT_RESET_DAY=Sun": "sunday", "WEEK_RATE_LIMIT_RESET_DAY=monday": "",
		"REDIS_URL=h:1 REDIS_AUTH=a REDIS_AUTH_FILE=b":    "REDIS_AUTH_FILE",
		"REDIS_AWS_IAM_AUTH=true REDIS_AWS_IAM_USER_ID=a": "REDIS_AWS_IAM_AUTH", "REDIS_AWS_IAM_AUTH=false": "",
		"CONFIG_TYPE=GRPC_XDS_SOTW CONFIG_GRPC_XDS_NODE_METADATA=a": "CONFIG_GRPC_XDS_NODE_METADATA",
	} {
		_, err := ReadEnvironment(strings.Fields(environ))
		if (err != nil) != (want != "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: the error is %v, want one with %q", environ, err, want)
		}
	}
}

func TestReadEnvironment_KnowsEveryVariableOfThePeer(t *testing.T) {
	list, err := os.ReadFile("testdata/variables.txt")
	if err != nil {
		t.Fatal(err)
	}
	for name := range strings.Lines(string(list)) {
		name = strings.TrimSpace(name)
		if strings.HasPrefix(name, "#") || slices.Contains(followed, name) {
			continue
		}
		if text := insteadOf(name); text == "" || text == unknown {
			t.Errorf("%s is new: follow it, refuse it, or say what happens instead", name)
		}
	}
}

func TestReadEnvironment_NamesVariablesThatItDoesNotKnow(t *testing.T) {
	got, err := ReadEnvironment([]string{
		"REDIS_COLOUR=red", "LIMIT_MOOD=good", "REDIS_SERVICE_HOST=10.0.0.1", "REDIS_SERVICE_PORT_REDIS=6379", "REDIS_MAIN_PORT=tcp://10.0.0.1:6379",
		"REDIS_PORT_6379_TCP_ADDR=10.0.0.1", "GRPC_GO_LOG_SEVERITY_LEVEL=info", "RATELIMIT_BUDGET=1s", "PATH=/bin",
	})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]Unused{{[]string{"LIMIT_MOOD", "REDIS_COLOUR"}, unknown}}, got.Unused); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestReadEnvironment_OfTheExample(t *testing.T) {
	got, err := ReadEnvironment([]string{"REDIS_URL=redis:6379", "STATSD_HOST=statsd", "STATSD_PORT=9125", "LIMIT_RESPONSE_HEADERS_ENABLED=true"})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(&Statsd{"tcp", "statsd:9125", 10 * time.Second}, got.Statsd); diff != "" {
		t.Errorf("statsd (-want +got):\n%s", diff)
	}
	if want := [...]string{"RateLimit-Limit", "RateLimit-Remaining", "RateLimit-Reset"}; got.LimitHeaders != want {
		t.Errorf("the headers are %v, want %v", got.LimitHeaders, want)
	}
}

func TestReadEnvironment_ChangesAllRules(t *testing.T) {
	s, err := ReadEnvironment([]string{"QUOTA_MODE=true", "STOP_CACHE_KEY_INCREMENT_WHEN_OVERLIMIT=true"})
	if err != nil {
		t.Fatal(err)
	}
	if !s.Files.Beside {
		t.Error("config.yaml is not read, which it is without RUNTIME_WATCH_ROOT=false")
	}
	file := policy.File{Name: "a", Content: []byte("{domain: d, descriptors: [{key: k, rate_limit: {unit: day}}]}")}
	p := s.Files.Compile([]policy.File{file}).Domains["d"].Policies()[0]
	if !p.Quota || p.Charging != limit.WhereDenied {
		t.Errorf("quota mode is %v, charged is %v, want true and where_denied", p.Quota, p.Charging)
	}
}

func TestEnvironment_AcceptsABOMAndAnIPVersionForStatsd(t *testing.T) {
	s, err := ReadEnvironment([]string{
		"REDIS_SOCKET_TYPE=tcp", "REDIS_URL=127.0.0.1:6379", "USE_STATSD=true", "STATSD_PROTOCOL=\ufeffudp4",
	})
	if err != nil || s.Statsd.Protocol != "udp4" {
		t.Errorf("got %+v, %v", s.Statsd, err)
	}
}
