//go:build controlplane

package kubernetes_test

import (
	"net/http"
	"testing"
	"time"
)

// defineRedis defines the command "redis POD ARGUMENT...".
const defineRedis = `redis() { k exec $1 -c redis -- sh -c '` + redisCLI + ` "$@"' sh "${@:2}"; }
	`

// awaitSnapshot waits until the master has begun and finished a snapshot by itself.
const awaitSnapshot = defineRedis + `pod=` + master + `
	until redis $pod info persistence | grep rdb_bgsave_in_progress:0; do sleep 1; done
	last=$(redis $pod lastsave)
	while [ $(redis $pod lastsave) = $last ]; do sleep 2; done
	`

// wantSnapshots checks the interval of snapshots in all Redis pods.
func (s *site) wantSnapshots(t *testing.T) {
	t.Helper()
	got := s.run(t, defineRedis+`for n in 0 1 2; do redis ratelimit-redis-$n config get save; done | xargs`)
	if want := "save 60 1 save 60 1 save 60 1"; got != want {
		t.Errorf("the pods have %q, want %q", got, want)
	}
}

// snapshots needs both cores for a full Redis, so nothing may run beside it.
func (s *site) snapshots(t *testing.T) {
	var pod, disk string
	s.scene(t, "FillTheMastersVolume", both(0), func(t *testing.T) {
		pod = s.run(t, "echo "+master)
		volume := s.run(t, "k get pvc state-"+pod+" -o 'jsonpath={.spec.volumeName}'")
		disk = s.run(t, "kubectl get pv "+volume+" -o 'jsonpath={.spec.local.path}'")
		s.run(t, "cat /dev/zero >"+disk+"/filler || true")
		s.run(t, defineRedis+"until redis "+pod+" info persistence | grep rdb_last_bgsave_status:err; do sleep 2; done")
	})
	s.scene(t, "DeleteThePodWithTheFullVolume", both(handover), func(t *testing.T) {
		s.keepingCounts(defineRedis + `k delete pod ` + pod + ` --timeout 70s
			until (redis ` + pod + ` ping || redis ` + pod + ` -p 6380 ping) | grep PONG && redis ` + pod + ` -p 26379 ping | grep PONG; do sleep 2; done
			rm ` + disk + `/filler`)(t)
		s.awaitSentinels(t)
	})
	s.scene(t, "KillAllOfRedis", both(failover), s.keepingCounts(defineRedis+`
		for n in 0 1 2; do until redis ratelimit-redis-$n save | grep OK; do sleep 1; done; done
		for n in 0 1 2; do redis ratelimit-redis-$n shutdown nosave now || true; done
		k wait pods --selector app=ratelimit-redis --timeout 2m --for 'jsonpath={.status.containerStatuses[0].restartCount}=1'`))

	// The keys have the size of buckets, and expire before those of the test, so that Redis evicts them first.
	s.scene(t, "FillMemory", nil, func(t *testing.T) {
		s.awaitSentinels(t)
		s.run(t, defineRedis+`pod=`+master+`
			while redis $pod info stats | grep ^evicted_keys:0; do
				redis $pod -r 20 -i 0.1 eval "for i = 1, 10000 do
					local id = redis.sha1hex(table.concat(redis.call('time')) .. i)
					redis.call('set', 'rl:' .. id, id, 'ex', 3600)
				end" 0
			done`)
		s.awaitStatus(t, newTenant, http.StatusOK)
	})
	s.scene(t, "DeleteTheFullMaster", both(handover), s.keepingCounts(`k delete pod `+master))
	s.scene(t, "DeleteAllOfTheFullRedis", both(failover+time.Minute), s.keepingCounts(`k delete pods --selector app=ratelimit-redis --timeout 70s`))
}
