package redisstore_test

import (
	"context"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func ExampleNew() {
	breaker, err := failure.NewBreaker(failure.BreakerConfig{})
	if err != nil {
		panic(err)
	}
	store := redisstore.New(redisstore.Standalone{Address: "127.0.0.1:6379"}, breaker, redisstore.Config{})
	ctx, cancel := context.WithCancel(context.Background())
	cancel()       // a service runs it until it stops
	store.Run(ctx) // connects, serves, and returns when ctx has ended
	fmt.Println(store.Stats().Connected)
	// Output: 0
}

// BenchmarkStore compares decisions of a store with one pooled EVALSHA each, from many callers at once.
func BenchmarkStore(b *testing.B) {
	server := labtest.NewServer(b, lab.Config{})
	b.Run("client=store", func(b *testing.B) {
		r := run(b, at(b, server.URL()), redisstore.Config{NoCache: true})
		r.serving()
		concurrently(b, server, func() error { return r.decide(charge("k", 1)) })
	})
	b.Run("client=pool", func(b *testing.B) {
		client := redis.NewClient(&redis.Options{
			Addr: server.Addr(), PoolSize: 64, MaxRetries: -1, DisableIdentity: true, Protocol: 2,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		})
		defer func() { _ = client.Close() }()
		sha, err := client.ScriptLoad(context.Background(), scripts.Decide()).Result()
		if err != nil {
			b.Fatal(err)
		}
		concurrently(b, server, func() error {
			c := charge("k", 1)
			packed := scripts.AppendRequest(nil, []limit.Charge{c}, false)
			return client.EvalSha(context.Background(), sha, []string{c.Key}, packed).Err()
		})
	})
}

// BenchmarkStore_Flood is a flood of one tenant that is allowed a token an hour.
func BenchmarkStore_Flood(b *testing.B) {
	server := labtest.NewServer(b, lab.Config{})
	flooding := charge("flood", 1)
	flooding.Limits = []limit.Limit{hourly(1)}
	for _, cache := range []string{"on", "off"} {
		b.Run("bucket_cache="+cache, func(b *testing.B) {
			r := run(b, at(b, server.URL()), redisstore.Config{NoCache: cache == "off"}).serving()
			calls := scriptCalls(b, server.Client())
			concurrently(b, server, func() error { return r.decide(flooding) })
			calls = scriptCalls(b, server.Client()) - calls
			b.ReportMetric(float64(calls)/float64(b.N), "script-calls/op")
		})
	}
}

// decide makes one call and waits for it.
func (r *rig) decide(ch limit.Charge) error {
	c := r.submit(ch)
	<-c.Done()
	if c.Cause() != failure.CauseNone {
		return fmt.Errorf("%v", c.Cause())
	}
	return nil
}

// concurrently makes b.N decisions from 64 goroutines a core. It reports what they cost Redis and this process in CPU.
func concurrently(b *testing.B, server *labtest.Server, decide func() error) {
	b.ReportAllocs()
	before, own := server.CPU(), ownCPU(b)
	b.SetParallelism(64)
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if err := decide(); err != nil {
				b.Error(err)
				return
			}
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "decisions/s")
	b.ReportMetric(float64((server.CPU()-before).Nanoseconds())/float64(b.N), "redis-ns/op")
	b.ReportMetric(float64((ownCPU(b)-own).Nanoseconds())/float64(b.N), "client-ns/op")
}

// ownCPU is the CPU time that this process has used.
func ownCPU(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
