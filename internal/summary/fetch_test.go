package summary

import (
	"context"
	"net"
	"slices"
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
