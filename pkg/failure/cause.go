package failure

// Cause is what exactly went wrong. It is a label of metrics, so there is a fixed number of them.
type Cause uint8

// The causes, grouped by the row of the decision table that they belong to.
const (
	// CauseNone: the store answered, or nothing was asked of it.
	CauseNone Cause = iota
	// CauseUnmatched: no policy governs any descriptor of the request, so that no store was asked.
	CauseUnmatched
	// CauseCostAboveMax: the request costs more than its policy's max_cost, or than the bucket can ever hold.
	CauseCostAboveMax
	// CauseInvalid: the request cannot be decided, whatever the store says, and so is denied.
	CauseInvalid
	// CauseBlocked: the policy denies every request, because a limit of it is 0.
	CauseBlocked
	// CauseExempt: the policy admits every request.
	CauseExempt

	// Timeout: the budget could not be met.

	// CauseDeadline: sent, but no answer within the budget.
	CauseDeadline
	// CauseQueueFull: the queue before the store was full.
	CauseQueueFull
	// CauseDropped: queued so long that sending it could not have met the deadline.
	CauseDropped
	// CauseOverload: shed at the in-flight cap, or out of time while the store answered each round trip in time.
	CauseOverload
	// CauseIOTimeout: the socket's own deadline passed.
	CauseIOTimeout

	// Connection error: the store cannot be asked, or answers with an error.

	// CauseNotConnected: no connection yet, and none has failed yet.
	CauseNotConnected
	// CauseDial: a connection could not be opened.
	CauseDial
	// CauseReset: the peer closed or reset the connection.
	CauseReset
	// CauseClosed: our own end was closed, as when the service stops.
	CauseClosed
	// CauseReadOnly: the server is a replica, or was demoted to one.
	CauseReadOnly
	// CauseLoading: the server loads its data set.
	CauseLoading
	// CauseMasterDown: a replica lost its master.
	CauseMasterDown
	// CauseClusterDown: the cluster does not serve the slot.
	CauseClusterDown
	// CauseMoved: the slot lives on another node.
	CauseMoved
	// CauseTryAgain: a multi-key call meets a slot in migration.
	CauseTryAgain
	// CauseNoReplicas: min-replicas-to-write is not met.
	CauseNoReplicas
	// CauseOOM: maxmemory is reached and nothing may be evicted.
	CauseOOM
	// CauseBusy: the server runs a script that does not end.
	CauseBusy
	// CauseMisconf: writes are stopped after a failed snapshot.
	CauseMisconf
	// CauseAuth: the credentials were refused or are missing.
	CauseAuth
	// CauseNoPerm: the ACL forbids a command or a key.
	CauseNoPerm
	// CauseMaxClients: the server has no room for another connection.
	CauseMaxClients
	// CauseProtocol: a reply that does not parse or has another shape than the script's.
	CauseProtocol
	// CauseScript: the script failed inside the server.
	CauseScript
	// CauseOther: an error reply that is none of the above.
	CauseOther

	// CauseNoScript: still missing after one re-load.
	CauseNoScript

	// Breaker open.

	// CauseBreakerOpen: the quarantine runs.
	CauseBreakerOpen
	// CauseProbing: the breaker is half open and every probe permit is taken.
	CauseProbing

	// CauseCanceled: the caller went away before the decision; nobody hears the answer.
	CauseCanceled

	// The rest came later. Programs may have stored the numbers of those above.

	// CauseCertificate: the certificate of the server is refused.
	CauseCertificate
	// CauseClientCertificate: the server refuses our certificate, or wants one.
	CauseClientCertificate
	// CauseCredentials: a file with the password or a certificate cannot be read.
	CauseCredentials
	// CauseUnknownHost: the name of the server cannot be looked up.
	CauseUnknownHost
	// CauseProtected: the server is in protected mode.
	CauseProtected
	// CauseSharded: the server wants the keys of a script in one slot, or is a node of a Cluster.
	CauseSharded
	// CauseWrongType: the key of a bucket holds something else.
	CauseWrongType
	// CauseStalled: this process did not run for a while, so that it cannot tell whether the store was in time.
	CauseStalled

	causeEnd
)

// NumCauses is how many causes there are, CauseNone included: the length of an array that a Cause can index.
const NumCauses = int(causeEnd)

