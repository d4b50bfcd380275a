//go:build controlplane

package istio_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// These are stand-ins for the two ends of an HBONE tunnel, which is an HTTP/2 CONNECT over mTLS.

const hbonePort = "15008"

// tunnel returns a connection through the called pod's Envoy to the caller's destination.
func (c caller) tunnel(ctx context.Context, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
	transport := &http.Transport{DialContext: dialer.DialContext, TLSClientConfig: config, ForceAttemptHTTP2: true}
	outer, err := transport.NewClientConn(ctx, "https", c.to.ip+":"+hbonePort)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	resp, err := outer.RoundTrip(&http.Request{
		Method: http.MethodConnect, URL: &url.URL{Scheme: "https", Host: c.destination}, Header: http.Header{},
		Body: io.NopCloser(far),
	})
	if err != nil {
		outer.Close()
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		outer.Close()
		return nil, fmt.Errorf("%s answered CONNECT with %s", c.to.name, resp.Status)
	}
	go func() { // It ends when either side closes.
		defer outer.Close()
		defer far.Close()
		defer resp.Body.Close()
		_, _ = io.Copy(far, resp.Body)
	}()
	return near, nil
}

// startZtunnel lets a pod accept tunnels.
func (m *mesh) startZtunnel(t *testing.T, p pod) {
	t.Helper()
	own := certificate(t, m.ca, p.namespace, p.account)
	key, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	kit.Check(t, err)
	secret := file(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: own.Leaf.Raw}))+
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	run(t, lab.Listens("tcp", p.ip+":"+hbonePort), lab.Command{
		Name: "the ztunnel of " + p.name, Path: "nsenter", Args: p.enter(os.Args[0], "ztunnel", secret),
	})
}

// endTunnel connects a tunnel to its destination.
func endTunnel(w http.ResponseWriter, r *http.Request) {
	conn, err := new(net.Dialer).DialContext(r.Context(), "tcp", r.Host)
	if err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	go func() { // It ends with the request at the latest.
		defer conn.Close()
		_, _ = io.Copy(conn, r.Body)
	}()
	for buffer := make([]byte, 4096); err == nil; {
		_ = http.NewResponseController(w).Flush()
		var n int
		n, err = conn.Read(buffer)
		_, _ = w.Write(buffer[:n])
	}
}
