package world

import (
	"cmp"
	"context"
	"fmt"
	"math/bits"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	grpcmetadata "google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// This file plays the generated filters of the stage after authentication, or a hand-written one.
// test/generate has the real ones.

// envoyTimeout is the timeout of those filters.
const envoyTimeout = 250 * time.Millisecond

// repeatHeader is in an answer that asks Envoy to repeat the call.
const repeatHeader = "x-envoy-ratelimited"

// addressOf returns one of the addresses of a user. An even user has a /24, also through NAT64, and an odd one a /48.
func addressOf(user int, at time.Duration) string {
	host := 1 + at.Microseconds()%251
	if user%2 == 1 {
		return fmt.Sprintf("2001:db8:%x:%x::1", user, host)
	}
	return fmt.Sprintf("%s10.0.%d.%d", [...]string{"", "::ffff:", "64:ff9b::"}[host%3], user, host)
}

// CauseDead is the cause of a call at the end of a request that no live replica has answered.
const CauseDead = "replica-death"

func userName(user int) string { return "u" + strconv.Itoa(user) }

// accountName is the name of the user, in a case that depends on the time of the request.
func accountName(record *Record) string {
	return [...]string{"u", "U"}[bits.OnesCount64(uint64(record.At))%2] + strconv.Itoa(record.User)
}

// connectEnvoy returns Envoy's connection to a replica. It is opened by Connect.
func (r *run) connectEnvoy(address string) (*grpc.ClientConn, error) {
	host := r.network.Host(ipOf(envoyRole, 0, 0))
	return grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return host.DialContext(ctx, "tcp", address)
		}),
		// Like Envoy, it sends no pings to estimate the bandwidth, and keeps idle connections.
		grpc.WithStaticStreamWindowSize(1<<20), grpc.WithStaticConnWindowSize(1<<20), grpc.WithIdleTimeout(0),
	)
}

// proxy does what Envoy does for one request.
func (r *run) proxy(request Request) Record {
	record := Record{Request: request}
	metadata := r.decide(&record)
	if record.Answer != Allowed {
		return record
	}
	time.Sleep(record.Delay + request.Runs)
	record.Ended = r.now()
	for i, replica := range r.replicas {
		if metadata["late_replica"].GetStringValue() == replica.address(grpcPort) {
			record.EndReplica = i
		}
	}
	end := r.endDescriptors(&record, metadata)
	if end != nil && !request.LosesEnd {
		r.reportEnd(&record, end)
	}
	record.Settled = r.now()
	// Neither a hand-written filter repeats, nor the one that returns an end to its replica.
	if record.NeedsRepeat && metadata["late"].GetStringValue() != "" {
		r.repeatEnd(&record, end)
	}
	return record
}

// decide makes the call at the start of a request, and returns the metadata of the answer.
func (r *run) decide(record *Record) map[string]*structpb.Value {
	ctx, hangUp := context.WithCancel(context.Background())
	defer hangUp()
	if record.HangsUp > 0 {
		defer time.AfterFunc(record.HangsUp, hangUp).Stop()
	}
	p := r.choose(record.Replica)
	if p == nil {
		record.Answer, record.Answered = Unanswered, r.now()
		return nil
	}
	response, err := p.call(ctx, r.requestDescriptors(record))
	metadata := response.GetDynamicMetadata().GetFields()
	for _, key := range []string{"delay_2", "delay_1", "delay_0"} {
		digit, _ := strconv.Atoi(metadata[key].GetStringValue())
		record.Delay = 16*record.Delay + time.Duration(digit)*5*time.Millisecond
	}
	record.Replica, record.Answered = p.index, r.now()
	record.Policy, record.Cause = metadata["endpoint_id"].GetStringValue(), metadata["cause"].GetStringValue()
	record.Degraded = metadata["degraded"].GetBoolValue()
	record.Headers, record.Body = headersOf(response), string(response.GetRawBody())
	switch {
	case err != nil && ctx.Err() != nil:
		record.Answer = HungUp
	case status.Code(err) == codes.FailedPrecondition:
		record.Answer, record.Degraded, record.Cause = Unavailable, true, causeOf(err)
	case err != nil:
		record.Answer = Unanswered
		p.mustBeDead(err)
	case response.GetOverallCode() == ratelimitv3.RateLimitResponse_OVER_LIMIT:
		record.Answer, record.RetryAfter = Denied, r.retryAfter(record.Headers)
		record.DeniedWith, _ = strconv.Atoi(metadata["denial_status"].GetStringValue())
	case metadata["late_mark"].GetStringValue() == "refused":
		record.Answer = Unavailable
	default:
		record.Answer = Allowed
	}
	return metadata
}

