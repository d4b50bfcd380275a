// Command answers records what a rate limit service answers to generated requests. The answers of
// envoyproxy/ratelimit are in a file for each mode, such as answers.txt, and a test compares those of this service with
// them. They are of its commit f2fb157 (July 2026) with pull request 1140, which gives hits back.
//
//	answers config DIR                writes the configuration that the service has to run with
//	answers record HOST:PORT [MODE]   asks it, and prints each request and its answer
//
// The service needs an empty Redis each time. To record envoyproxy/ratelimit, run it with RUNTIME_ROOT=DIR,
// RUNTIME_SUBDIRECTORY=., RUNTIME_APPDIRECTORY=., RUNTIME_WATCH_ROOT=false, USE_STATSD=false, its Redis, and the
// variable of the mode.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"time"

	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// plain is the mode that changes no answer. The others are asked only about the domains that mix all kinds of rules.
const plain = "answers"

// modes has the variable that is true in each mode.
var modes = map[string]string{
	plain:      "MERGE_DOMAIN_CONFIG",
	"spared":   "STOP_CACHE_KEY_INCREMENT_WHEN_OVERLIMIT",
	"quotas":   "QUOTA_MODE",
	"shadow":   "SHADOW_MODE",
	"metadata": "RESPONSE_DYNAMIC_METADATA",
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var err error
	mode := plain
	if len(os.Args) > 3 {
		mode = os.Args[3]
	}
	switch {
	case len(os.Args) == 3 && os.Args[1] == "config":
		err = writeConfig(os.Args[2])
	case len(os.Args) >= 3 && os.Args[1] == "record" && modes[mode] != "":
		var text string
		text, err = record(ctx, os.Args[2], mode)
		fmt.Print(text)
	default:
		err = fmt.Errorf("usage: answers config DIR | answers record HOST:PORT [MODE]")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "answers:", err)
		os.Exit(1)
	}
}

func writeConfig(dir string) error {
	for _, d := range domains() {
		if err := os.WriteFile(filepath.Join(dir, d.name+".yaml"), []byte(d.config), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// record asks the service at addr everything. It returns a line for each request.
func record(ctx context.Context, addr, mode string) (string, error) {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	client := rlsv3.NewRateLimitServiceClient(conn)
	var b strings.Builder
	for _, d := range domains() {
		if mode != plain && !d.mixed {
			continue
		}
		lines, err := d.ask(ctx, client)
		if err != nil {
			return "", err
		}
		b.WriteString(lines)
	}
	return b.String(), nil
}

// ask sends the requests one after the other, and again if a window ended meanwhile: then all counters are new.
func (d domain) ask(ctx context.Context, client rlsv3.RateLimitServiceClient) (string, error) {
	for {
		begin := time.Now()
		if left := d.window - time.Duration(begin.UnixNano())%d.window; left < min(d.window/2, 10*time.Second) {
			select {
			case <-time.After(left):
				continue
			case <-ctx.Done():
				return "", ctx.Err()
			}
		}
		var b strings.Builder
		for _, r := range d.requests {
			sent := time.Now()
			answer, err := client.ShouldRateLimit(ctx, r)
			if ctx.Err() != nil {
				return "", ctx.Err()
			}
			fmt.Fprintf(&b, "%s => %s\n", question(r), result(answer, err, sent))
		}
		if time.Now().UnixNano()/int64(d.window) == begin.UnixNano()/int64(d.window) {
			return b.String(), nil
		}
	}
}

// question is a request as people write it: "d07 hits=2 | a=x b=y limit=3/HOUR | a=x hits=0".
func question(r *rlsv3.RateLimitRequest) string {
	text := r.GetDomain()
	if r.GetHitsAddend() > 0 {
		text += fmt.Sprint(" hits=", r.GetHitsAddend())
	}
	for _, d := range r.GetDescriptors() {
		text += " |"
		for _, e := range d.GetEntries() {
			text += " " + e.GetKey() + "=" + e.GetValue()
		}
		if l := d.GetLimit(); l != nil {
			text += fmt.Sprintf(" limit=%d/%s", l.GetRequestsPerUnit(), l.GetUnit())
		}
		if hits := d.GetHitsAddend(); hits != nil {
			text += fmt.Sprint(" hits=", hits.GetValue())
		}
		if d.GetIsNegativeHits() {
			text += " negative"
		}
	}
	return text
}

// result is an answer: the overall code, and the status of each descriptor as "OK 1 of 3/HOUR name", where 1 remains.
// This service also says why a request can never be admitted.
func result(r *rlsv3.RateLimitResponse, err error, sent time.Time) string {
	if err != nil {
		return "error " + status.Code(err).String()
	}
	text := r.GetOverallCode().String()
	cause := r.GetDynamicMetadata().GetFields()["cause"].GetStringValue()
	if cause == "blocked" || cause == "cost_above_max" {
		text += " " + cause
	}
	for _, s := range r.GetStatuses() {
		text += " | " + s.GetCode().String()
		if s.GetLimitRemaining() > 0 || s.GetCurrentLimit() != nil {
			text += fmt.Sprint(" ", s.GetLimitRemaining())
		}
		if l := s.GetCurrentLimit(); l != nil {
			text += strings.TrimRight(fmt.Sprintf(" of %d/%s %s", l.GetRequestsPerUnit(), l.GetUnit(), l.GetName()), " ")
		}
		if !resetsWithWindow(s, sent) {
			text += " resets in " + s.GetDurationUntilReset().AsDuration().String()
		}
	}
	if fields := r.GetDynamicMetadata().AsMap(); fields["domain"] != nil {
		text += fmt.Sprint(" # ", fields["domain"], " ", fields["hitsAddend"], fields["descriptors"], fields["metadata"])
	}
	return text
}

// resetsWithWindow is whether duration_until_reset is what remains of the limit's window, in whole seconds, or
// missing where there is no limit.
func resetsWithWindow(s *rlsv3.RateLimitResponse_DescriptorStatus, sent time.Time) bool {
	reset := s.GetDurationUntilReset()
	if s.GetCurrentLimit() == nil {
		return reset == nil
	}
	for _, w := range windows {
		if w.unit != s.GetCurrentLimit().GetUnit().String() {
			continue
		}
		length := int64(w.length / time.Second)
		for now := sent.Unix(); now <= time.Now().Unix(); now++ {
			if reset.GetNanos() == 0 && reset.GetSeconds() == length-now%length {
				return true
			}
		}
	}
	return false
}
