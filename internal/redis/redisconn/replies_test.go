package redisconn_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

func TestParseInfo(t *testing.T) {
	got := redisconn.ParseInfo("# Replication\r\nrole:master\r\nslave0:ip=10.0.0.1,port=6379\r\n\r\nused_memory:12\r\nodd\r\n")
	want := redisconn.Fields{"role": "master", "slave0": "ip=10.0.0.1,port=6379", "used_memory": "12"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("fields (-want +got):\n%s", diff)
	}
	if got.Int("used_memory") != 12 || got.Int("role") != 0 || got.Int("missing") != 0 {
		t.Errorf("numbers: %d, %d, %d", got.Int("used_memory"), got.Int("role"), got.Int("missing"))
	}
}

func TestParseList(t *testing.T) {
	got, err := redisconn.ParseList([]any{[]any{"name", "a", "port", int64(1), "flags", "slave,s_down", "runid", nil}, []any{}})
	if err != nil {
		t.Fatal(err)
	}
	want := []redisconn.Fields{{"name": "a", "port": "1", "flags": "slave,s_down", "runid": ""}, {}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("fields (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"slave", "s_down"}, got[0].Flags()); diff != "" {
		t.Errorf("flags (-want +got):\n%s", diff)
	}
	for _, odd := range []any{nil, "text", []any{"a"}, []any{[]any{"a"}}} {
		if got, err := redisconn.ParseList(odd); err == nil {
			t.Errorf("ParseList(%v) = %v, want an error", odd, got)
		}
	}
}

func TestParseRole(t *testing.T) {
	for want, reply := range map[string]any{
		"master": []any{"master", int64(0), []any{}}, "sentinel": []any{"sentinel", []any{"m"}}, "": []any{nil},
	} {
		if got := redisconn.ParseRole(reply); got != want {
			t.Errorf("ParseRole(%v) = %q, want %q", reply, got, want)
		}
	}
	if got := redisconn.ParseRole("OK") + redisconn.ParseRole([]any{}); got != "" {
		t.Errorf("a reply of another shape has the role %q", got)
	}
}

func TestParseClusterNodes(t *testing.T) {
	got, err := redisconn.ParseClusterNodes(strings.Join([]string{
		"aaa 10.0.0.1:7000@17000,a.example,tls-port=0 myself,master - 0 0 3 connected 0-5460 7 [93->-bbb] [77-<-ccc]",
		"bbb fd00::1:7001@17001 slave,fail? aaa 1700000002000 1700000001000 3 disconnected",
		"ccc 10.0.0.3:7000@17000,,shard-id=1 master - 0 0 0 connected",
		"ddd :7000@17000 master - 0 0 0 connected",
		"eee :0@0 master,noaddr - 0 0 0 disconnected",
		"fff 10.0.0.4:7000@17000 handshake - 0 0 0 connected",
	}, "\n") + "\n\n")
	if err != nil {
		t.Fatal(err)
	}
	want := []redisconn.ClusterNode{
		{
			ID: "aaa", Address: "10.0.0.1:7000", Hostname: "a.example", Flags: []string{"myself", "master"}, Epoch: 3, Linked: true,
			Slots: []redisconn.SlotRange{{First: 0, Last: 5460}, {First: 7, Last: 7}}, Migrating: []string{"[93->-bbb]", "[77-<-ccc]"},
		},
		{
			ID: "bbb", Address: "[fd00::1]:7001", Flags: []string{"slave", "fail?"}, Master: "aaa", Epoch: 3,
			PingSent: time.Unix(1700000002, 0), PongReceived: time.Unix(1700000001, 0),
		},
		{ID: "ccc", Address: "10.0.0.3:7000", Flags: []string{"master"}, Linked: true},
		{ID: "ddd", Address: ":7000", Flags: []string{"master"}, Linked: true},
		{ID: "eee", Flags: []string{"master", "noaddr"}},
		{ID: "fff", Flags: []string{"handshake"}, Linked: true},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("nodes (-want +got):\n%s", diff)
	}
	if n := got[0]; !n.Is("myself") || n.Is("slave") || n.Slots[0].String() != "0-5460" {
		t.Errorf("what is said of %+v is wrong", n)
	}
}

func TestParseClusterNodes_RefusesWhatIsNone(t *testing.T) {
	for _, line := range []string{
		"aaa", "aaa 10.0.0.1:1@2 master - 0 0 x connected", "aaa 10.0.0.1:1@2 master - 0 0 1 connected 5-4",
		"aaa 10.0.0.1:1@2 master - 0 0 1 connected 16384", "aaa 10.0.0.1:1@2 master - 0 0 1 connected x",
	} {
		if got, err := redisconn.ParseClusterNodes(line); err == nil {
			t.Errorf("ParseClusterNodes(%q) = %+v, want an error", line, got)
		}
	}
}

func TestFullAddress(t *testing.T) {
	got := map[string]string{}
	for _, address := range []string{"10.0.0.1:7000", ":7000", "fd00::1:7000", "[fd00::1]:7000", "a.example:7000", "odd"} {
		got[address] = redisconn.FullAddress(address, "10.0.0.99:6379")
	}
	want := map[string]string{
		"10.0.0.1:7000": "10.0.0.1:7000", ":7000": "10.0.0.99:7000",
		"fd00::1:7000": "[fd00::1]:7000", "[fd00::1]:7000": "[fd00::1]:7000", "a.example:7000": "a.example:7000", "odd": "odd",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("addresses (-want +got):\n%s", diff)
	}
}
