package excerpt

const (
	sentinel  = "docs/operate/sentinel.md"
	vm        = "docs/install/vm.md"
	drills    = "docs/operate/drills.md"
	change    = "docs/operate/change-a-policy.md"
	redisDown = "docs/redis-down.md"
)

// The excerpts that `make test-manual` pastes on its machines.
var (
	SentinelVariables = block(sentinel, "sh", "export REDIS_DIR", "...")
	SentinelFiles     = block(sentinel, "sh", "render.sh").then(block(sentinel, "sh", "~prod:rl:"))
	SentinelReplica   = block(sentinel, "sh", "replicaof")
	SentinelStart     = block(sentinel, "sh", "systemctl enable")
	SentinelPasswords = block(sentinel, "sh", ">operator.pw")
	SentinelPreflight = block(sentinel, "sh", "ratelimit preflight")
	PlannedFailover   = block(sentinel, "sh", "CLIENT PAUSE")
	Preflight         = block("docs/preflight.md", "sh", "ratelimit preflight", "s1,s2,s3")

	VMEnvironment  = block(vm, "ini", "RATELIMIT_GRPC=10.0.0.1")
	VMInstall      = block(vm, "sh", "useradd").then(block(vm, "sh", "redis.pw"))
	VMLogin        = block(vm, "ini", "sentinel://")
	VMCertificates = block(vm, "sh", "tls.key")
	VMMTLS         = block(vm, "ini", "tls.key")
	VMStart        = block(vm, "sh", "systemctl enable")
	VMHosts        = block(vm, "text", "10.0.0.1 ratelimit")
	VMResolver     = block(vm, "yaml", "getaddrinfo")
	VMConsole      = block(vm, "sh", "ratelimit console")
	VMVariables    = block(vm, "sh", "set -a")
	VMDeploy       = block(vm, "sh", "rsync")
	VMRemove       = block(vm, "sh", "sudo rm", "${name:?}")
	EnvoyInstall   = block(envoy, "sh", "ratelimit generate envoy", "\nenvoy -c")
	Certificates   = block(mtls, "sh", "-keyout ca.key").then(block(mtls, "sh", "-CAkey"))

	DrillPolicy   = block(drills, "yaml", "endpoint_id: drill")
	DrillAttached = block(drills, "sh", "ratelimit preflight ", "ratelimit drill ")

	EditCopy      = block(change, "sh", "mkdir edited")
	EditPreview   = block(change, "sh", "--against")
	EditGenerate  = block(change, "sh", "generate envoy")
	EditDeploy    = block(change, "sh", "cp -r edited/.")
	ConfirmReload = block(change, "sh", "changed_at", "last_error")

	StuckFailoverBegin = block(redisDown, "text", "down-after-milliseconds 3600000")
	StuckFailoverEnd   = block(redisDown, "text", "down-after-milliseconds 3000\n")

	AskSurvivor     = block(redisDown, "text", "INFO replication")
	PromoteSurvivor = whole(redisDown, "text", "SENTINEL FAILOVER mymaster\n")

	NewAddressSentinels = block(redisDown, "text", "SENTINEL MONITOR", "10.0.0.7", "PASSWORD")
	NewAddressReplicas  = block(redisDown, "text", "REPLICAOF 10.0.0.7")
)