var causeNames = [causeEnd]string{
	CauseNone: "none", CauseUnmatched: "unmatched", CauseCostAboveMax: "cost_above_max",
	CauseInvalid: "invalid_request", CauseBlocked: "blocked", CauseExempt: "exempt",
	CauseDeadline: "deadline", CauseQueueFull: "queue_full", CauseDropped: "dropped", CauseOverload: "overload",
	CauseIOTimeout: "io_timeout", CauseNotConnected: "not_connected", CauseDial: "dial", CauseReset: "reset",
	CauseClosed: "closed", CauseReadOnly: "readonly", CauseLoading: "loading", CauseMasterDown: "masterdown",
	CauseClusterDown: "clusterdown", CauseMoved: "moved", CauseTryAgain: "tryagain", CauseNoReplicas: "noreplicas",
	CauseOOM: "oom", CauseBusy: "busy", CauseMisconf: "misconf", CauseAuth: "auth", CauseNoPerm: "noperm",
	CauseMaxClients: "max_clients", CauseProtocol: "protocol", CauseScript: "script", CauseOther: "other",
	CauseNoScript: "noscript", CauseBreakerOpen: "breaker_open", CauseProbing: "probing", CauseCanceled: "canceled",
	CauseCertificate: "certificate", CauseClientCertificate: "client_certificate", CauseCredentials: "credentials",
	CauseUnknownHost: "unknown_host", CauseProtected: "protected", CauseSharded: "sharded",
	CauseWrongType: "wrong_type", CauseStalled: "stalled",
}

// Causes lists every cause, in order.
func Causes() []Cause {
	all := make([]Cause, 0, causeEnd)
	for c := range causeEnd {
		all = append(all, c)
	}
	return all
}

// String is the cause as metrics, logs and metadata show it.
func (c Cause) String() string {
	return causeNames[c]
}

// IsOverload tells whether the store works, but this process gets more requests than the two can decide in time, or too
// little CPU.
func (c Cause) IsOverload() bool {
	return c == CauseQueueFull || c == CauseDropped || c == CauseOverload || c == CauseStalled
}

// Meaning says in sentences what is wrong with Redis. It is empty for causes that do not tell.
func (c Cause) Meaning() string {
	switch c {
	case CauseDeadline, CauseIOTimeout:
		return "Redis does not answer in time. It hangs, or is blocked by a slow command, a full disk or swapping."
	case CauseQueueFull, CauseDropped, CauseOverload: // CauseStalled is an overload too, but has another remedy.
		return "More requests arrive than can be decided in time."
	case CauseNotConnected, CauseDial, CauseReset, CauseClosed:
		return "Redis cannot be reached. It is not running, its address is wrong, or a firewall is in between."
	case CauseReadOnly, CauseMasterDown:
		return "Redis is a read-only replica. A failover is in progress, or the address is not the primary endpoint."
	case CauseLoading:
		return "Redis has just started and is loading its dataset."
	case CauseClusterDown, CauseMoved, CauseTryAgain:
		return "The Cluster does not serve some of its slots. A master is down, or slots are migrating."
	case CauseNoReplicas:
		return "Redis refuses writes because it has too few replicas (min-replicas-to-write)."
	case CauseOOM:
		return "Redis refuses writes because its memory is full (maxmemory)."
	case CauseMisconf:
		return "Redis refuses writes because its last snapshot failed. The disk may be full."
	case CauseBusy:
		return "Redis is blocked by a long-running script."
	case CauseAuth:
		return "Redis authentication failed. The password or the ACL user is wrong or missing."
	case CauseNoPerm:
		return "Redis forbids a command. The ACL user lacks a permission."
	case CauseMaxClients:
		return "Redis has reached its connection limit (maxclients)."
	case CauseProtocol, CauseScript, CauseNoScript, CauseOther:
		return "Redis answers with an unexpected error, which /state shows."
	case CauseCertificate:
		return "The Redis TLS certificate is invalid. It has expired, is for another hostname, or its CA is not trusted."
	case CauseClientCertificate:
		return "Redis rejects the mTLS client certificate, or requires one (--redis-cert, --redis-key)."
	case CauseCredentials:
		return "A file with the password or a certificate for Redis cannot be read."
	case CauseUnknownHost:
		return "The Redis hostname cannot be resolved. It is misspelled, or DNS is unavailable."
	case CauseProtected:
		return "Redis only accepts clients on its own machine, because it has no password (protected mode)."
	case CauseSharded:
		return "Redis is a Cluster, and was given as one server. Write cluster:// in place of redis://."
	case CauseWrongType:
		return "A Redis key holds an unrecognized value. Another client wrote it, or a newer version of this service. " +
			"/state names the key."
	case CauseStalled:
		return "The service is CPU-starved or throttled. Raise its CPU request or limit."
	default:
		return ""
	}
}

// MarshalText makes JSON show the name.
func (c Cause) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// Outcome is the row of the decision table that c belongs to.
func (c Cause) Outcome() Outcome {
	switch c {
	case CauseNone, CauseUnmatched, CauseCostAboveMax, CauseInvalid, CauseBlocked, CauseExempt:
		return Success
	case CauseDeadline, CauseQueueFull, CauseDropped, CauseOverload, CauseIOTimeout, CauseCanceled, CauseStalled:
		return Timeout
	case CauseNoScript:
		return NoScript
	case CauseBreakerOpen, CauseProbing:
		return BreakerOpen
	default:
		return ConnectionError
	}
}
