# shellcheck shell=sh
# Functions for node.sh and pod.sh that turn the snapshots of a data node on and off, in the configuration in /state.
# They leave an interval or an append-only file that the operator has chosen.

conf=/state/redis.conf
[ ! -e /state/cluster.conf ] || conf=/state/cluster.conf # It includes the other file.
interval='60 1'
# With this comment in the file, any other value of "save" is the operator's. CONFIG REWRITE keeps comments.
mark='# snapshots.sh has set up this file.'

# setting NAME: prints the configured value, or nothing for the default. Several "save" lines of one file add up.
setting() {
	awk -v name="$1" 'tolower($1) == name {
		adds_up = name == "save" && FILENAME == file && FNR > line && $2 != "\"\"" && value != "\"\""
		$1 = ""
		value = adds_up ? value $0 : substr($0, 2)
		file = FILENAME
		line = FNR
	}
	END { print tolower(value) }' /state/redis.conf "$conf"
}

is_marked() { grep -qxF "$mark" "$conf"; }
appends() { setting appendonly | grep -q yes; }
has_our_snapshots() { is_marked && ! appends && [ "$(setting save)" = "$interval" ]; }
awaits_snapshots() { ! is_marked && ! appends && [ "$(setting save)" = '""' ]; }

# store COMMAND...: replaces the configuration by the output of a command. If the volume is full, it fails and changes nothing.
store() (
	umask 077
	text=$("$@") && printf '%s\n' "$text" >"$conf.new" && sync "$conf.new" && mv "$conf.new" "$conf"
)
with_line() { awk 1 "$conf" && echo "$1"; }
without_save() { awk -v mark="$mark" '$0 != mark && tolower($1) != "save"' "$conf"; }
with_snapshots() { without_save && printf '%s\n' "$mark" "save $interval"; }
without_snapshots() { without_save && echo 'save ""'; }

# obstacle: prints why this container must take no snapshots, or nothing. A flood of new keys can fragment the heap to
# nearly twice maxmemory, and during a snapshot, Redis copies each page that it changes.
obstacle() {
	case ${REDIS_SNAPSHOTS:-true} in
	true) ;;
	false) echo "REDIS_SNAPSHOTS is false." && return ;;
	*) echo "snapshots.sh: ignoring REDIS_SNAPSHOTS=$REDIS_SNAPSHOTS. Write true or false." >&2 ;;
	esac
	cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null | awk -v text="$(setting maxmemory)" '
	BEGIN {
		gsub(/"/, "", text)
		step = text ~ /b$/ ? 1024 : 1000
		maxmemory = text * (text ~ /k/ ? step : text ~ /m/ ? step * step : text ~ /g/ ? step * step * step : 1)
		mi = 1024 * 1024
	}
	$1 == "max" || $1 > 1e18 { exit } # no limit, in cgroup v2 and v1
	maxmemory == 0 { print "the container has a memory limit, but Redis has no maxmemory. Set one."; exit }
	$1 < 4 * maxmemory {
		printf "one could exceed the memory limit of %dMi. Raise that to %dMi, four times maxmemory.\n", $1 / mi, (4 * maxmemory + mi - 1) / mi
	}'
}

# set_up_snapshots: runs before each start. It prints the value of "save" that it has chosen, and fails if it cannot store it.
set_up_snapshots() {
	rm -f /state/temp-*.rdb # Redis never removes a snapshot that a crash has cut short.
	[ "$(setting stop-writes-on-bgsave-error)" ] || store with_line 'stop-writes-on-bgsave-error no'
	if ! has_our_snapshots && ! awaits_snapshots; then
		# With the mark, the operator's interval would be taken for ours if it is the same.
		is_marked || [ "$(setting save)" = "$interval" ] || store with_line "$mark"
		return 0
	fi
	reason=$(obstacle)
	if [ "$reason" ]; then
		echo "snapshots.sh: Redis takes no snapshots, so a crash can reset quotas: $reason" >&2
		awaits_snapshots || store without_snapshots
	else
		echo "$interval"
		has_our_snapshots || store with_snapshots
	fi
}
