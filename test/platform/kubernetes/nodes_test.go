//go:build controlplane

package kubernetes_test

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
)

// nodeLoss is how long a surviving replica may answer 503 after the master's node and a DNS server have died.
const nodeLoss = 30 * time.Second

// These events affect the whole cluster, so nothing runs beside them. CHART can name the chart of a release.
func TestNodes(t *testing.T) {
	s := &site{namespace: "nodes"}
	s.scene(t, "Install", nil, func(t *testing.T) {
		s.run(t, `helm install ratelimit `+cmp.Or(os.Getenv("CHART"), "deploy/helm/ratelimit")+` --namespace $NS --create-namespace \
			--set image=$IMAGE,http.enabled=true --set "http.clients[0].ipBlock.cidr=$CONTROL_PLANE/32"`+values)
		s.startEnvoy(t)
	})
	// The later scenes need the new addresses in the hosts file of the master's pod, which they do not replace.
	s.scene(t, "KillRefreshers", both(0), s.keepingCounts(`for pod in 0 1 2; do
			k exec ratelimit-redis-$pod -c sentinel -- sh -c 'kill -9 $(cat /pod/hosts.pid)'
		done`))
	s.scene(t, "SwapAddresses", nil, s.keepingCounts(swapAddresses))
	s.scene(t, "DeleteMasterAfterTheSwap", both(handover), func(t *testing.T) {
		s.awaitSentinels(t)
		// Each Sentinel must be connected to the right server under each name.
		s.await(t, `[ "$(for pod in 0 1 2; do
				k exec ratelimit-redis-$pod -c sentinel -- sh -c '`+redisCLI+` -p 26379 sentinel replicas mymaster'
			done | awk 'name == "ip" {host = $0} name == "runid" {print host, $0} {name = $0}' | sort -u | wc -l)" = 2 ]`)
		s.keepingCounts(`k delete pod ` + master)(t)
	})
	tenant := "once-" + newTenant()
	s.awaitStatus(t, named(tenant), http.StatusTooManyRequests)
	for _, name := range []string{"LoseMasterAndDNS", "LoseTheNextMasterAndDNS"} {
		s.scene(t, name, nil, func(t *testing.T) {
			for range 3 {
				if hasSplit := s.loseNode(t, tenant); !hasSplit {
					return
				}
				t.Log("the vote has split, so the loss is repeated")
			}
			t.Error("three votes in a row have split")
		})
	}
	s.repairs(t)
	s.snapshots(t)
}

// repairs follows the manual's steps for Redis pods.
func (s *site) repairs(t *testing.T) {
	const replicas = `pods=($(printf 'ratelimit-redis-%s\n' 0 1 2 | grep -v ` + master + `)); pod=${pods[0]}
		`
	s.scene(t, "DeleteAStartingPod", both(0), s.keepingCounts(replicas+`k delete pod $pod
		k wait pod/$pod --for create
		k wait pod/$pod --timeout 2m --for 'jsonpath={.status.containerStatuses[0].started}=true'
		k delete pod $pod --timeout 15s`))
	s.scene(t, "DeleteADamagedDump", both(0), s.keepingCounts(defineRedis+replicas+`
		k exec $pod -c sentinel -- sh -c 'echo damaged >/state/dump.rdb'
		redis $pod shutdown nosave now || true
		k wait pod/$pod --timeout 2m --for 'jsonpath={.status.containerStatuses[0].lastState.terminated.exitCode}=1'
		`+inNamespace(t, excerpt.DeleteDump)))
	// The node of the pod's volume is gone.
	s.scene(t, "GiveAPendingPodANewVolume", both(0), s.keepingCounts(replicas+`
		volume=$(k get pvc state-$pod -o 'jsonpath={.spec.volumeName}')
		kubectl label pv $volume topology.kubernetes.io/zone=gone
		k delete pod $pod
		k wait pod/$pod --for create
		k wait pod/$pod --timeout 1m --for 'jsonpath={.status.conditions[0].reason}=Unschedulable'
		`+inNamespace(t, excerpt.NewVolume)))
	s.scene(t, "RestoreABackup", nil, func(t *testing.T) {
		s.awaitSentinels(t)
		dir := "cd " + t.TempDir() + "\n"
		s.keepingCounts(defineRedis + "until redis ratelimit-redis-0 save | grep OK; do sleep 1; done\n" +
			dir + inNamespace(t, excerpt.RedisBackup))(t)
		if s.keepsCounts(t, dir+inNamespace(t, excerpt.RedisRestore)) {
			t.Error("a charge has outlasted the restore of an earlier backup")
		}
		if log := s.run(t, "k logs ratelimit-redis-0 -c redis"); strings.Contains(log, "The Sentinels name another master") {
			t.Errorf("the Sentinels have undone the first attempt:\n%s", log)
		}
	})
	s.scene(t, "Preflight", nil, func(t *testing.T) {
		s.awaitSentinels(t)
		s.await(t, strings.TrimSpace(inNamespace(t, excerpt.ChartPreflight)))
	})
	s.scene(t, "ShutDownTheNodesInTurn", nil, s.shutDownInTurn)
}

// shutDownInTurn empties one node after the other, the master's first. The pod that has stopped first returns first.
func (s *site) shutDownInTurn(t *testing.T) {
	s.awaitSentinels(t)
	first := s.run(t, "echo "+master)
	s.run(t, "kubectl cordon node-{1,2,3}; k delete pod "+first)
	s.keepingCounts(`pods=(` + first + ` $(printf 'ratelimit-redis-%s\n' 0 1 2 | grep -v ` + first + `))
		k delete pod ${pods[1]}
		k delete pod ${pods[2]}
		for i in 0 1 2; do
			k wait pod/${pods[i]} --for create
			echo "{apiVersion: v1, kind: Binding, metadata: {name: ${pods[i]}}, target: {name: node-$((i + 1))}}" |
				sed '1i ---' | k create -f -
			until k logs ${pods[i]} -c redis | grep 'Ready to accept'; do sleep 1; done
		done
		kubectl uncordon node-{1,2,3}`)(t)
	s.awaitSentinels(t)
}