// headersOf returns the headers that the filters give the client.
func headersOf(response *ratelimitv3.RateLimitResponse) map[string]string {
	headers := map[string]string{}
	for _, header := range response.GetResponseHeadersToAdd() {
		headers[header.GetKey()] = header.GetValue()
	}
	for name, key := range map[string]string{
		"limit": match.MetadataLimit, "remaining": match.MetadataRemaining, "reset": match.MetadataReset,
	} {
		if value := response.GetDynamicMetadata().GetFields()[key]; value != nil {
			headers["x-ratelimit-"+name] = value.GetStringValue()
		}
	}
	return headers
}

// number returns the value of a header, which is empty if the header is missing.
func number(n int64, isMissing bool) string {
	if isMissing {
		return ""
	}
	return strconv.FormatInt(n, 10)
}

// causeOf reads the error by which a policy fails closed. Its message has the cause in parentheses.
func causeOf(err error) string {
	_, rest, _ := strings.Cut(status.Convert(err).Message(), "(")
	cause, _, _ := strings.Cut(rest, ")")
	return cause
}

func (r *run) requestDescriptors(record *Record) []*commonv3.RateLimitDescriptor {
	if r.history.Descriptors != nil {
		return r.handWritten(record, func(d Descriptor) int64 { return d.Hits })
	}
	user, pages := userName(record.User), number(record.Pages, record.Pages == 0)
	entries := []string{
		"ratelimit.request", "late", "mark", "metadata", "method", "POST", "host", domain,
		"path", record.Path + r.history.PathEnding, "header.user-agent", "Bot" + record.Path,
		"metadata_values.route:name", `{"value":"` + record.Path + `"}`,
		"client_address", addressOf(record.User, record.At), "header.x-user", user, "first.x-user", user,
		"header.x-account", accountName(record), "first.x-account", accountName(record),
		"header.x-pages", pages, "header.x-model", record.Model,
		"at_end", "response_header.x-tokens response_header.grpc-status details " +
			"response_metadata.llm:tokens response_metadata.llm:cached response_metadata.llm:done",
	}
	if first, _, _ := strings.Cut(record.Model, ","); first != "" {
		entries = append(entries, "first.x-model", first)
	}
	if pages != "" {
		entries = append(entries, "first.x-pages", pages)
	}
	if r.history.EndsGoBack {
		entries = append(entries, "ends_back", "true")
	}
	if !record.CannotWait {
		entries = append(entries, "can_wait", "true")
	}
	return []*commonv3.RateLimitDescriptor{descriptor(entries...)}
}

// endDescriptors returns those of the call at the end of a request, and nil if Envoy makes none.
func (r *run) endDescriptors(record *Record, metadata map[string]*structpb.Value) []*commonv3.RateLimitDescriptor {
	if receipt := metadata["late"].GetStringValue() + metadata["late_replica_receipt"].GetStringValue(); receipt != "" {
		details := "via_upstream"
		if record.IsCutOff {
			details = "downstream_remote_disconnect"
		}
		return []*commonv3.RateLimitDescriptor{descriptor(
			"ratelimit.receipt", receipt, "status", strconv.Itoa(record.Status), "details", details, "reached", "true",
			"response_metadata.llm:tokens", number(record.Tokens, record.LacksTokens),
			"response_metadata.llm:cached", number(record.Cached, record.LacksTokens),
			"present.llm:done", number(1, !record.IsDone),
			"method", "POST", "response_header.x-tokens", number(record.Tokens, record.LacksTokens),
		)}
	}
	return r.handWritten(record, func(d Descriptor) int64 {
		if !d.Releases {
			return 0
		}
		return -int64(metadata["metadata"].GetStructValue().GetFields()["running"].GetNumberValue())
	})
}

