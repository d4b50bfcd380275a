package agree_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// visit is a request to a neighborhood.
type visit struct {
	path    string
	headers []string
	// issuer has signed its JWT, if it has one.
	issuer string
	// size is that of its body, which has "!" near its start and ends with the forbidden word if isForbidden.
	size                                     int
	isForbidden, isGzip, isHTTP2, hasTrailer bool
	timing                                   timing
}

const healthCheck = "/grpc.health.v1.Health/Check"

// These must reach no log.
const secretCookie, secretClaim = "secret-session", "ann@secret.test"

func drawVisits(d dice, n *neighborhood) (all []visit) {
	issuers := []string{""}
	if n.keys != nil {
		issuers = []string{"", "staff", "customers", "stranger"}
	}
	clusters := []string{"none"}
	if strings.Contains(n.routes[len(n.routes)-1], "cluster_header") {
		clusters = append(clusters, generate.Name)
	}
	for _, issuer := range issuers {
		all = append(all, visit{path: "/admin", issuer: issuer})
	}
	for _, path := range []string{
		"/orders?page=2", "/orders", "/orders", "/old/orders", "/alias", "/away", "/direct", "/moved", "/scarce", "/scarce",
		"/open", "/metered", "/metered", "/nowhere", "/socket",
	} {
		v := visit{path: path, issuer: oneOf(d, issuers[:min(3, len(issuers))]...), isHTTP2: d.oneIn(3) && path != "/socket"}
		v.headers = append(some(d, 2, "x-key: 1", "cookie: session="+secretCookie, "x-tenant: acme", "accept-encoding: gzip", "origin: http://app.test"),
			some(d, 8, "x-status: 500", "x-verdict: "+oneOf(d, "script", "deny", "limit"), "x-cluster: "+oneOf(d, clusters...),
				"x-ratelimit-own-late: decided", "x-own-limit: yes")...)
		all = append(all, v)
	}
	if n.index(login.name) >= 0 {
		all = append(all, visit{path: "/orders", headers: []string{"x-browser: yes"}})
	}
	sizes := []int{100, bufferSize * 3}
	for _, f := range n.filters {
		if f.limit > 0 && !slices.Contains(sizes, f.limit) {
			sizes = append(sizes, f.limit, f.limit+1, f.limit*3/2)
		}
	}
	upload := func(path string, size int) visit {
		return visit{path: path, issuer: issuers[min(1, len(issuers)-1)], size: size, isForbidden: d.oneIn(3), isHTTP2: d.oneIn(3)}
	}
	for _, size := range sizes {
		v := upload("/orders", size)
		v.isGzip = n.index(decompressor.name) >= 0 && d.oneIn(2)
		all = append(all, v)
	}
	if n.index("transcoder") >= 0 {
		// The transcoder limits what it gets at a time, and only HTTP/2 gives it the same parts in each run.
		small, large := upload(healthCheck, 100), upload(healthCheck, bufferSize*3)
		large.isHTTP2 = true
		if all = append(all, small); len(sizes) == 2 {
			all = append(all, large)
		}
	}
	for _, when := range timings {
		// This is less than half of any size limit. Of a larger body, allow_partial_message can miss a part.
		v := upload("/orders", 900)
		v.timing = when
		all = append(all, v)
	}
	return all
}

// body returns JSON of the size, which gzip makes about half as large.
func (v visit) body() []byte {
	start, end := `{"service":"`, `"}`
	if v.isForbidden {
		start, end = start+"!", "forbidden"+end
	}
	noise := make([]byte, v.size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // It never fails.
	text := []byte((start + hex.EncodeToString(noise))[:v.size-len(end)] + end)
	if !v.isGzip {
		return text
	}
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	_, _ = w.Write(text) // It writes to memory.
	_ = w.Close()
	return zipped.Bytes()
}

func (v visit) request(ctx context.Context, address, trace string, tokens map[string]string) *http.Request {
	r := must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+v.path, nil))
	if v.size > 0 {
		r = must(http.NewRequestWithContext(ctx, http.MethodPost, r.URL.String(), bytes.NewReader(v.body())))
		r.Header.Set("Content-Type", "application/json")
	}
	r.Host = "shop.test"
	r.Header.Set("X-Trace", trace)
	r.Header.Set("X-Cluster", "backend")
	for _, header := range v.headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Set(name, value)
	}
	if v.issuer != "" {
		r.Header.Set("Authorization", "Bearer "+tokens[v.issuer])
	}
	if v.isGzip {
		r.Header.Set("Content-Encoding", "gzip")
	}
	if v.path == "/socket" {
		r.Header.Set("Connection", "upgrade")
		r.Header.Set("Upgrade", "websocket")
	}
	return r
}

// send makes the request on a new connection, and notes the response. A browser logs in, and asks again.
func (v visit) send(ctx context.Context, n *neighborhood, address, trace string, w *witness) {
	ctx, cancel := context.WithTimeout(ctx, labtest.Timeout)
	defer cancel()
	transport := &http.Transport{Protocols: new(http.Protocols), DisableCompression: true}
	transport.Protocols.SetHTTP1(!v.isHTTP2)
	transport.Protocols.SetUnencryptedHTTP2(v.isHTTP2)
	defer transport.CloseIdleConnections()
	r := v.request(ctx, address, trace, w.tokens)
	endParts := func() {}
	if v.timing != "" {
		r, endParts = v.inParts(r, n, w)
	}
	response, err := transport.RoundTrip(r)
	endParts()
	if err == nil && r.Header.Get("X-Browser") != "" {
		response, err = logIn(transport, r, response)
	}
	if err != nil {
		w.note(trace, "response status", fmt.Sprint("none: ", err))
		return
	}
	defer response.Body.Close()
	w.note(trace, "response status", response.Status[:3])
	w.noteHeaders(trace, "response", response.Header)
	body := io.Reader(response.Body)
	if socket, isUpgraded := body.(io.Writer); isUpgraded {
		fmt.Fprint(socket, "ping")
		body = io.LimitReader(body, int64(len("ping")))
	} else if response.Header.Get("Content-Encoding") == "gzip" {
		body = must(gzip.NewReader(body))
	}
	text, err := io.ReadAll(body)
	w.note(trace, "response body", fmt.Sprintf("%.200s %v", text, err))
}

// logIn follows the redirect of oauth2 as if the issuer had sent the browser back.
func logIn(transport *http.Transport, r *http.Request, response *http.Response) (*http.Response, error) {
	state := must(url.Parse(response.Header.Get("Location"))).Query().Get("state")
	trace := r.Header.Get("X-Trace")
	for _, step := range []struct{ target, trace string }{
		{"/callback?code=1&state=" + url.QueryEscape(state), trace + " callback"}, {r.URL.RequestURI(), trace + " again"},
	} {
		response.Body.Close()
		r = r.Clone(r.Context())
		r.URL = must(r.URL.Parse(step.target))
		r.Header.Set("X-Trace", step.trace)
		for _, cookie := range response.Cookies() {
			r.AddCookie(cookie)
		}
		var err error
		if response, err = transport.RoundTrip(r); err != nil {
			return nil, err
		}
	}
	return response, nil
}
