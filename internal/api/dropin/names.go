package dropin

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// followed are the variables that this service follows or refuses, and those that ask for what is always so.
var followed = strings.Fields(`
	BACKEND_TYPE CACHE_KEY_PREFIX CONFIG_GRPC_XDS_CLIENT_ADDITIONAL_HEADERS CONFIG_GRPC_XDS_CLIENT_TLS_CERT
	CONFIG_GRPC_XDS_CLIENT_TLS_KEY CONFIG_GRPC_XDS_NODE_ID CONFIG_GRPC_XDS_NODE_METADATA
	CONFIG_GRPC_XDS_SERVER_TLS_CACERT CONFIG_GRPC_XDS_SERVER_TLS_SAN CONFIG_GRPC_XDS_SERVER_URL
	CONFIG_GRPC_XDS_SERVER_USE_TLS CONFIG_TYPE DEBUG_HOST DEBUG_PORT DISABLE_STATS FORCE_START_WITHOUT_INITIAL_CONFIG
	GRPC_CLIENT_TLS_CACERT GRPC_CLIENT_TLS_SAN GRPC_HOST GRPC_PORT GRPC_SERVER_TLS_CERT GRPC_SERVER_TLS_KEY
	GRPC_SERVER_USE_TLS GRPC_UDS HEALTHY_WITH_AT_LEAST_ONE_CONFIG_LOADED HOST LIMIT_LIMIT_HEADER
	LIMIT_REMAINING_HEADER LIMIT_REQUEST_HEADERS_ENABLED LIMIT_REQUEST_LIMIT_HEADER LIMIT_REQUEST_REMAINING_HEADER
	LIMIT_REQUEST_RESET_HEADER LIMIT_RESET_HEADER LIMIT_RESPONSE_HEADERS_ENABLED LOG_FORMAT LOG_LEVEL
	MERGE_DOMAIN_CONFIG NEAR_LIMIT_RATIO PORT PROMETHEUS_ADDR PROMETHEUS_PATH QUOTA_MODE REDIS_AUTH REDIS_AUTH_FILE
	REDIS_AWS_IAM_AUTH REDIS_SENTINEL_AUTH REDIS_SOCKET_TYPE REDIS_TLS REDIS_TLS_CACERT REDIS_TLS_CLIENT_CERT
	REDIS_TLS_CLIENT_KEY REDIS_TLS_SKIP_HOSTNAME_VERIFICATION REDIS_TYPE REDIS_URL RESPONSE_DYNAMIC_METADATA
	RUNTIME_APPDIRECTORY RUNTIME_IGNOREDOTFILES RUNTIME_ROOT RUNTIME_SUBDIRECTORY RUNTIME_WATCH_ROOT
	SANITIZE_DESCRIPTOR_METRIC_DOTS SHADOW_MODE STATSD_HOST STATSD_PORT STATSD_PROTOCOL STATS_FLUSH_INTERVAL
	STOP_CACHE_KEY_INCREMENT_WHEN_OVERLIMIT TRACING_ENABLED TRACING_EXPORTER_PROTOCOL TRACING_SAMPLING_RATE
	TRACING_SERVICE_INSTANCE_ID TRACING_SERVICE_NAME TRACING_SERVICE_NAMESPACE USE_CALENDAR_MONTH_RATE_LIMIT
	USE_CALENDAR_YEAR_RATE_LIMIT USE_PROMETHEUS USE_STATSD WEEK_RATE_LIMIT_RESET_DAY YEAR_RATE_LIMIT_START_MONTH`)

var (
	// peerPrefix begins variables that are for envoyproxy/ratelimit, also those of versions that are newer than this list.
	peerPrefix = regexp.MustCompile(
		`^(CONFIG_GRPC_XDS|GRPC_(CLIENT|MAX|SERVER)|LIMIT|MEMCACHE|PROMETHEUS|REDIS|RUNTIME|STATSD|TRACING|XDS_CLIENT|` +
			`GOSTATS|LOCAL_CACHE|QUOTA|SANITIZE|STATS|USE_CALENDAR|[A-Z]+_RATE_LIMIT)_`)
	// serviceLink ends variables that Kubernetes sets for every Service, such as one that is called redis.
	serviceLink = regexp.MustCompile(`_SERVICE_(HOST|PORT(_\w+)?)$|_PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?$`)
)

