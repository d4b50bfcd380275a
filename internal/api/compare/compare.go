// Package compare asks a second rate limit service what this one was asked, and tells where the two disagree. It is for
// people who move from one service to another, or from one configuration to another, and want proof first.
//
// The second service never delays an answer of this one: it is asked afterwards, by a fixed number of workers, and a
// request for which there is no room is not compared.
package compare

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/honestlimit/ratelimit/pkg/rls"
)

const (
	// workers is how many requests the second service has to answer at once.
	workers = 64
	// timeout is how long it may take for one.
	timeout = time.Second
	// Requests wait for a worker, at most maxWaiting of them with at most maxBytes.
	maxWaiting = 4096
	maxBytes   = 16 << 20
)

// Result is what a comparison found.
type Result uint8

// The results.
const (
	// Same: both services admitted the request under the same limits, or both denied it.
	Same Result = 1 + iota
	// OtherLimits: both admitted it, but a descriptor has different limits, or a limit in only one of them.
	OtherLimits
	// DeniedHere: only this service denied it.
	DeniedHere
	// DeniedThere: only the second service denied it.
	DeniedThere
	// NoAnswer: the second service answered with an error or too late.
	NoAnswer
	// Skipped: the request was not compared, because too many were waiting or because Redis did not decide it here.
	Skipped
)

// Results lists every result, in order.
var Results = [...]Result{Same, OtherLimits, DeniedHere, DeniedThere, NoAnswer, Skipped}

// String names the result as the label of a metric does.
func (r Result) String() string {
	return [...]string{
		Same: "same", OtherLimits: "other_limits", DeniedHere: "denied_here", DeniedThere: "denied_there",
		NoAnswer: "no_answer", Skipped: "skipped",
	}[r]
}

// Difference is a request about which the services disagree. It has names from the configuration of Envoy and limits,
// and never the value of a descriptor.
type Difference struct {
	Result Result
	// Domain is the domain of the request, and Keys are those of the descriptor that was decided differently.
	Domain string
	Keys   []string
	// Here and There are the limits of that descriptor, such as "100 per HOUR", or "none".
	Here, There string
}

// Comparison compares the answers of this service with those of a second one.
type Comparison struct {
	conn     *grpc.ClientConn
	differed func(Difference)
	queue    chan answered
	bytes    atomic.Int64 // of the messages in queue
	results  [Skipped + 1]atomic.Uint64
}

// answered is a request that this service has answered.
type answered struct {
	request  string
	response []byte
	inShadow []int // descriptors whose limits are not in the response
}

func (a answered) size() int64 { return int64(len(a.request) + len(a.response)) }

// New returns a Comparison with the service at address, host:port or unix:PATH. Differed is told of every difference,
// by several goroutines.
func New(address string, differed func(Difference)) (*Comparison, error) {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, fmt.Errorf("compare: %w", err)
	}
	return &Comparison{conn: conn, differed: differed, queue: make(chan answered, maxWaiting)}, nil
}

// Unary is an interceptor that takes note of what this service is asked and answers.
func (c *Comparison) Unary(
	ctx context.Context, in any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (any, error) {
	request := rls.EncodedRequest(in)
	out, err := handler(ctx, in)
	if request != "" {
		c.add(answered{request, slices.Clone(rls.EncodedResponse(out)), rls.InShadow(out)})
	}
	return out, err
}

// add never blocks.
func (c *Comparison) add(a answered) {
	if c.bytes.Add(a.size()) <= maxBytes {
		select {
		case c.queue <- a:
			return
		default:
		}
	}
	c.bytes.Add(-a.size())
	c.results[Skipped].Add(1)
}

// Stats returns how often each result was found.
func (c *Comparison) Stats() map[Result]uint64 {
	now := map[Result]uint64{}
	for _, r := range Results {
		now[r] = c.results[r].Load()
	}
	return now
}

// Run asks the second service until ctx is done.
func (c *Comparison) Run(ctx context.Context) {
	defer c.conn.Close()
	var group sync.WaitGroup
	defer group.Wait()
	for range workers {
		group.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case a := <-c.queue:
					c.bytes.Add(-a.size())
					c.compare(ctx, a)
				}
			}
		})
	}
}

// compare asks the second service and counts the result.
func (c *Comparison) compare(ctx context.Context, a answered) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, here := &ratelimitv3.RateLimitRequest{}, &ratelimitv3.RateLimitResponse{}
	if proto.Unmarshal([]byte(a.request), request) != nil || proto.Unmarshal(a.response, here) != nil {
		c.results[Skipped].Add(1) // a header value that is not UTF-8: most services refuse the message
		return
	}
	there, err := ratelimitv3.NewRateLimitServiceClient(c.conn).ShouldRateLimit(ctx, request)
	d := Difference{Result: NoAnswer}
	if err == nil {
		d = difference(request, here, there, a.inShadow)
	}
	c.results[d.Result].Add(1)
	if d.Result == OtherLimits || d.Result == DeniedHere || d.Result == DeniedThere {
		c.differed(d)
	}
}

// difference compares two answers to a request. Limits are compared only if both services admit it, because a service
// need not tell them when it denies, and not for descriptors in shadow mode.
func difference(
	request *ratelimitv3.RateLimitRequest, here, there *ratelimitv3.RateLimitResponse, inShadow []int,
) Difference {
	const over = ratelimitv3.RateLimitResponse_OVER_LIMIT
	deniedHere, deniedThere := here.GetOverallCode() == over, there.GetOverallCode() == over
	d := Difference{Result: Same, Domain: clip(request.GetDomain())}
	switch {
	case here.GetOverallCode() == ratelimitv3.RateLimitResponse_UNKNOWN, // it was an error
		here.GetDynamicMetadata().GetFields()["degraded"].GetBoolValue():
		return Difference{Result: Skipped}
	case deniedHere && deniedThere:
		return d
	case deniedHere:
		d.Result = DeniedHere
	case deniedThere:
		d.Result = DeniedThere
	}
	for i := range min(len(request.GetDescriptors()), max(len(here.GetStatuses()), len(there.GetStatuses()))) {
		a, b := status(here, i), status(there, i)
		d.Here, d.There = text(a.GetCurrentLimit()), text(b.GetCurrentLimit())
		if d.Result == Same && d.Here != d.There && !slices.Contains(inShadow, i) {
			d.Result = OtherLimits
		} else if d.Result == Same || a.GetCode() == b.GetCode() {
			continue
		}
		for _, e := range request.GetDescriptors()[i].GetEntries() {
			d.Keys = append(d.Keys, clip(e.GetKey()))
		}
		break
	}
	return d
}

// status is that of descriptor i, nil if there is none.
func status(r *ratelimitv3.RateLimitResponse, i int) *ratelimitv3.RateLimitResponse_DescriptorStatus {
	if i < len(r.GetStatuses()) {
		return r.GetStatuses()[i]
	}
	return nil
}

// text writes a limit without its name, which two services may choose as they like.
func text(l *ratelimitv3.RateLimitResponse_RateLimit) string {
	if l == nil {
		return "none"
	}
	times := ""
	if n := l.GetUnitMultiplier().GetValue(); n > 1 {
		times = fmt.Sprintf("%d ", n)
	}
	return fmt.Sprintf("%d per %s%v", l.GetRequestsPerUnit(), times, l.GetUnit())
}

// clip bounds how much of a name is logged.
func clip(name string) string { return name[:min(len(name), 100)] }
