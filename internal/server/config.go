package server

import (
	"fmt"
	"net"
	"time"

	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/api/dropin"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// Config says what a Server does. Errors and log lines name each setting by its flag of `ratelimit serve`.
type Config struct {
	// Policies is a policy file or a directory of them. With xDS it is only the name that is shown. Required.
	Policies string
	// MorePolicies are further files or directories. Drop-in mode has none.
	MorePolicies []string
	// PolicyCache is a directory for a copy of the last valid policy files. Drop-in mode ignores it. Default: none.
	PolicyCache string
	// BeforeReload is called when a reload begins, so that a test can hold it up. It can be nil.
	BeforeReload func()
	// Shadow decides, charges and logs, but denies no request. Default false.
	Shadow bool
	// DenyOverLimit answers OVER_LIMIT when a request is denied because Redis did not decide. Default: a gRPC error.
	DenyOverLimit bool
	// Compare is the host:port of a rate limit service to mirror each request to. Default: none.
	Compare string
	// DropIn makes the server a drop-in replacement for envoyproxy/ratelimit. The caller translates its Env and Tracing
	// into the other fields. Default: off.
	DropIn *dropin.Settings

	// Store says where the buckets are kept. Default: in this process.
	Store StoreConfig
	// MaxInFlight is how many requests may wait for the store. Default 16384.
	MaxInFlight int
	// CallBytes bounds the memory of the gRPC calls in flight. Default 512 MiB.
	CallBytes int64

	// GRPC and Admin are the addresses for Envoy and for operators, host:port or unix:PATH. As with net.Listen, the
	// default is a free port on all interfaces.
	GRPC, Admin string
	// GRPCMayMove and AdminMayMove say that the user has left that address empty. If it is taken, the server then listens
	// on FreeLoopbackPort, and logs a warning. Default: it does not start.
	GRPCMayMove, AdminMayMove bool
	// HTTP is the address of the HTTP API, host:port or unix:PATH. It has the TLS settings of GRPC. Default: off.
	HTTP string
	// HTTPTokenFile has the bearer tokens that the HTTP API accepts. Default: it needs none.
	HTTPTokenFile string
	// Pprof is the address for Go profiles, host:port or unix:PATH. Default: none are served.
	Pprof string
	// Listen opens all these ports. It is set by tests only. Default: net.Listen.
	Listen func(network, address string) (net.Listener, error)
	// AdminNames are public host names of the admin port. Default: only IP addresses and private names are answered.
	AdminNames []string
	// GRPCCert and GRPCKey are PEM files that turn TLS on for Envoy, and GRPCClientCA turns mTLS on. Default: plain text.
	GRPCCert, GRPCKey, GRPCClientCA string

	// DrainDelay is how long a stopping server keeps answering while its health checks fail. Default 0.
	// While Redis is down, or in a pod, the drain can take 3 s longer: see awaitProxies.
	DrainDelay time.Duration
	// ShutdownTimeout is how long requests may take to finish after that. Default 10 s.
	ShutdownTimeout time.Duration
	// IsInPod is true in Kubernetes, where connections to a stopped server time out and are not refused.
	IsInPod bool

	// Log receives the log. Default: nothing is logged.
	Log zerolog.Logger
	// LogWriter is the writer behind Log, for the metric of dropped lines. Default: no such metric.
	LogWriter *telemetry.LogWriter
	// Warnings are logged when the server starts to listen. Default: none.
	Warnings []Warning
	// Top tracks the top consumers and the most denied buckets of each policy. Default false.
	Top bool
	// Traces says how traces are sent. Default: not at all.
	Traces TracesConfig
	// Build is the version that the log, the metrics, the traces and the status page show. Default: empty.
	Build telemetry.Build
}

// Warning is a setting that works, but perhaps not as intended.
type Warning struct{ Flag, Text string }

// StoreConfig says where the buckets are kept, and how Redis is used.
type StoreConfig struct {
	// Redis is the deployment to use. Default: none, the buckets are kept in this process.
	Redis Deployment
	// Connections is the number of connections to each Redis server. Default 2.
	Connections int
	// Budget is the longest time that a request waits for Redis. Default 20 ms.
	Budget time.Duration
	// BucketBytes bounds the buckets in this process: those of the embedded store or, with Redis, those of the fallback
	// limiter. Default: 1,000,000 and 200,000 buckets of any size.
	BucketBytes int64
	// NoCache sends every request to Redis. Default: hot keys are decided from the bucket cache.
	NoCache bool
	// Inspect checks regularly whether Redis keeps what it gets. Commands that only visit a Redis leave it off.
	Inspect bool
	// DryRun is for OpenStore: calls are decided, but nothing is written to Redis.
	DryRun bool
	// Breaker configures the circuit breaker, with the defaults of its type. The store sets Budget and OnTransition.
	Breaker failure.BreakerConfig
}

// Deployment says where Redis is and how to log in.
type Deployment struct {
	// URL is the zero value if there is no Redis.
	URL redisconn.URL
	// Data and Sentinels are the logins to Redis and to its Sentinels. Default: no login and no TLS.
	Data, Sentinels redisconn.Access
	// NAT maps announced addresses to those that are dialed, both host:port. Default: none.
	NAT map[string]string
	// KeyPrefix is put before every key. Default: none.
	KeyPrefix string
}

// Keyspace names the keys that d uses in its Redis. Processes with different ones do not see each other's counts.
func (d *Deployment) Keyspace() string {
	return fmt.Sprintf("database %d, key prefix %q", d.URL.DB, d.KeyPrefix)
}