// instead says what happens in place of what variables ask for. Each entry has their names, or the beginning of them.
var instead = []struct {
	variables []string
	text      string
}{
	{
		[]string{"USE_DOG_STATSD", "DOG_STATSD_", "EXTRA_TAGS"},
		"metrics are for statsd (USE_STATSD) and Prometheus (USE_PROMETHEUS), without tags of your own",
	},
	{
		[]string{"PROMETHEUS_MAPPER_YAML", "PROMETHEUS_RESPONSE_TIME_AS_MILLISECONDS"},
		"metrics have the names and labels that envoyproxy/ratelimit gives them by default",
	},
	{[]string{"LIMIT_PER_UNIT_HEADERS_ENABLED"}, "clients see the tightest limit (LIMIT_RESPONSE_HEADERS_ENABLED)"},
	{[]string{"REDIS_PERSECOND"}, "limits per second are kept in the same Redis as the others"},
	{
		[]string{"REDIS_POOL_", "REDIS_PIPELINE_", "REDIS_CLUSTER_PIPELINE_", "REDIS_MAX_INFLIGHT"},
		"requests share a few connections to Redis (RATELIMIT_REDIS_CONNECTIONS)",
	},
	{
		[]string{"REDIS_TIMEOUT", "REDIS_IO_TIMEOUT", "REDIS_STARTUP_", "REDIS_HEALTH_CHECK_"},
		"the service starts, is ready and answers in time (RATELIMIT_BUDGET) whether or not Redis does",
	},
	{
		[]string{"REDIS_TCP_", "REDIS_CLOSE_CONNECTION_ON_READONLY_ERROR"},
		"a connection to Redis that does not answer, or reaches a replica, is always replaced",
	},
	{[]string{"REDIS_AWS_IAM_"}, "the login is that of REDIS_AUTH or REDIS_AUTH_FILE"},
	{[]string{"LOCAL_CACHE_SIZE_IN_BYTES", "EXPIRATION_JITTER_MAX_SECONDS"}, "this needs no setting"},
	{[]string{"MEMCACHE_"}, "limits are kept in Redis"},
	{[]string{"GRPC_MAX_CONNECTION_AGE"}, "Envoy's connections are renewed every five minutes"},
	{[]string{"GRPC_MAX_CONCURRENT_STREAMS"}, "the limit of concurrent requests is fixed, and fits Envoy"},
	{[]string{"GRPC_SERVER_TLS_CA_CERT"}, "Envoy needs no certificate, unless GRPC_CLIENT_TLS_CACERT is set"},
	{
		[]string{"XDS_CLIENT_", "CONFIG_GRPC_XDS_SERVER_CONNECT_RETRY_INTERVAL"},
		"the control plane is called again after half a second, and every ten seconds later on",
	},
}

// unknown is said of variables that only a newer envoyproxy/ratelimit can know.
const unknown = "nothing: this version does not know them"

// insteadOf says what happens in place of what a variable asks for. It is empty if that happens, and if the variable is
// not for envoyproxy/ratelimit.
func insteadOf(name string) string {
	for _, i := range instead {
		if slices.ContainsFunc(i.variables, func(v string) bool { return strings.HasPrefix(name, v) }) {
			return i.text
		}
	}
	if slices.Contains(followed, name) || !peerPrefix.MatchString(name) || serviceLink.MatchString(name) {
		return ""
	}
	return unknown
}

// unused lists the variables that ask for something which happens in another way.
func (e *environment) unused() (list []Unused) {
	for _, name := range slices.Sorted(maps.Keys(e.values)) {
		text := insteadOf(name)
		if on, err := strconv.ParseBool(e.values[name]); text == "" || err == nil && !on {
			continue
		}
		i := slices.IndexFunc(list, func(u Unused) bool { return u.Instead == text })
		if i < 0 {
			i, list = len(list), append(list, Unused{Instead: text})
		}
		list[i].Variables = append(list[i].Variables, name)
	}
	return list
}

// Replaced are the metrics and pages of envoyproxy/ratelimit that this service lacks, with what takes their place. A
// metric stands here by the end of its name, which is the same for statsd and Prometheus.
var Replaced = map[string]string{
	"total_requests":              "ratelimit_rpcs_total",
	"response_time":               "ratelimit_decision_seconds",
	"redis_error":                 "ratelimit_store_errors_total",
	"service_error":               "ratelimit_invalid_requests_total",
	"config_load_success":         "ratelimit_policy_loads_total",
	"config_load_error":           "ratelimit_policy_last_load_failed",
	"global_shadow_mode":          "ratelimit_shadow_denials_total",
	"domain_not_found":            "ratelimit_unmatched_total",
	"over_limit_with_local_cache": "ratelimit_bucket_cache_total",
	"localcache.*":                "ratelimit_bucket_cache_total",
	"cx_active":                   "ratelimit_store_connections_ready",
	"cx_total":                    "ratelimit_store_dials_total",
	"cx_local_close":              "ratelimit_store_dials_total",
	"/stats":                      "/metrics",
	"/debug/pprof/":               "the same path on the address of RATELIMIT_PPROF",
}