// handWritten returns the descriptors of the history for a request, except those without hits.
func (r *run) handWritten(record *Record, hitsOf func(Descriptor) int64) (all []*commonv3.RateLimitDescriptor) {
	for _, d := range r.history.Descriptors {
		if hits := hitsOf(d); hits != 0 && (d.Path == "" || d.Path == record.Path) {
			user := userName(record.User)
			if d.ChangesCase {
				user = accountName(record)
			}
			sent := descriptor("endpoint_id", d.Policy, d.Key, user)
			sent.HitsAddend, sent.IsNegativeHits = wrapperspb.UInt64(uint64(max(hits, -hits))), hits < 0
			all = append(all, sent)
		}
	}
	return all
}

// descriptor takes keys and values in turn.
func descriptor(entries ...string) *commonv3.RateLimitDescriptor {
	d := &commonv3.RateLimitDescriptor{}
	for entry := range slices.Chunk(entries, 2) {
		d.Entries = append(d.Entries, &commonv3.RateLimitDescriptor_Entry{Key: entry[0], Value: entry[1]})
	}
	return d
}

func (r *run) retryAfter(headers map[string]string) time.Duration {
	seconds, err := strconv.Atoi(cmp.Or(headers["retry-after"], "0"))
	r.must(err)
	return time.Duration(seconds) * time.Second
}

// reportEnd makes the call at the end of a request.
func (r *run) reportEnd(record *Record, end []*commonv3.RateLimitDescriptor) {
	p := r.choose(record.EndReplica)
	if p == nil {
		record.EndDegraded, record.EndCause = true, CauseDead
		return
	}
	record.EndReplica = p.index
	var header grpcmetadata.MD
	response, err := p.call(context.Background(), end, grpc.Header(&header))
	record.NeedsRepeat = header[repeatHeader] != nil
	switch status.Code(err) {
	case codes.OK:
		metadata := response.GetDynamicMetadata().GetFields()
		record.EndDegraded, record.EndCause = metadata["degraded"].GetBoolValue(), metadata["cause"].GetStringValue()
	case codes.FailedPrecondition:
		record.EndDegraded, record.EndCause = true, causeOf(err)
	default:
		record.EndDegraded, record.EndCause = true, CauseDead
		p.mustBeDead(err)
	}
}

// repeatEnd sends the call at the end of a request again, with Envoy's default back-off, each time to a random replica.
// It stops if an answer does not ask for that, and when the call times out.
func (r *run) repeatEnd(record *Record, end []*commonv3.RateLimitDescriptor) {
	const maxRetries, baseInterval = 10, 25 * time.Millisecond
	for retry := range maxRetries {
		time.Sleep(r.noise(min(baseInterval<<retry, 10*baseInterval)))
		p := r.choose(int(r.noise(time.Duration(len(r.replicas)))))
		if p == nil || r.now() > record.Ended+envoyTimeout {
			return
		}
		repeat := Repeat{Replica: p.index, At: r.now()}
		var header grpcmetadata.MD
		response, err := p.call(context.Background(), end, grpc.Header(&header))
		if err != nil && status.Code(err) != codes.FailedPrecondition {
			p.mustBeDead(err)
		}
		isAsked := header[repeatHeader] != nil
		isDegraded := err != nil || response.GetDynamicMetadata().GetFields()["degraded"].GetBoolValue()
		repeat.Answered, repeat.HasRedis = r.now(), !isAsked && !isDegraded
		record.Repeats = append(record.Repeats, repeat)
		if !isAsked {
			return
		}
	}
}

// choose returns the process of the first replica from the preferred one on that is ready, or nil if none is.
func (r *run) choose(preferred int) *process {
	for i := range r.replicas {
		if p := r.replicas[(preferred+i)%len(r.replicas)].current(); p != nil && p.readyAt <= r.now() && !p.isDead.Load() {
			return p
		}
	}
	return nil
}

func (p *process) call(
	ctx context.Context, descriptors []*commonv3.RateLimitDescriptor, options ...grpc.CallOption,
) (*ratelimitv3.RateLimitResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, envoyTimeout)
	defer cancel()
	return ratelimitv3.NewRateLimitServiceClient(p.envoy).ShouldRateLimit(ctx,
		&ratelimitv3.RateLimitRequest{Domain: domain, Descriptors: descriptors}, options...)
}

// mustBeDead fails the test if a call has failed although the process lives.
func (p *process) mustBeDead(err error) {
	if !p.isDead.Load() {
		p.run.must(fmt.Errorf("a call to replica %d has failed: %w", p.index, err))
	}
}