// swapAddresses replaces both Redis replicas. Each gets the node and the address of the other, and the second is missing
// until the first is ready. The CNI plugin hands out the address after the one in its file.
const swapAddresses = `pods=($(printf 'ratelimit-redis-%s\n' 0 1 2 | grep -v ` + master + `))
	nodes=($(k get pods ${pods[@]} -o 'jsonpath={.items[*].spec.nodeName}'))
	addresses=($(k get pods ${pods[@]} -o 'jsonpath={.items[*].status.podIP}'))
	kubectl cordon node-{1,2,3}
	k delete pods ${pods[@]}
	for i in 0 1; do
		pod=${pods[i]} node=${nodes[1-i]} address=${addresses[1-i]}
		printf %s ${address%.*}.$((${address##*.} - 1)) >/run/cluster/$node/addresses/pods/last_reserved_ip.0
		k wait pod/$pod --for create
		echo "{apiVersion: v1, kind: Binding, metadata: {name: $pod}, target: {name: $node}}" | sed '1i ---' | k create -f -
		k wait pod/$pod --for condition=Ready --timeout 2m
		k get pod/$pod -o 'jsonpath={.status.podIP}' | grep -xF $address
	done
	kubectl uncordon node-{1,2,3}`

// awaitSentinels waits until each Sentinel can use the two others and both Redis replicas, and is not in TILT mode.
// It also waits until both Redis replicas follow the master.
func (s *site) awaitSentinels(t *testing.T) {
	t.Helper()
	s.await(t, defineRedis+`[ "$(redis `+master+` info replication | grep -c state=online)" = 2 ]`)
	s.await(t, `[ "$(for pod in 0 1 2; do
			printf '%s\n' 'sentinel replicas mymaster' 'sentinel sentinels mymaster' 'info sentinel' |
				k exec -i ratelimit-redis-$pod -c sentinel -- sh -c '`+redisCLI+` -p 26379'
		done | grep -A1 -E '^(flags|master-link-status|sentinel_tilt:0)' | grep -cxE 'slave|ok|sentinel|sentinel_tilt:0.')" = 21 ]`)
}

// loseNode cuts off the master's node, and lets it return. The tenant has used up its limit. If the Sentinels' vote has
// split, the next attempt is a minute later, and the time is not judged.
func (s *site) loseNode(t *testing.T, tenant string) (hasSplit bool) {
	s.awaitSentinels(t)
	node := s.run(t, `k get pod `+master+` -o 'jsonpath={.spec.nodeName}'`)
	elsewhere := " --field-selector spec.nodeName!=" + node
	var survivors []*site
	for ip := range strings.FieldsSeq(s.run(t, `k get pods --selector app=ratelimit -o 'jsonpath={.items[*].status.podIP}'`+elsewhere)) {
		survivors = append(survivors, &site{replica: ip})
	}
	if survivors == nil {
		t.Fatal("all replicas are on the master's node")
	}
	var open, closed []func(time.Duration)
	for _, r := range survivors {
		open = append(open, r.visit(t, "fail_open at "+r.replica, named("")))
		closed = append(closed, r.visit(t, "fail_closed at "+r.replica, newTenant))
	}
	defer func() {
		allowed := nodeLoss
		if hasSplit {
			allowed += failover
		}
		for i := range survivors {
			open[i](0)
			closed[i](allowed)
		}
	}()

	// kube-proxy picks a DNS pod for each socket, and uses a dead one until its node is no longer ready.
	began := time.Now().UTC().Format(time.RFC3339)
	s.run(t, `nft 'table ip dns { chain input { type filter hook input priority 0; udp dport 53 udp sport & 1 == 1 drop; }; }'
		ip link set `+node+` nomaster
		kubectl wait node/`+node+` --for condition=Ready=Unknown --timeout 3m
		nft delete table ip dns`)
	hasSplit = isSplitVote(s.run(t, `for pod in $(k get pods --selector app=ratelimit-redis -o name`+elsewhere+`); do
			k logs $pod -c sentinel --since-time `+began+`
		done`))
	wantDenied := func(when string) {
		for _, r := range survivors {
			r.awaitStatus(t, newTenant, http.StatusOK)
			if got := r.get(tenant); got != http.StatusTooManyRequests {
				t.Errorf("%s, the used-up limit answers %d", when, got)
			}
		}
	}
	wantDenied("without the node")

	s.run(t, fmt.Sprintf("ip link set %[1]s master switch; kubectl wait node/%[1]s --for condition=Ready --timeout 3m", node))
	s.awaitPods(t)
	s.awaitSentinels(t)
	wantDenied("after the node's return")
	return hasSplit
}

var vote = regexp.MustCompile(`\+vote-for-leader (\w+) (\d+)`)

// isSplitVote tells whether the logs of two Sentinels show different votes in one epoch, and no stall.
func isSplitVote(logs string) bool {
	votes := vote.FindAllStringSubmatch(logs, -1)
	if len(votes) != 2 || strings.Contains(logs, "+tilt") {
		return false
	}
	const leader, epoch = 1, 2
	return votes[0][epoch] == votes[1][epoch] && votes[0][leader] != votes[1][leader]
}
