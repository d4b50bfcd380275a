# decide.awk: decides what the Redis of one pod does next, from the answers of all pods. join.sh states the rule, runs this
# about once a second while that Redis is out of touch, and carries the decision out.
#
# Each line of the input is a host, a port, and the words of its answer:
#
#   r-0 6380 replica-announce-ip r-0 progress 1200 offset 88000 keys 9 master none linked no promoted no ran no
#   r-1 6379 NOAUTH Authentication required.
#   r-1 26379 name mymaster ip r-2 ... config-epoch 4 ...
#
# The variables are:
#
#   me            the host of this pod
#   is_overdue    1 if Redis has been on port 6379 without a link for longer than a failover takes
#   waited        the seconds for which the decision has been "delay"
#   lonely        the seconds for which it has been "probe"
#   longest_wait  seconds, or "forever"
#   is_restored   1 if Redis has loaded a backup, which must replace all other data
#
# The output is one line: an action, a host or "-", and the reason for the log. The actions are:
#
#   keep      change nothing
#   withdraw  move to port 6380
#   open      move to port 6379
#   follow    copy that host
#   lead      make that host the master
#   wait      copy nobody; "delay" and "probe" do the same, and count the time

BEGIN {
	# Two pods wait this long for the third, in case it has writes that they lack. A master writes only with a replica, so
	# one of any two pods has the last writes, unless it has forgotten them. See wait_for_third.
	ONE_MORE_TRY = 2 # An answer can be late.
	POD_START = 30 # A pod that starts with the others can be hidden for so long by a DNS cache.
	FOREVER = 1e15
	# A backup replaces a running master. If the Sentinels still had this pod's old address, they would undo that.
	RESTORE = POD_START + 10
	# Sentinel promotes only a Redis on port 6379. Two elections must not overlap, so it gets its failover-timeout first.
	FAILOVER = 30
	# The newest pod makes itself the master. If it has not after this time, it cannot reach the others, and they do it.
	TAKE_OVER = 10
	# Pods start a few seconds apart. After this time, a firewall is the likely reason if only their Sentinels answer.
	CLOSED_PORT = 10
	# A master goes on for min-replicas-max-lag seconds without a replica, so a failover can lose so much progress anyway.
	MAX_LAG = 3
}

# value returns the word after a name in the current line.
function value(name,    i) {
	for (i = 3; i < NF; i++) if ($i == name) return $(i + 1)
	return ""
}

/NOAUTH/ { rejects[$1, $2] = 1; rejecting = $1; next }
/LOADING/ { loading = $1; next }

# The Sentinel with the highest epoch has the latest news. One that leads a failover has the new epoch before the new host.
$2 == 26379 && value("config-epoch") != "" {
	if ($1 != me) hears_other_sentinel = 1
	news = value("config-epoch") - (value("flags") ~ /failover_in_progress/ ? 0.5 : 0)
	if (named == "" || news > latest_news) { named = value("ip"); latest_news = news }
	has_seen_it = length(value("runid")) == 40
	if (has_seen_it && value("flags") == "master" && value("role-reported") == "master") confirmed[value("ip")] = 1
}

$1 != me && $2 == 6380 && value("replica-announce-ip") != "" { is_port_6380_open = 1 }

# A stale address can lead to another pod than the one that was asked.
$2 != 26379 && value("replica-announce-ip") == $1 && value("ran") != "" {
	port[$1] = $2
	progress[$1] = value("progress") + 0
	offset[$1] = value("offset") + 0
	has_data[$1] = (value("keys") + 0 > 0 || offset[$1] > 1)
	master_of[$1] = value("master") # "none" for a master, and "unchosen" for a replica that copies no pod
	is_linked[$1] = (value("linked") == "yes") # with its master, or with a replica
	was_promoted[$1] = (value("promoted") == "yes") # If it is a master, it was made one since its start.
	has_run[$1] = (value("ran") == "yes") # It has been linked since its start, so it has more than a snapshot.
}

END {
	for (host in port) {
		answering++
		with_data += has_data[host]
		if (newest == "" || ranks_before(host, newest)) newest = host
		if (port[host] == 6379) open++
		if (port[host] == 6379 && is_linked[host]) others_serve = 1
		# Without any Sentinel, the newest master on port 6379 counts as named.
		if (is_open_master(host) && (found == "" || ranks_before(host, found))) found = host
	}
	if (named == "") named = found

	if (!(me in port)) print "keep - "
	else if (port[me] == 6379) print while_open()
	else print while_waiting()
}

function is_open_master(host) { return (host in port) && port[host] == 6379 && master_of[host] == "none" }

# is_newer compares by offset only as a last resort, because that also grows on a master that was cut off and replaced.
function is_newer(a, b) {
	if (progress[a] != progress[b]) return progress[a] > progress[b]
	if (has_data[a] != has_data[b]) return has_data[a]
	return offset[a] > offset[b]
}

