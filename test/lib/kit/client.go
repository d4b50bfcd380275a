package kit

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Client sends HTTP requests without a body. A request is written "/path" or "POST /path", and a header "name: value".
// The zero value takes whole URLs in place of paths.
type Client struct {
	// URL comes before each path, such as "http://127.0.0.1:10000".
	URL string
	// HTTP sends the requests; the default is http.DefaultClient, which follows redirects.
	HTTP *http.Client
}

// Reply is a whole response.
type Reply struct {
	Status int
	Header http.Header
	Body   string
}

// String is the status, and for an allowed request that the service has counted also what is left, as in "200 9".
func (r Reply) String() string {
	if left := r.Header.Get("X-Ratelimit-Remaining"); left != "" && r.Status < http.StatusBadRequest {
		return fmt.Sprint(r.Status, " ", left)
	}
	return fmt.Sprint(r.Status)
}

// Send sends a request that must get a response.
func (c Client) Send(t testing.TB, request string, headers ...string) Reply {
	t.Helper()
	reply, err := c.Try(t.Context(), request, headers...)
	Check(t, err)
	return reply
}

// Try sends a request that may get no response, in which case the status is 0. It waits for at most labtest.Timeout.
func (c Client) Try(ctx context.Context, request string, headers ...string) (Reply, error) {
	ctx, cancel := context.WithTimeout(ctx, labtest.Timeout)
	defer cancel()
	response, err := c.do(ctx, request, headers)
	if err != nil {
		return Reply{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return Reply{Status: response.StatusCode, Header: response.Header, Body: string(body)}, err
}

// Open returns as soon as the headers of the response are there. The request lasts until the body is closed, or the
// test ends.
func (c Client) Open(t testing.TB, request string, headers ...string) *http.Response {
	t.Helper()
	response, err := c.do(t.Context(), request, headers)
	Check(t, err)
	return response
}

func (c Client) do(ctx context.Context, request string, headers []string) (*http.Response, error) {
	method, path, hasMethod := strings.Cut(request, " ")
	if !hasMethod {
		method, path = http.MethodGet, request
	}
	r, err := http.NewRequestWithContext(ctx, method, c.URL+path, nil)
	if err != nil {
		return nil, err
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Add(name, value)
	}
	r.Host = r.Header.Get("Host") // net/http ignores the header, and takes the URL's host if this is empty.
	return cmp.Or(c.HTTP, http.DefaultClient).Do(r)
}

// Want sends a request once for each of the replies, like "200 1, 200 0, 429". It returns the last one.
func (c Client) Want(t testing.TB, replies, request string, headers ...string) (last Reply) {
	t.Helper()
	Want(t, replies, fmt.Sprintf("%q %.80q", request, headers), func() string {
		last = c.Send(t, request, headers...)
		return last.String()
	})
	return last
}

// Want is Client.Want for a test that sends its requests in another way.
func Want(t testing.TB, replies, what string, send func() string) {
	t.Helper()
	var all []string
	for range strings.SplitSeq(replies, ", ") {
		all = append(all, send())
	}
	if got := strings.Join(all, ", "); got != replies {
		t.Errorf("%s: got %s, want %s", what, got, replies)
	}
}

// Page returns a page of the admin port at host:port, which must answer 200. It also works in a Cleanup.
func Page(t testing.TB, admin, path string) string {
	t.Helper()
	reply, err := Client{URL: "http://" + admin}.Try(context.WithoutCancel(t.Context()), path)
	if err != nil || reply.Status != http.StatusOK {
		t.Fatalf("%s%s: status %d, %v\n%s", admin, path, reply.Status, err, reply.Body)
	}
	return reply.Body
}

// AwaitPage waits until a page of the admin port at host:port has a text. The port need not listen yet.
func AwaitPage(t testing.TB, admin, path, text string) {
	t.Helper()
	labtest.Eventually(t, fmt.Sprintf("%q in %s%s", text, admin, path), func() bool {
		reply, err := Client{URL: "http://" + admin}.Try(t.Context(), path)
		return err == nil && reply.Status == http.StatusOK && strings.Contains(reply.Body, text)
	})
}

// Upload sends a POST with a body of some size, closes the connection, and returns the status. One write has the whole
// request, so Envoy reads the body before it can have an answer from the service.
func Upload(t testing.TB, conn net.Conn, path string, size int, headers ...string) int {
	t.Helper()
	defer conn.Close()
	Check(t, conn.SetDeadline(time.Now().Add(labtest.Timeout)))
	headers = append(headers, "host: localhost", fmt.Sprint("content-length: ", size))
	body := strings.Repeat("a", size)
	_, err := fmt.Fprintf(conn, "POST %s HTTP/1.1\r\n%s\r\n\r\n%s", path, strings.Join(headers, "\r\n"), body)
	Check(t, err)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	Check(t, err)
	defer response.Body.Close()
	return response.StatusCode
}

// UploadInParts sends a chunked POST with two parts, runs a function between them, and closes the connection.
func UploadInParts(t testing.TB, conn net.Conn, path, first string, between func(), second string) Reply {
	t.Helper()
	defer conn.Close()
	Check(t, conn.SetDeadline(time.Now().Add(labtest.Timeout)))
	const start = "POST %s HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n%x\r\n%s\r\n"
	_, err := fmt.Fprintf(conn, start, path, len(first), first)
	Check(t, err)
	between()
	_, err = fmt.Fprintf(conn, "%x\r\n%s\r\n0\r\n\r\n", len(second), second)
	Check(t, err)
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	Check(t, err)
	defer response.Body.Close()
	return Reply{Status: response.StatusCode, Header: response.Header}
}
