//go:build timed

// Package elsewhere_test runs the service with Redis as other people have it: offered by a provider, behind a network with
// faults of its own, or out of order. Where Redis works, it must decide every request. Where it does not, the log, the
// status page and /state must name the true cause.
//
// The tests run in namespaces of their own, where they are the name server.
package elsewhere_test

import (
	"context"
	"errors"
	"fmt"
	"html"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// inside is set in the environment of the process that runs the tests.
const inside = "ELSEWHERE_TEST_INSIDE"

// names is who the service asks for the addresses of Redis.
var names *labtest.NameServer

func TestMain(m *testing.M) {
	var err error
	if os.Getenv(inside) == "" {
		err = runInside()
	} else if names, err = labtest.StartNameServer("127.0.0.1:53"); err == nil {
		os.Exit(m.Run())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "elsewhere:", err)
		os.Exit(1)
	}
}

// runInside runs this test program in new namespaces. All processes there end with it.
func runInside() error {
	if _, err := labtest.BuildService(); err != nil { // there is no network inside
		return err
	}
	dir, err := os.MkdirTemp("", "elsewhere")
	if err != nil {
		return err
	}
	// Clients at 10.9.0.1 are no clients of Redis' own machine, in its eyes. Rules for packet loss must come before
	// the table of local addresses.
	const script = `set -e
ip link set lo up
ip address add 10.9.0.1/32 dev lo
ip rule add priority 2 table local
ip rule delete priority 0
echo nameserver 127.0.0.1 >"$0/resolv.conf"
mount --bind "$0/resolv.conf" /etc/resolv.conf
exec "$@"`
	cmd := exec.Command("unshare", slices.Concat([]string{
		"--map-root-user", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", script, dir,
	}, os.Args)...)
	cmd.Env = append(os.Environ(), inside+"=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return errors.Join(cmd.Run(), os.RemoveAll(dir))
}

// Requests of a customer charge one bucket, those of a customer at an address two. Without Redis they get an error.
const policies = `domain: shop
policies:
  - endpoint_id: customer
    descriptor: [{key: customer}]
    sliding_window: {limit: 1000000, window: 1d}
    fail_mode: fail_closed
  - endpoint_id: address
    descriptor: [{key: address}]
    token_bucket: {rate: 100000/s}
    fail_mode: fail_closed
`

var (
	customer = []load.Entry{{Key: "customer", Value: load.KeyPlaceholder}}
	address  = []load.Entry{{Key: "address", Value: load.KeyPlaceholder}}
)

// service is the product.
type service struct{ *lab.Service }

// serve starts the product. Later flags override earlier ones.
func serve(t *testing.T, flags ...string) *service {
	t.Helper()
	return &service{labtest.NewService(t, lab.ServiceConfig{
		Policies: policies, Flags: append([]string{"--log-format", "json", kit.Budget(kit.RedisTimeout)}, flags...),
		Env: []string{"GODEBUG=netdns=go"}, // as in the image
	})}
}

// mustDecide waits until the service says that limits are enforced. From then on, Redis must decide every request within
// the budget: one after the other and in batches, with one bucket and with two.
func (s *service) mustDecide(t *testing.T) {
	t.Helper()
	s.await(t, `"enforced": "yes"`, "/state")
	for _, descriptors := range [][][]load.Entry{{customer}, {customer, address}} {
		s.mustAnswer(t, 20, 1, descriptors...)
		s.mustAnswer(t, 1000, 50, descriptors...)
	}
}

// mustAnswer sends requests, some of them at the same time, which Redis must decide.
func (s *service) mustAnswer(t *testing.T, requests int64, together int, descriptors ...[]load.Entry) {
	t.Helper()
	report, err := load.Run(t.Context(), load.Config{
		Target: s.GRPC, Domain: "shop", Descriptors: descriptors, Keys: 500,
		Connections: 1, Streams: together, Requests: requests,
	})
	if err != nil {
		t.Fatal(err)
	}
	if report.All.Admitted != requests {
		t.Errorf("of %d requests about %d buckets, %d at a time, Redis decided %d: %+v; /state says %s",
			requests, len(descriptors), together, report.All.Admitted, report.All.Answers, s.page(t, "/state"))
	}
}

// keepAsking sends 200 requests a second until the test ends, whatever becomes of them.
func (s *service) keepAsking(t *testing.T) {
	t.Helper()
	s.keepAskingWithin(t, 0)
}

// keepAskingWithin is keepAsking with a deadline for each call, unless timeout is 0.
func (s *service) keepAskingWithin(t *testing.T, timeout time.Duration) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var asking sync.WaitGroup
	asking.Go(func() {
		_, _ = load.Run(ctx, load.Config{ // which ends with an error, as its context does
			Target: s.GRPC, Domain: "shop", Descriptors: [][]load.Entry{customer}, Keys: 500, Rate: 200, Duration: time.Hour,
			Timeout: timeout,
		})
	})
	t.Cleanup(func() {
		cancel()
		asking.Wait()
	})
}

// await waits until each of the pages has the words.
func (s *service) await(t *testing.T, words string, paths ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), labtest.Timeout)
	defer cancel()
	for _, path := range paths {
		err := s.AwaitReady(ctx, func(context.Context) error {
			if text := s.page(t, path); !strings.Contains(text, words) {
				return fmt.Errorf("%s does not say %q, but:\n%s", path, words, text)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// page is what the admin port says about Redis; "log" is the log.
func (s *service) page(t *testing.T, path string) string {
	t.Helper()
	if path == "log" {
		return s.Log()
	}
	return html.UnescapeString(kit.Client{URL: "http://" + s.Admin}.Send(t, path).Body)
}
