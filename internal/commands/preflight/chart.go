package preflight

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"syscall"

	"github.com/honestlimit/ratelimit/internal/commands/report"
)

// The Redis of the Helm chart listens on port 6379 only while its data is known to be current, and otherwise on this
// port. Its pods also choose a master by themselves. See deploy/redis/join.sh.
const waitingPort = "6380"

var errWaiting = errors.New("waits on port " + waitingPort + " until its data is known to be current")

// chartAddress matches the pod, its StatefulSet, its Service and its namespace.
var chartAddress = regexp.MustCompile(`^(([^.]+-redis)-[0-2])\.([^.]+)\.([^.]+)\.svc\.[^:]+:6379$`)

// chartPod returns the pod of a data node and its namespace, if the node has a name that the chart gives.
func (s *server) chartPod() (pod, namespace string, ok bool) {
	m := chartAddress.FindStringSubmatch(s.address)
	if m == nil || m[2] != m[3] {
		return "", "", false
	}
	return m[1], m[4], true
}

func (s *server) isInChart() bool {
	_, _, ok := s.chartPod()
	return ok
}

// findWaiting corrects the error of a node that has refused the connection, if it waits. Outside of the chart, the
// other port can belong to another server, which must not get the password.
func (s *survey) findWaiting(ctx context.Context, n *server) {
	if !n.isInChart() || !errors.Is(n.cause, syscall.ECONNREFUSED) {
		return
	}
	host, _, _ := net.SplitHostPort(n.address)
	waiting := s.locate(ctx, net.JoinHostPort(host, waitingPort))
	if c := s.connect(ctx, waiting); c != nil {
		c.close()
	}
	// An error reply, such as LOADING, shows a Redis too.
	if waiting.err == "" || errorReply(waiting.cause) != "" {
		n.err, n.cause = errWaiting.Error(), errWaiting
	}
}

func (s *server) waitingRemedy() string {
	pod, namespace, _ := s.chartPod()
	return fmt.Sprintf("do not restart or promote it, but start the missing pods. Its log says what it waits for: "+
		"kubectl logs --namespace %s %s -c redis | grep join.sh. See %sredis-down.md#if-a-redis-of-the-chart-waits",
		namespace, pod, report.Docs)
}
