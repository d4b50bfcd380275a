//go:build timed

package elsewhere_test

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Whatever keeps Redis from deciding, people read the same true cause in the log, on the status page and in /state.
func TestCauses(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, says string
		trouble    func(t *testing.T) *service
	}{
		{"the certificate of Redis has expired", "The Redis TLS certificate is invalid.", func(t *testing.T) *service {
			certs := labtest.NewCertificates(t)
			server := labtest.NewServer(t, lab.Config{TLS: certs})
			labtest.ExpireServer(t, certs)
			do(t, server, "config set tls-cert-file "+certs.ServerCertFile)
			return serve(t, "--redis", server.URL(), "--redis-ca", certs.CAFile,
				"--redis-cert", certs.ClientCertFile, "--redis-key", certs.ClientKeyFile)
		}},
		{"Redis wants a certificate", "Redis rejects the mTLS client certificate", func(t *testing.T) *service {
			certs := labtest.NewCertificates(t)
			server := labtest.NewServer(t, lab.Config{TLS: certs})
			return serve(t, "--redis", server.URL(), "--redis-ca", certs.CAFile)
		}},
		{"the password file is gone", "A file with the password", func(t *testing.T) *service {
			server, password := labtest.NewServer(t, lab.Config{Password: "secret"}), filepath.Join(t.TempDir(), "password")
			kit.Write(t, password, "secret")
			s := serve(t, "--redis", server.URL(), "--redis-password-file", password)
			s.mustDecide(t)
			if err := os.Remove(password); err != nil {
				t.Fatal(err)
			}
			do(t, server, "client kill type normal")
			return s
		}},
		{"nobody knows the name of Redis", "The Redis hostname cannot be resolved.", func(t *testing.T) *service {
			return serve(t, "--redis", "redis://nobody.test:6379")
		}},
		{"Redis is in protected mode", "(protected mode)", func(t *testing.T) *service {
			server := labtest.NewServer(t, lab.Config{RedisLines: []string{"bind 127.0.0.1 10.9.0.1"}})
			return serve(t, "--redis", strings.Replace(server.URL(), "127.0.0.1", "10.9.0.1", 1))
		}},
		{"a key holds something else", "A Redis key holds an unrecognized value.", func(t *testing.T) *service {
			server := kit.Redis(t)
			s := serve(t, "--redis", server.URL())
			s.mustDecide(t)
			// This is one step, because the service writes rl:store-id again if that is missing.
			const toHashes = `for _, key in ipairs(redis.call("keys", "*")) do
				redis.call("del", key)
				redis.call("hset", key, "some", "thing")
			end return 1`
			kit.Check(t, server.Client().Eval(t.Context(), toHashes, nil).Err())
			s.keepAsking(t)
			return s
		}},
		{"a Cluster lacks a master", "The Cluster does not serve some of its slots.", func(t *testing.T) *service {
			cluster := labtest.NewCluster(t, lab.Config{
				Replicas: lab.None, RedisLines: []string{"cluster-require-full-coverage yes"},
			})
			s := serve(t, "--redis", cluster.URL())
			s.mustDecide(t)
			if err := cluster.Data()[0].Kill(); err != nil {
				t.Fatal(err)
			}
			s.keepAsking(t)
			s.await(t, `"enforced": "no"`, "/state")
			return s
		}},
		{"the service gets too little CPU", "The service is CPU-starved or throttled", func(t *testing.T) *service {
			redis := labtest.NewProxy(t, "tcp", kit.Redis(t).Addr())
			s := serve(t, "--redis", "redis://"+redis.Addr(), "--budget", "40ms")
			s.await(t, `"enforced": "yes"`, "/state")
			redis.Delay(timeSlice) // This is well within the budget, but no request ends before the next pause.
			// Without a deadline, a call outlasts the pause and is decided.
			s.keepAskingWithin(t, 5*timeSlice)
			s.throttle(t)
			return s
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			tt.trouble(t).await(t, tt.says, "log", "/", "/state")
		})
	}
}

// In a first installation, the name of Redis appears only after the service has started.
func TestStartup_PassesWhileTheNameOfRedisIsUnknown(t *testing.T) {
	t.Parallel()
	serve(t, "--redis", "sentinel://nobody.test/mymaster", kit.Budget(20*time.Millisecond)).await(t, "ready", "/readyz?startup")
}

func do(t *testing.T, server *labtest.Server, command string) {
	t.Helper()
	var args []any
	for word := range strings.FieldsSeq(command) {
		args = append(args, word)
	}
	if err := server.Client().Do(t.Context(), args...).Err(); err != nil {
		t.Fatalf("%s: %v", command, err)
	}
}

// Every server of a set has started anew with another address. The Sentinels live on, and know only the old ones.
func TestSentinels_KnowOnlyOldAddresses(t *testing.T) {
	t.Parallel()
	set := labtest.NewSentinel(t, lab.Config{Replicas: 1})
	s := serve(t, "--redis", set.URL())
	s.await(t, `"enforced": "yes"`, "/state")
	for _, node := range set.Data() {
		if err := node.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	s.await(t, "The Sentinels reach no replica that could replace the master.", "/")
}

// timeSlice is how long a throttled service runs at a time.
const timeSlice = 10 * time.Millisecond

// throttle lets the service run for a tenth of the time, as the kernel does with a container that is at its CPU limit.
func (s *service) throttle(t *testing.T) {
	t.Helper()
	stop := make(chan struct{})
	var throttling sync.WaitGroup
	throttling.Go(func() {
		for {
			_ = s.Signal(syscall.SIGSTOP) // the cleanup tells if it has ended
			time.Sleep(9 * timeSlice)
			_ = s.Thaw()
			select {
			case <-time.After(timeSlice):
			case <-stop:
				return
			}
		}
	})
	t.Cleanup(func() {
		close(stop)
		throttling.Wait()
	})
}
