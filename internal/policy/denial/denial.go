// Package denial describes what a denied client gets, over HTTP and over gRPC.
package denial

import (
	"cmp"
	"errors"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Statuses are those that any policy or override can choose besides 429. A generated proxy has a reply mapper for each.
// A policy can also choose 411, for which only a proxy that was generated with such a policy has one.
var Statuses = []int{http.StatusUnauthorized, http.StatusPaymentRequired, http.StatusForbidden}

// MetadataStatus is the key of the dynamic metadata that has such a status as text.
const MetadataStatus = "denial_status"

// Response is the field response of a policy or an override. What it does not set is zero.
type Response struct {
	Status            int
	Body, ContentType string
	// Headers are sorted by name.
	Headers []Header
	// Jitter bounds the random time that is added to a wait. For a concurrency limit, that is the whole wait.
	Jitter time.Duration
	// HidesNumbers keeps the limit and what is left of it from clients. No override sets it.
	HidesNumbers bool
}

// Header is a header of a response. Its name is in lower case.
type Header struct{ Name, Value string }

// HasOwnStatus tells whether r has one of Statuses, or 411.
func (r *Response) HasOwnStatus() bool {
	return slices.Contains(Statuses, r.Status) || r.Status == http.StatusLengthRequired
}

// With returns r with the fields that an override sets. The override can be nil.
func (r Response) With(o *Response) Response {
	if o == nil {
		return r
	}
	r.Status, r.Jitter = cmp.Or(o.Status, r.Status), cmp.Or(o.Jitter, r.Jitter)
	if o.Body != "" {
		r.Body, r.ContentType = o.Body, o.ContentType
	}
	if o.Headers != nil {
		r.Headers = o.Headers
	}
	return r
}

// Names of the headers that would break a response, or that others set.
var (
	framingHeaders = []string{
		"connection", "content-encoding", "content-length", "host", "keep-alive", "proxy-connection", "te", "trailer",
		"transfer-encoding", "upgrade",
	}
	ownHeaders = []string{
		"date", "server", "x-ratelimit-decision", "x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset",
	}
)

// nameForm is what gRPC accepts, which is less than HTTP does.
var nameForm = regexp.MustCompile(`^[a-z0-9._-]+$`)

// CheckName tells why a policy cannot add a header with this name, which is in lower case.
func CheckName(name string) error {
	switch {
	case !nameForm.MatchString(name):
		return errors.New("is no name of a header: use letters, digits and hyphens")
	case slices.Contains(framingHeaders, name):
		return errors.New("would break the response: remove it")
	case strings.HasSuffix(name, "-bin"):
		return errors.New("would break the response for gRPC clients, which decode such a header: rename it")
	case name == "retry-after":
		return errors.New("is set by the service when it knows the wait: remove it. " +
			"To send it with a denial by running, write response: {jitter: 5s}")
	case slices.Contains(ownHeaders, name), strings.HasPrefix(name, "grpc-"), strings.HasPrefix(name, "x-envoy-"):
		return errors.New("is set by the service or by Envoy: remove it")
	default:
		return nil
	}
}

// IsValidValue tells whether every HTTP and gRPC client accepts a text as the value of a header.
func IsValidValue(text string) bool {
	return text == strings.TrimSpace(text) && !strings.ContainsFunc(text, func(c rune) bool { return c < ' ' || c > '~' })
}
