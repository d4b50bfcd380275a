#!/bin/sh
# hosts.sh: keeps the last known addresses of the chart's other Redis pods in /etc/hosts, unless another copy of this script
# does that already. Sentinel looks them up constantly, and after one lost DNS answer it does not fail over for 30 s (TILT).
# A DNS server can die together with the master.
set -u

if ! command -v getent >/dev/null; then
	echo "hosts.sh: this image has no getent, so lost DNS answers can delay a failover. Use an image that has it." >&2
	exit 1
fi
# After a restart of the container, the ID in the file can be that of any process, even of this one.
other=$(cat /pod/hosts.pid 2>/dev/null)
if [ "${other:-$$}" != $$ ] && grep -qs 'hosts[.]sh' "/proc/$other/cmdline"; then exit; fi
echo $$ >/pod/hosts.pid

# remember NAME ADDRESS: a new pod can inherit the address of a deleted one. Sentinel takes two names with one address for
# one server, so the address is removed from the other peer, and no peer gets the address of this pod.
remember() {
	text=$(awk -v name="$1" -v address="$2" -v own="$ANNOUNCE_HOST" '
	# The line of a peer keeps its place and its length. Without an address, it is a comment.
	function peer(ip, host) { printf "%-45s %s # peer\n", ip, host }
	$1 == address && $2 == own { address = "#" }
	!/ # peer$/ { print; next }
	$2 == name { peer(address, name); is_listed = 1; next }
	{ peer($1 == address ? "#" : $1, $2) }
	END { if (!is_listed) peer(address, name) }' /etc/hosts) || return
	# A mounted file cannot be replaced. It never gets shorter, so it is overwritten, and no reader sees it empty.
	[ "$text" = "$(cat /etc/hosts)" ] || printf '%s\n' "$text" 1<>/etc/hosts
}

# This ends with the pod's files, or if another copy has started at the same time.
while read -r current </pod/hosts.pid && [ "$current" = $$ ]; do
	for ordinal in 0 1 2; do
		name=${POD%-*}-$ordinal.${ANNOUNCE_HOST#*.}
		# With the final dot, the answer comes from DNS and not from /etc/hosts.
		if [ "$name" != "$ANNOUNCE_HOST" ] && answer=$(getent hosts "$name."); then
			remember "$name" "${answer%% *}"
		fi
	done
	sleep 1
done
