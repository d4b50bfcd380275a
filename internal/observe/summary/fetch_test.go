package summary

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// resolveTo makes every name have these IPv4 addresses, and ::1.
func resolveTo(t *testing.T, addresses ...[4]byte) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	before := net.DefaultResolver
	t.Cleanup(func() { conn.Close(); net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("udp", conn.LocalAddr().String())
	}}
	go func() {
		for buffer := make([]byte, 1500); ; {
			var m dnsmessage.Message
			n, from, err := conn.ReadFrom(buffer)
			if err != nil || m.Unpack(buffer[:n]) != nil {
				return
			}
			header := dnsmessage.ResourceHeader{Name: m.Questions[0].Name, Class: dnsmessage.ClassINET}
			m.Response, m.RecursionAvailable = true, true
			m.Answers = []dnsmessage.Resource{{Header: header, Body: &dnsmessage.AAAAResource{AAAA: [16]byte{15: 1}}}}
			if m.Questions[0].Type == dnsmessage.TypeA {
				m.Answers = nil
				for _, a := range addresses {
					m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: a}})
				}
			}
			answer, _ := m.Pack()
			_, _ = conn.WriteTo(answer, from)
		}
	}()
}

func TestAsk_ExpandsADNSName(t *testing.T) {
	resolveTo(t, [4]byte{127, 0, 0, 3}, [4]byte{127, 0, 0, 2})
	for answering, want := range map[string][]string{
		"127.0.0.2:9090": {"127.0.0.2:9090", "127.0.0.3:9090"},
		"[::1]:9090":     {"[::1]:9090"},
		"nobody":         {"127.0.0.2:9090", "127.0.0.3:9090"},
	} {
		var got []string
		for _, a := range Ask(t.Context(), []string{"ratelimit.test:9090"}, func(_ context.Context, p Port) (bool, error) {
			if p.dial != answering {
				return false, ErrNoReplica
			}
			return true, nil
		}) {
			got = append(got, a.Port.dial)
		}
		if !slices.Equal(got, want) {
			t.Errorf("if %s answers, the replicas are %v, want %v", answering, got, want)
		}
	}
}

func TestFetch_SendsTheLoginAndNeverShowsIt(t *testing.T) {
	resolveTo(t, [4]byte{127, 0, 0, 1})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "oper" || password != "sesame/@" {
			http.Error(w, "unknown login "+user+":"+password, http.StatusUnauthorized)
			return
		}
		fmt.Fprint(w, `{"replica": {"id": "a"}}`)
	}))
	defer proxy.Close()
	host := proxy.Listener.Addr().String()
	named := strings.Replace(host, "127.0.0.1", "proxy.test", 1)
	for address, want := range map[string]string{
		"http://oper:sesame%2F%40@" + host:        "Counted:1",
		"oper:sesame%2F@@" + host:                 "Counted:1",
		"http://oper:sesame%2F%40@" + named + "/": "Counted:1",
		"http://oper:sesame@" + host:              "HTTP 401",
		"http://sesame@" + host:                   "HTTP 401",
		"http://oper:sesame/@@" + host:            "Percent-encode",
		"http://oper:sesame%zz@" + host:           "Percent-encode",
		"http://oper:1#sesame@" + host:            "Percent-encode",
		"oper:sesame://x@" + host:                 "Percent-encode",
		"http://oper:sesame@" + host + "x":        "invalid port",
	} {
		got := fmt.Sprintf("%+v", *Merge(Fetch(t.Context(), []string{address}, Query{})))
		if !strings.Contains(got, want) || strings.Contains(got, "sesame") || strings.Contains(got, "oper:") {
			t.Errorf("%s: want %q and no login in %s", address, want, got)
		}
	}
}

func TestFetch_GivesTheAddressToAReplicaThatRefusesItsName(t *testing.T) {
	resolveTo(t, [4]byte{127, 0, 0, 1})
	// A replica accepts its address, and a proxy only the name that it routes by.
	for accepted, refusal := range map[string]int{"127.0.0.1:": http.StatusMisdirectedRequest, "ratelimit.prod:": http.StatusNotFound} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !strings.HasPrefix(r.Host, accepted) {
				w.WriteHeader(refusal)
			}
			fmt.Fprint(w, `{"replica": {"id": "a"}}`)
		}))
		address := strings.Replace(server.Listener.Addr().String(), "127.0.0.1", "ratelimit.prod", 1)
		if s := Merge(Fetch(t.Context(), []string{address}, Query{})); s.Counted != 1 {
			t.Errorf("a server that accepts the host %s is not read: %+v", accepted, s.Members)
		}
		server.Close()
	}
}
