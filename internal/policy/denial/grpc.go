package denial

import (
	"encoding/base64"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
)

// LongWait is the longest that a gRPC client is asked to wait. One that waited longer would report DEADLINE_EXCEEDED,
// which hides the denial.
const LongWait = time.Minute

// The headers from which gRPC clients learn when to retry. A retry policy reads the first, and OpenTelemetry's
// exporters read the second.
const (
	PushbackHeader = "grpc-retry-pushback-ms"
	DetailsHeader  = "grpc-status-details-bin"
)

// NoRetry is the value of PushbackHeader that tells a client to give up.
const NoRetry = "-1"

// IsGRPC tells whether Envoy answers a request of this content type in gRPC.
func IsGRPC(contentType string) bool {
	rest, ok := strings.CutPrefix(contentType, "application/grpc")
	return ok && (rest == "" || rest[0] == '+')
}

// IsGRPCWeb tells whether a content type is one of gRPC-Web. Envoy answers such a request in plain HTTP.
func IsGRPCWeb(contentType string) bool {
	return strings.HasPrefix(contentType, "application/grpc-web")
}

// Message returns the value of grpc-message for the body of a denial.
func Message(body string) string { return url.PathEscape(body) }

// Code is the status code of a gRPC call.
type Code uint64

// The codes of denials.
const (
	PermissionDenied  Code = 7
	ResourceExhausted Code = 8
	Unauthenticated   Code = 16
)

// CodeOf returns the equivalent of an HTTP status.
func CodeOf(status int) Code {
	switch status {
	case http.StatusUnauthorized:
		return Unauthenticated
	case http.StatusForbidden:
		return PermissionDenied
	default:
		return ResourceExhausted
	}
}

// Millis returns a wait in milliseconds. It rounds up, so that no client comes too early.
func Millis(wait time.Duration) int64 { return (wait + time.Millisecond - 1).Milliseconds() }

// Pushback returns the value of PushbackHeader for a wait.
func Pushback(wait time.Duration) string { return strconv.FormatInt(Millis(wait), 10) }

// maxMessage keeps the headers of a denial below 8 KiB, the most that many gRPC clients accept. They have the whole
// message already, as grpc-message.
const maxMessage = 1024

// Details returns the value of DetailsHeader: a google.rpc.Status with a google.rpc.RetryInfo. Clients prefer its
// message to grpc-message.
func Details(code Code, message string, wait time.Duration) string {
	// Neither call can fail, because the only text is valid UTF-8.
	retry, _ := anypb.New(&errdetails.RetryInfo{RetryDelay: durationpb.New(wait)})
	encoded, _ := proto.Marshal(&status.Status{
		Code: int32(code), Message: strings.ToValidUTF8(message[:min(len(message), maxMessage)], ""),
		Details: []*anypb.Any{retry},
	})
	return base64.RawStdEncoding.EncodeToString(encoded)
}
