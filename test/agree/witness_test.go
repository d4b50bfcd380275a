package agree_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	alsv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	authv3 "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	logsv1 "go.opentelemetry.io/proto/otlp/collector/logs/v1"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// record has what all sides have seen of one request, under names like "backend header x-user".
type record map[string]string

// witness is the backend, the authorization service, the external processor and the collector of logs. It keeps a
// record for each value of the header x-trace.
type witness struct {
	logsv1.UnimplementedLogsServiceServer
	http, grpc string            // the addresses
	tokens     map[string]string // by issuer
	// plainListener is the address of a listener without filters, in the same Envoy as the neighborhoods.
	plainListener string
	schedules     schedules

	mu      sync.Mutex
	records map[string]record
}

func newWitness(t *testing.T) *witness {
	w := &witness{records: map[string]record{}, tokens: map[string]string{}, plainListener: kit.Address(t)}
	listener, server := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	w.http, w.grpc = kit.Backend(t, w), listener.Addr().String()
	grpc_health_v1.RegisterHealthServer(server, health{witness: w})
	authv3.RegisterAuthorizationServer(server, authorizer{w})
	extprocv3.RegisterExternalProcessorServer(server, w)
	alsv3.RegisterAccessLogServiceServer(server, w)
	logsv1.RegisterLogsServiceServer(server, w)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return w
}

func (w *witness) note(trace, name, value string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.records[trace] == nil {
		w.records[trace] = record{}
	}
	w.records[trace][name] = value
}

// checkLogged returns an error until each request has its line.
func (w *witness) checkLogged(context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for trace, r := range w.records {
		if r["log details"] == "" {
			return fmt.Errorf("request %s has none: %v", trace, r)
		}
	}
	return nil
}

// take returns the records, and begins new ones.
func (w *witness) take() (all map[string]record) {
	w.mu.Lock()
	defer w.mu.Unlock()
	all, w.records = w.records, map[string]record{}
	return all
}

var times = []string{"date", "grpc-timeout", "x-amz-date", "x-envoy-expected-rq-timeout-ms", "x-envoy-upstream-service-time"}

// noteHeaders leaves out the values that depend on the time, or that are random.
func (w *witness) noteHeaders(trace, side string, headers map[string][]string) {
	for name, values := range headers {
		name, value := strings.ToLower(name), strings.Join(values, "|")
		seconds, _ := strconv.Atoi(value)
		isTime := slices.Contains(times, name) || name == "x-ratelimit-reset" && seconds > 30000
		if isTime || strings.Contains(value, "Oauth") || strings.Contains(value, "Signature=") {
			value = "varies"
		}
		w.note(trace, side+" header "+name, value)
	}
}

func (w *witness) noteBody(trace, side string, body []byte) {
	w.note(trace, side+" body", digest(body))
}

func digest(body []byte) string { return fmt.Sprintf("%d bytes, %.4x", len(body), sha256.Sum256(body)) }

func (w *witness) noteMetadata(trace, path string, fields *structpb.Struct) {
	for key, value := range fields.GetFields() {
		if inner := value.GetStructValue(); inner != nil {
			w.noteMetadata(trace, path+":"+key, inner)
		} else {
			w.note(trace, path+":"+key, fmt.Sprint(value.AsInterface()))
		}
	}
}

func isForbidden(body []byte) bool { return strings.Contains(string(body), "forbidden") }

// ServeHTTP is the backend, the authorization service below /authorize, and the token endpoint of oauth2.
func (w *witness) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/token" {
		fmt.Fprint(out, `{"access_token": "token", "expires_in": 3600}`)
		return
	}
	trace, side := r.Header.Get("X-Trace"), "backend"
	if strings.HasPrefix(r.URL.Path, "/authorize") {
		side = "authorization"
		<-w.schedules.of(trace).own.done
	} else {
		w.schedules.of(trace).forwarded.signal()
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // Envoy has rejected the request meanwhile.
	}
	w.note(trace, side+" request", r.Method+" "+r.Host+r.RequestURI)
	w.noteHeaders(trace, side, r.Header)
	w.noteBody(trace, side, body)
	if side == "authorization" {
		authorize(out, r.Header.Get("X-Verdict"), body)
	} else {
		respond(out, r)
	}
}

func authorize(out http.ResponseWriter, verdict string, body []byte) {
	switch {
	case verdict == "deny" || isForbidden(body):
		out.WriteHeader(http.StatusForbidden)
	case verdict == "limit":
		out.Header().Set("X-Ratelimit-Remaining", "0")
		out.WriteHeader(http.StatusTooManyRequests)
	default:
		out.Header().Set("X-User", "ann")
	}
}

func respond(out http.ResponseWriter, r *http.Request) {
	out.Header().Set("X-Used", "1")
	if r.Header.Get("X-Own-Limit") != "" {
		out.Header().Set("X-Ratelimit-Remaining", "0")
	}
	switch code, _ := strconv.Atoi(r.Header.Get("X-Status")); {
	case r.Header.Get("Upgrade") != "":
		if conn, buffered, err := http.NewResponseController(out).Hijack(); err == nil {
			defer conn.Close()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
			_, _ = io.Copy(conn, buffered)
		}
		return
	case r.URL.Path == "/moved":
		http.Redirect(out, r, "http://shop.test/orders", http.StatusFound)
		return
	case code != 0:
		out.WriteHeader(code)
	}
	fmt.Fprint(out, strings.Repeat("This is worth compressing. ", 5))
}

