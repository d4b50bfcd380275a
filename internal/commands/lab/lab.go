// Package lab starts what drills, tests and the programs in tools need on this machine, and breaks it on purpose: Redis
// alone, under Sentinels or as a Cluster, other programs, and faulty networks. It is part of the binary, so helpers
// that only tests need belong in test/lib/labtest.
//
//	lab.go       free ports, and waiting until something is ready
//	process.go   a child process and its log, and the signals at which its parent cleans up
//	service.go   ratelimit serve
//	config.go    the settings and accounts of a set of Redis nodes
//	tls.go       the certificate files of a set
//	node.go      one Redis or Sentinel process, and its configuration
//	set.go       what all sets have in common, and the set of one Redis
//	sentinel.go  a master with replicas under Sentinels
//	cluster.go   a Cluster, and the migration of its slots
//	network.go   partitions, delays and throttling, by a proxy in front of each node
//	listener.go  the TCP listener of a proxy, which can close all its connections
//
// Everything listens on loopback, and every process is ended by its id. All types are safe for concurrent use.
package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"runtime"
	"syscall"
	"time"
)

// Ports that FreeAddresses returns: below those that Linux gives to outgoing connections, so that a server that is
// restarted on a busy machine finds its port free again.
const (
	firstPort = 20000
	lastPort  = 31999
)

// reservation is how long FreeAddresses keeps a port for its caller. No test stops a server for that long.
const reservation = 5 * time.Minute

// FreeAddresses returns n loopback addresses at which nothing listens for TCP. No other caller, in this process or in
// another, gets them for some minutes.
func FreeAddresses(n int) ([]string, error) {
	addrs := make([]string, 0, n)
	for tries := 0; len(addrs) < n; tries++ {
		addr := fmt.Sprintf("127.0.0.1:%d", firstPort+rand.IntN(lastPort-firstPort+1))
		if err := reserve(addr); err == nil {
			addrs = append(addrs, addr)
		} else if tries > n+1000 {
			return nil, fmt.Errorf("lab: find a free address: %w", err)
		}
	}
	return addrs, nil
}

// reserve holds the UDP port of the same number, which serves as a lock that ends with the process.
func reserve(addr string) error {
	lock, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	if !IsFree(addr) {
		return errors.Join(fmt.Errorf("%s is in use", addr), lock.Close())
	}
	time.AfterFunc(reservation, func() { _ = lock.Close() })
	return nil
}

// IsFree is whether nothing listens on the TCP address addr now.
func IsFree(addr string) bool {
	// A child that is forked meanwhile would keep the port until it has started its program. On other systems,
	// net.Listen takes this lock itself, and taking it twice could deadlock.
	if runtime.GOOS == "linux" {
		syscall.ForkLock.RLock()
		defer syscall.ForkLock.RUnlock()
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	return l.Close() == nil
}

// pollInterval is how soon Await looks again.
const pollInterval = 10 * time.Millisecond

// Await looks until check returns nil, and at most until ctx ends; its error then says what was awaited and what
// check said last.
func Await(ctx context.Context, what string, check func(context.Context) error) error {
	for {
		asked := time.Now()
		err := check(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("lab: waited for %s: %w, last seen: %w", what, ctx.Err(), err)
		case <-time.After(Pause(pollInterval, time.Since(asked))):
		}
	}
}

// Pause is how long to wait between two questions, of which the last one took that long. It leaves most of the CPU to
// what is awaited: on a busy machine, questions without a pause would delay the answer.
func Pause(least, took time.Duration) time.Duration {
	return max(least, min(3*took, 50*time.Millisecond))
}

// AwaitReady is Await that gives up as soon as the child has ended.
func (p *Process) AwaitReady(ctx context.Context, check func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := make(chan struct{})
	defer close(stop)
	go func() {
		select {
		case <-p.done:
			cancel(ErrExited)
		case <-stop:
		}
	}()
	if err := Await(ctx, p.name, check); err != nil {
		if exited := p.Exited(); exited != nil {
			return exited
		}
		return fmt.Errorf("%w, its log ends with:\n%s", err, p.Tail())
	}
	return nil
}

// HTTPOK checks that url answers 200.
func HTTPOK(url string) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := Get(ctx, http.DefaultClient, url)
		return err
	}
}

// Get returns the page at url. Anything but a 200 is an error.
func Get(ctx context.Context, client *http.Client, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s answers %s", url, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// Listens checks that something accepts connections at an address. The network is tcp or unix.
func Listens(network, addr string) func(context.Context) error {
	return func(ctx context.Context) error {
		dialer := net.Dialer{Timeout: time.Second}
		conn, err := dialer.DialContext(ctx, network, addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}
}
