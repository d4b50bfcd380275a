package guides_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// These tests check what uploads.md says and its commands do not show.

// uploadSize is more than the buffers of the kernel hold, and less than the guide's max_request_bytes.
const uploadSize = 30_000_000

// uploadProxy is an Envoy with one setting of the guide. It denies every request.
type uploadProxy struct{ edge, admin string }

func startUploadProxy(t *testing.T, policies, service, old, replacement string) uploadProxy {
	addrs := kit.Addresses(t, 3)
	config := strings.Replace(kit.Bootstrap(addrs[1], addrs[0], addrs[2]), old, replacement, 1)
	kit.Envoy(t, addrs[1], kit.Generate(t, kit.Binary(t), policies, service, config))
	return uploadProxy{edge: addrs[0], admin: addrs[1]}
}

// begin sends the headers of an upload.
func (p uploadProxy) begin(t *testing.T, size int, headers string) net.Conn {
	conn, err := net.Dial("tcp", p.edge)
	kit.Check(t, err)
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(labtest.Timeout))
	fmt.Fprintf(conn, "POST /upload HTTP/1.1\r\nhost: localhost\r\ncontent-length: %d\r\n%s\r\n", size, headers)
	return conn
}

func (p uploadProxy) allocated(t *testing.T) int {
	var memory struct {
		Allocated int `json:"allocated,string"`
	}
	kit.Check(t, json.Unmarshal([]byte(kit.Page(t, p.admin, "/memory")), &memory))
	return memory.Allocated
}

func wantStatus(t *testing.T, conn net.Conn, want int) {
	t.Helper()
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || response.StatusCode != want {
		t.Errorf("got %+v, %v, want %d", response, err, want)
	}
}

func TestUploads_AreDeniedAsTheGuideSays(t *testing.T) {
	t.Parallel()
	const (
		filters = "http_filters:"
		expect  = "expect: 100-continue\r\n"
		buffer  = `
          - {name: buffer, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.buffer.v3.Buffer, max_request_bytes: 33554432}}`
	)
	// No upload fits this limit.
	policies := kit.TempFile(t, "uploads.yaml", strings.Replace(kit.Read(t, root+"docs/guides/uploads.yaml"), "50000000", "1000", 1))
	body := make([]byte, uploadSize)
	for status, service := range map[int]string{
		http.StatusTooManyRequests:    kit.Service(t, kit.Address(t), policies, kit.Redis(t)).GRPC,
		http.StatusServiceUnavailable: kit.Address(t),
	} {
		t.Run(fmt.Sprint(status, " by default"), func(t *testing.T) {
			t.Parallel()
			p := startUploadProxy(t, policies, service, filters, filters)
			wantStatus(t, p.begin(t, uploadSize, expect), http.StatusContinue)
			const endless = 999_999_999
			conn := p.begin(t, endless, "")
			var err error
			for sent := 0; sent+uploadSize < endless && err == nil; sent += uploadSize {
				_, err = conn.Write(body)
			}
			if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("sending the body: got %v, want a reset", err)
			}
		})
		t.Run(fmt.Sprint(status, " with proxy_100_continue"), func(t *testing.T) {
			t.Parallel()
			p := startUploadProxy(t, policies, service, filters, "proxy_100_continue: true\n          "+filters)
			wantStatus(t, p.begin(t, uploadSize, expect), status)
		})
		t.Run(fmt.Sprint(status, " with the buffer filter"), func(t *testing.T) {
			t.Parallel()
			p := startUploadProxy(t, policies, service, filters, "proxy_100_continue: true\n          "+filters+buffer)
			before, conn := p.allocated(t), p.begin(t, uploadSize, expect)
			_, err := conn.Write(body[1:])
			kit.Check(t, err)
			labtest.Eventually(t, "Envoy to hold the body", func() bool { return p.allocated(t)-before > uploadSize*9/10 })
			_, err = conn.Write(body[:1])
			kit.Check(t, err)
			wantStatus(t, conn, status) // No 100 comes first.

			conn = p.begin(t, 2*uploadSize, "")
			go func() { _, _ = conn.Write(make([]byte, 33554432+1)) }() // Envoy may close the connection first.
			wantStatus(t, conn, http.StatusRequestEntityTooLarge)
		})
	}
}
