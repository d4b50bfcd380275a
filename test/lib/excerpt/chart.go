package excerpt

const upgrades = "docs/operate/upgrades.md"

// The commands that change an installed chart.
var (
	IncidentPreview = block(kubernetes, "sh", "name=$incident").
			then(block(kubernetes, "sh", "ratelimit explain", "overrides/"))
	IncidentAdd      = block(kubernetes, "sh", `--set-file "incidentFiles.${name:?}`, "--namespace ratelimit")
	IncidentRemove   = block(kubernetes, "sh", `--set "incidentFiles.${name:?}`, "--namespace ratelimit")
	EditWithoutRedis = block(kubernetes, "sh", "kubectl annotate", "policies.yaml")

	NewVolume     = block(kubernetes, "sh", `"pvc/state-${pod:?}"`, "--namespace ratelimit")
	DeleteDump    = block(redisDown, "sh", "rm /state/dump.rdb", "--namespace ratelimit")
	RedisFunction = block(kubernetes, "sh", "redis() {", "--namespace ratelimit")
	RedisBackup   = block(kubernetes, "sh", ">backup.new", "--namespace ratelimit")
	RedisRestore  = block(kubernetes, "sh", "/state/restore.rdb", "--namespace ratelimit")

	ChartPreflight = block(kubernetes, "sh", "ratelimit preflight", "--namespace ratelimit")

	HelmGoBack      = block(upgrades, "sh", "helm get values", "--namespace ratelimit")
	NewRedisVersion = block(upgrades, "sh", "replica-priority", "redis:8.12-alpine", "--namespace ratelimit")
)