// health is the gRPC backend.
type health struct {
	grpc_health_v1.UnimplementedHealthServer
	witness *witness
}

func (h health) Check(ctx context.Context, r *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	headers, _ := metadata.FromIncomingContext(ctx)
	trace := headers.Get("x-trace")[0]
	h.witness.note(trace, "backend request", "gRPC")
	h.witness.noteHeaders(trace, "backend", headers)
	h.witness.noteBody(trace, "backend", []byte(r.GetService()))
	return &grpc_health_v1.HealthCheckResponse{Status: grpc_health_v1.HealthCheckResponse_SERVING}, nil
}

// authorizer is the authorization service for gRPC.
type authorizer struct{ *witness }

func (a authorizer) Check(_ context.Context, check *authv3.CheckRequest) (*authv3.CheckResponse, error) {
	r := check.GetAttributes().GetRequest().GetHttp()
	trace, body, headers := r.GetHeaders()["x-trace"], append(r.GetRawBody(), r.GetBody()...), map[string][]string{}
	for name, value := range r.GetHeaders() {
		headers[name] = []string{value}
	}
	delete(headers, "x-envoy-auth-partial-body") // It depends on the size of the first part.
	<-a.schedules.of(trace).own.done
	a.noteHeaders(trace, "authorization", headers)
	a.noteBody(trace, "authorization", body)
	a.noteMetadata(trace, "authorization metadata script", check.GetAttributes().GetMetadataContext().GetFilterMetadata()["script"])
	if r.GetHeaders()["x-verdict"] == "deny" || isForbidden(body) {
		return &authv3.CheckResponse{Status: &status.Status{Code: int32(codes.PermissionDenied)}}, nil
	}
	return &authv3.CheckResponse{Status: &status.Status{}}, nil
}

// Process adds a header to each request.
func (w *witness) Process(stream extprocv3.ExternalProcessor_ProcessServer) error {
	var (
		trace string
		body  []byte
	)
	for {
		part, err := stream.Recv()
		if err != nil {
			return err
		}
		answer := &extprocv3.ProcessingResponse{Response: &extprocv3.ProcessingResponse_RequestBody{RequestBody: &extprocv3.BodyResponse{}}}
		if part.GetRequestHeaders() != nil {
			headers := map[string][]string{}
			for _, h := range part.GetRequestHeaders().GetHeaders().GetHeaders() {
				headers[h.GetKey()] = append(headers[h.GetKey()], string(h.GetRawValue()))
			}
			trace = headers["x-trace"][0]
			<-w.schedules.of(trace).own.done
			w.noteHeaders(trace, "processor", headers)
			added := []*corev3.HeaderValueOption{{Header: &corev3.HeaderValue{Key: "x-processed", RawValue: []byte("yes")}}}
			answer.Response = &extprocv3.ProcessingResponse_RequestHeaders{RequestHeaders: &extprocv3.HeadersResponse{
				Response: &extprocv3.CommonResponse{HeaderMutation: &extprocv3.HeaderMutation{SetHeaders: added}},
			}}
		} else {
			<-w.schedules.of(trace).processor.done
		}
		if body = append(body, part.GetRequestBody().GetBody()...); part.GetRequestBody().GetEndOfStream() {
			w.noteBody(trace, "processor", body)
		}
		if err := stream.Send(answer); err != nil {
			return err
		}
	}
}

// StreamAccessLogs receives the log that has all metadata.
func (w *witness) StreamAccessLogs(stream alsv3.AccessLogService_StreamAccessLogsServer) error {
	for {
		message, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, entry := range message.GetHttpLogs().GetLogEntry() {
			trace, common := entry.GetRequest().GetRequestHeaders()["x-trace"], entry.GetCommonProperties()
			details := entry.GetResponse().GetResponseCodeDetails()
			if details == "internal_redirect" {
				continue // The target has a line too.
			}
			for namespace, fields := range common.GetMetadata().GetFilterMetadata() {
				w.noteMetadata(trace, "metadata "+namespace, fields)
			}
			w.note(trace, "log route", common.GetRouteName())
			w.note(trace, "log details", fmt.Sprint(details, " ", common.GetResponseFlags(), " ", common.GetUpstreamCluster()))
		}
	}
}

// Export receives the log that has chosen fields.
func (w *witness) Export(_ context.Context, r *logsv1.ExportLogsServiceRequest) (*logsv1.ExportLogsServiceResponse, error) {
	for _, resource := range r.GetResourceLogs() {
		for _, scope := range resource.GetScopeLogs() {
			for _, line := range scope.GetLogRecords() {
				if strings.HasPrefix(line.GetAttributes()[0].GetValue().GetStringValue(), "internal_redirect") {
					continue
				}
				for _, field := range slices.Backward(line.GetAttributes()) { // The first one tells that the line is there.
					if value := field.GetValue().GetStringValue(); value != "-" && value != "" {
						w.note(line.GetBody().GetStringValue(), field.GetKey(), value)
					}
				}
			}
		}
	}
	return &logsv1.ExportLogsServiceResponse{}, nil
}
