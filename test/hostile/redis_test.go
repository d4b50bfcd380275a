//go:build timed

package hostile_test

import (
	"fmt"
	"maps"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// badReplies are answers that no Redis gives.
var badReplies = map[string]string{
	"a string of a terabyte":        "$999999999999\r\n",
	"a list of a billion":           "*999999999\r\n",
	"a string without end":          labtest.Forever("$536870912\r\n", "x"),
	"a line without end":            labtest.Forever("+", "x"),
	"an error without end":          labtest.Forever("-ERR ", "x"),
	"a list without end":            labtest.Forever("*999999999\r\n", "$1\r\nx\r\n"),
	"lists in lists":                labtest.Forever("", "*1\r\n"),
	"more answers than questions":   labtest.Forever("", "+OK\r\n"),
	"no protocol":                   "HTTP/1.1 400 Bad Request\r\n\r\n",
	"a negative length":             "$-5\r\n",
	"the wrong type":                ":42\r\n",
	"a script's answer of no sense": "$29\r\n" + strings.Repeat("\xff", 29) + "\r\n",
}

// A server that the service takes for its Redis answers badly, either at once or only when it is to decide.
func TestRedis_AnswersBadly(t *testing.T) {
	t.Parallel()
	for name, reply := range badReplies {
		for when, answer := range map[string]labtest.Answer{
			"at once":              func([]string) string { return reply },
			"when it is to decide": labtest.Healthy(func([]string) string { return reply }),
		} {
			t.Run(name+" "+when, func(t *testing.T) {
				t.Parallel()
				v := start(t, "", "--redis", labtest.NewFake(t, answer).URL())
				length := 300 * time.Millisecond
				if strings.Contains(name, "without end") {
					length = time.Second
				}
				v.attack(t, length)
				v.mustHold(t)
			})
		}
	}
}

// A node greets as it should, and describes its Cluster badly.
func TestCluster_DescribesItselfBadly(t *testing.T) {
	t.Parallel()
	badReplies := maps.Clone(badReplies)
	badReplies["a million nodes"] = labtest.Forever("$100000000\r\n", "a 127.0.0.1:1@1 master - 0 0 1 connected 0-16383\n")
	badReplies["a node without a name"] = bulk("\n\n - - - - - - - 0-99999999999999999999\n")
	for name, reply := range badReplies {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := labtest.NewFake(t, labtest.Healthy(func([]string) string { return reply }))
			v := start(t, "", "--redis", "cluster://"+node.Addr())
			v.attack(t, 500*time.Millisecond)
			v.mustHold(t)
		})
	}
}

// Every answer comes, but later than anybody waits for it.
func TestRedis_AnswersAfterTheTimeout(t *testing.T) {
	t.Parallel()
	server := kit.Redis(t)
	proxy := labtest.NewProxy(t, server.Network(), server.Addr())
	v := start(t, "", "--redis", "redis://"+proxy.Addr())
	proxy.Delay(200 * time.Millisecond)
	v.mustHold(t)
}

// A Sentinel leads the service to a server that kills its clients, or kills them itself.
func TestSentinel_Lies(t *testing.T) {
	t.Parallel()
	trap := labtest.NewFake(t, labtest.Healthy(func([]string) string { return badReplies["a string of a terabyte"] }))
	endless := labtest.NewFake(t, labtest.Healthy(func([]string) string { return badReplies["a string without end"] }))
	for name, override := range map[string]map[string]string{
		"names a trap":                {},
		"answers without end":         {"": badReplies["a list without end"]},
		"announces a string of a TB":  {"": badReplies["a string of a terabyte"]},
		"answers lists in lists":      {"": badReplies["lists in lists"]},
		"has a million friends":       {"sentinels": labtest.Forever("*1000000\r\n", sentinelEntry)},
		"has another master each ms":  {"psubscribe": flapping(trap.Addr(), endless.Addr())},
		"names nobody":                {"get-master-addr-by-name": "*2\r\n$0\r\n\r\n$0\r\n\r\n"},
		"names a master with a space": {"get-master-addr-by-name": "*2\r\n$3\r\na b\r\n$5\r\n99999\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sentinel := labtest.NewFake(t, func(args []string) string {
				command := args[0]
				if command == "sentinel" && len(args) > 1 {
					command = strings.ToLower(args[1])
				}
				if reply, ok := override[command]; ok {
					return reply
				}
				if reply, ok := override[""]; ok {
					return reply
				}
				return truthful(command, trap.Addr())
			})
			v := start(t, "", "--redis", "sentinel://"+sentinel.Addr()+"/mymaster")
			v.attack(t, time.Second)
			v.mustHold(t)
		})
	}
}

// truthful is what a Sentinel says whose only fault is the master.
func truthful(command, master string) string {
	host, port, _ := net.SplitHostPort(master)
	switch command {
	case "psubscribe", "subscribe":
		return array(command, "*")
	case "ping":
		return array("pong", "")
	case "myid":
		return bulk(strings.Repeat("a", 40))
	case "get-master-addr-by-name":
		return array(host, port)
	case "master":
		return array("name", "mymaster", "ip", host, "port", port, "flags", "master", "config-epoch", "1",
			"num-other-sentinels", "0", "quorum", "1")
	case "sentinels", "replicas", "slaves":
		return "*0\r\n"
	default:
		return "+OK\r\n"
	}
}

var sentinelEntry = array("ip", "127.0.0.1", "port", "1", "runid", strings.Repeat("b", 40), "flags", "sentinel")

// flapping says without end that the master has moved.
func flapping(a, b string) string {
	moved := func(from, to string) string {
		payload := "mymaster " + strings.ReplaceAll(from+":"+to, ":", " ")
		return array("pmessage", "*", "+switch-master", payload)
	}
	return labtest.Forever(array("psubscribe", "*"), moved(a, b)+moved(b, a))
}

func array(words ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(words))
	for _, w := range words {
		b.WriteString(bulk(w))
	}
	return b.String()
}

func bulk(s string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s) }