# ranks_before orders all pods, in the same way in each of them.
function ranks_before(a, b) {
	if (is_newer(a, b) || is_newer(b, a)) return is_newer(a, b)
	if (has_run[a] != has_run[b]) return has_run[a]
	return a < b
}

function while_open() {
	if (is_linked[me] || !is_overdue) return "keep - "
	if (master_of[me] == "none") {
		# A master without a replica cannot write, so it does no harm until it has been replaced.
		if (named != me) return "withdraw - The Sentinels name another master, " named "."
		if (progress[newest] > progress[me]) return "withdraw - " newest " has newer data."
		return "keep - Redis is the master, but cannot write until another pod copies it."
	}
	if (master_of[me] == named && is_open_master(named) && !is_linked[named] && progress[named] <= progress[me] + MAX_LAG)
		return "keep - Redis has no link to the master " named ", which has written nothing since. Its own log lines say why."
	return "withdraw - Redis has lost its master."
}

function while_waiting() {
	if (is_restored) return restore()
	if (is_open_master(named)) {
		if (master_of[me] == named || is_linked[named]) return join()
		# This master has no replica, and gets one only if it is at least as new.
		if (!is_newer(me, named)) {
			if (trusts(named) || waited >= wait_for_third(named)) return join()
			return delay(wait_for_third(named))
		}
	}
	# Nothing can be compared with a wrong password, so Redis trusts its Sentinel, as it would without join.sh.
	if (((named, 6379) in rejects) && (named in confirmed)) return join()
	if (others_serve) return "wait - Redis waits until it reaches the master that the Sentinels name, " named "." hint()
	if (loading != "") return "wait - Redis waits until " loading " has loaded its data."
	if (answering > 1) return elect()
	if (named == me && master_of[me] == "none" && hears_other_sentinel && !is_port_6380_open) return probe()
	return "wait - Redis waits for a second pod, on port 6379 or 6380." hint()
}

function restore() {
	if (answering < 2) return "wait - Redis has loaded a backup, and waits for a second pod."
	if (waited < RESTORE) return "delay - Redis has loaded a backup, and waits " RESTORE " s until all pods can find it."
	return "lead " me " The backup replaces the data of all pods."
}

# trusts tells whether a master without a replica needs no wait for the third pod. One that has only returned by probe does.
# If a master has been replaced, the Sentinel of a pod with data knows that, but the Sentinel of an empty one does not.
function trusts(master) {
	return (has_run[master] || was_promoted[master]) && (has_data[me] || longest_wait != "forever")
}

function join() {
	if (master_of[me] == named && is_linked[me]) return "open - Redis has copied the master " named "." hint()
	return (master_of[me] == named ? "keep - " : "follow " named " ") "Redis copies the master " named \
		", which replaces the data on this volume. A backup is restored only from /state/restore.rdb." hint()
}

function elect(    seconds) {
	seconds = wait_for_third(newest)
	if (open && seconds < FAILOVER) seconds = FAILOVER
	if (waited < seconds) return delay(seconds)
	is_idle = port[newest] == 6380 && master_of[newest] ~ /^(none|unchosen)$/
	if (newest == me || (is_idle && waited >= seconds + TAKE_OVER))
		return "lead " newest " " newest " has the newest data, and becomes the master. Progress and offset:" copies()
	return "delay - Redis waits until " newest ", which has the newest data, becomes the master."
}

# wait_for_third returns the seconds after which the newer of two pods becomes the master. What only the third has is then lost.
function wait_for_third(newer) {
	if (answering == 3) return 0
	if (longest_wait == "forever") return FOREVER
	# A snapshot beside an empty volume can be of any age.
	if (with_data < 2 && !has_run[newer]) return longest_wait + 0
	# Either a crash has undone the minute since a snapshot, or the pod that has run on was cut off from the master.
	if (with_data < 2 || !has_run[newer]) return POD_START
	return ONE_MORE_TRY
}

function delay(seconds) {
	if (answering == 3) return "delay - Redis gives the Sentinels " seconds " s to promote a replica."
	return "delay - Redis waits " (seconds == FOREVER ? "without a limit" : "up to " seconds " s") \
		" for the third pod, which may have newer data." hint()
}

# probe lets the last master return to port 6379, where the others can compare their data with it. It cannot write alone.
function probe() {
	return (lonely < CLOSED_PORT ? "probe" : "open") " - Redis reaches another pod's Sentinel, but no other Redis." \
		" If a firewall is between the pods, open port 6380."
}

function hint() {
	return rejecting == "" ? "" : " " rejecting " rejects OPERATOR_PASSWORD, so the data cannot be compared. Correct the Secret."
}

function copies(    host, text) {
	for (host in port) text = text sprintf(" %s %.0f %.0f;", host, progress[host], offset[host])
	return text
}
