//go:build slow

package guides_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// embedder takes the code of the page. Its database hangs while the file "down" exists, and then fails the call.
const embedder = `package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

var database, _ = memstore.New(memstore.Config{})

func decide(charges []limit.Charge, results []limit.Result) (err error) {
	for _, e := os.Stat("down"); e == nil; _, e = os.Stat("down") {
		err = errors.New("timeout")
		time.Sleep(10 * time.Millisecond)
	}
	if err == nil {
		database.Decide(charges, results)
	}
	return err
}

type decisionLog struct{ next failure.Executor }

%s

func check(err error) {
	if err != nil {
		panic(err)
	}
}

%s

func main() {
	var running sync.WaitGroup
	ctx := context.Background()
	check(os.Chdir(os.Args[1]))
	%s
	guard.Use(func(next failure.Executor) failure.Executor { return decisionLog{next} })
	listener, err := net.Listen("tcp", os.Args[2])
	check(err)
	check(server.Serve(listener))
}
`

// buildEmbedder builds the page's program with a store that can fail, as a module outside the checkout.
func buildEmbedder(t *testing.T, dir string) string {
	const module = "github.com/honestlimit/ratelimit"
	root := kit.Root(t)
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(kit.Read(t, root+"/docs/reference/embedding.md"), -1)
	if len(blocks) != 4 {
		t.Fatalf("the page has %d blocks of Go, and this test compiles 4: add the new one to the program", len(blocks))
	}
	core, wrapper, store, replacement := blocks[0][1], blocks[1][1], blocks[2][1], blocks[3][1]
	// With a longer timeout, a busy machine fails no call.
	replacement = strings.Replace(replacement, "GuardConfig{}", "GuardConfig{Budget: time.Second}", 1)
	replacement = strings.Replace(replacement, "BreakerConfig{", "BreakerConfig{Budget: time.Second, ", 1)
	kit.Write(t, dir+"/main.go", fmt.Sprintf(embedder, wrapper, store, replacement+core[strings.Index(core, "recovery :="):]))
	// These have the versions of the checkout, so nothing is downloaded.
	kit.Write(t, dir+"/go.mod", strings.Replace(kit.Read(t, root+"/go.mod"), module, "example.com/embedder", 1))
	kit.Write(t, dir+"/go.sum", kit.Read(t, root+"/go.sum"))
	kit.Output(t, "go", "-C", dir, "mod", "edit", "-require", module+"@v0.0.0", "-replace", module+"="+root)
	kit.Output(t, "go", "-C", dir, "build", "-o", "embedder")
	return filepath.Join(dir, "embedder")
}

func TestEmbedding_LimitsBehindEnvoyAlsoWhileItsStoreFails(t *testing.T) {
	t.Parallel()
	const policies = `domain: shop
policies:
- {endpoint_id: closed, match: {path: /closed}, per: {user: {header: x-user}}, sliding_window: {limit: 2, window: 1d}, fail_mode: fail_closed}
- {endpoint_id: open, match: {path: /open}, token_bucket: {rate: 100/s}, fail_mode: fail_open, fallback_rate_per_process: 1/h}
`
	dir, grpc, admin, edge := t.TempDir(), kit.Address(t), kit.Address(t), kit.Address(t)
	file := dir + "/policies.yaml"
	kit.Write(t, file, policies)
	program := kit.Start(t, lab.Command{Name: "embedder", Path: buildEmbedder(t, dir), Args: []string{dir, grpc}})
	base := kit.Bootstrap(admin, edge, kit.Backend(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
	kit.Envoy(t, admin, kit.Generate(t, kit.Binary(t), file, grpc, base))
	client, users := kit.Client{URL: "http://" + edge}, 0
	newUser := func() string {
		users++
		return client.Send(t, "/closed", fmt.Sprint("x-user: ", users)).String()
	}
	labtest.Eventually(t, "a user is limited", func() bool { return newUser() == "200 1" })
	client.Want(t, "200 1, 200 0, 429", "/closed", "x-user: ada")

	kit.Write(t, dir+"/down", "")
	labtest.Eventually(t, "the breaker opens", func() bool {
		return newUser() == "503" && strings.Contains(program.Log(), "CIRCUIT_OPEN")
	})
	client.Want(t, "200, 429", "/open")

	kit.Check(t, os.Remove(dir+"/down"))
	kit.Write(t, file, strings.Replace(policies, "limit: 2", "limit: 9", 1))
	labtest.Eventually(t, "the store and the new limit are used", func() bool { return newUser() == "200 8" })
}
