package sentinel

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

const (
	maxReplicas = 64  // that are remembered
	maxPeers    = 64  // that are read from one answer
	maxHost     = 255 // bytes, the most that DNS allows
	maxText     = 160 // bytes of what a Sentinel says that are shown to people
)

var errChanging = errors.New("the answers changed while they were given")

// answer is what a Sentinel says about itself and the master.
type answer struct {
	claim
	id       string    // of the Sentinel; empty before Redis 6.2
	asked    time.Time // when the question was sent
	flags    []string  // of the master
	needed   int       // how many Sentinels must agree that the master is down
	quorum   Quorum
	peers    []peer
	replicas []Replica
	// electable counts the replicas that can become the master, and is -1 if the Sentinel does not tell its replicas.
	electable int
	// allReplicas includes the unannounced ones, which have replica-announced no and are not listed.
	allReplicas, unannounced int
	problem                  error // why a part that is not vital is missing; the account may not ask for it
}

// peer is another Sentinel that one names.
type peer struct{ id, address string }

// ask asks a Sentinel everything about the master. Its address is enough: services that only speak the part of the
// protocol by which clients find the master have no epochs, and refuse the rest.
//
// The address is asked for before and after the epoch. When a failover ends, SENTINEL MASTER has the new epoch already
// and still the old address, and a change between two answers would combine what does not belong together.
func ask(conn *connection, master string) (a answer, err error) {
	const attempts = 3
	for range attempts {
		a = answer{asked: time.Now()}
		replies, err := conn.pipeline(
			[]string{"SENTINEL", "GET-MASTER-ADDR-BY-NAME", master},
			[]string{"SENTINEL", "MASTER", master},
			[]string{"SENTINEL", "GET-MASTER-ADDR-BY-NAME", master},
			[]string{"SENTINEL", "MYID"},
			[]string{"SENTINEL", "SENTINELS", master},
			[]string{"SENTINEL", "REPLICAS", master},
			[]string{"SENTINEL", "CKQUORUM", master},
		)
		if err != nil {
			return answer{}, err
		}
		if err = a.readMaster(replies[0], replies[1], replies[2]); err == nil {
			a.readRest(replies[3], replies[4], replies[5], replies[6])
			if a.undated {
				a.problem = nil
			}
			return a, nil
		}
		if !errors.Is(err, errChanging) {
			return answer{}, err
		}
	}
	return answer{}, errChanging
}

func (a *answer) readMaster(before, description, after any) (err error) {
	if a.master, err = parseMasterAddress(before); err != nil {
		return err
	}
	if err := a.readDescription(description); err != nil {
		return err
	}
	master, err := parseMasterAddress(after)
	if err == nil && master != a.master {
		return errChanging
	}
	return err
}

// readDescription reads the reply of SENTINEL MASTER. The flags of a Sentinel without epochs say nothing: the discovery
// service of Redis Enterprise calls every master disconnected.
func (a *answer) readDescription(reply any) error {
	if refused, ok := reply.(serverError); ok {
		if a.undated = strings.HasPrefix(string(refused), "ERR "); a.undated {
			return nil
		}
		return refused
	}
	fields, err := redisconn.ParsePairs(reply)
	if err != nil {
		return err
	}
	epoch, isDated := fields["config-epoch"]
	if !isDated && fields["name"] != "" {
		a.undated = true
		return nil
	}
	if a.epoch, err = strconv.ParseUint(epoch, 10, 64); err != nil {
		return errors.New("SENTINEL MASTER with a configuration epoch that is no number")
	}
	a.flags, a.needed, a.allReplicas = fields.Flags(), int(fields.Int("quorum")), int(fields.Int("num-slaves"))
	return nil
}

func (a *answer) readRest(id, sentinels, replicas, quorum any) {
	if id, _ := id.(string); len(id) == 40 && strings.Trim(id, "0123456789abcdef") == "" {
		a.id = id
	}
	for _, fields := range a.readList(sentinels) {
		address, err := joinAddress(fields["ip"], fields["port"])
		if err == nil && len(a.peers) < maxPeers {
			a.peers = append(a.peers, peer{id: fields["runid"], address: address})
		}
	}
	listed := a.readList(replicas)
	for _, fields := range listed {
		// A replica that cannot follow a working master has been without it for too long when that fails.
		isCurrent := fields["master-link-status"] == "ok" || isDown(a.flags)
		if !isDown(fields.Flags()) && fields["slave-priority"] != "0" && isCurrent {
			a.electable++
		}
		address, err := joinAddress(fields["ip"], fields["port"])
		if err == nil && len(a.replicas) < maxReplicas {
			a.replicas = append(a.replicas, Replica{
				Address: address, Healthy: !isDown(fields.Flags()), Linked: fields["master-link-status"] == "ok",
				Offset:   fields.Int("slave-repl-offset"),
				Priority: fields.Int("slave-priority"),
				LinkDown: time.Duration(fields.Int("master-link-down-time")) * time.Millisecond,
			})
		}
	}
	if listed != nil {
		a.unannounced = max(0, a.allReplicas-len(listed))
	}
	if listed == nil || a.electable == 0 && a.unannounced > 0 {
		a.electable = -1
	}
	switch q := quorum.(type) {
	case string:
		a.quorum = Quorum{OK: true, Text: clean(q)}
	case serverError:
		if strings.HasPrefix(string(q), "NOQUORUM") {
			a.quorum = Quorum{Text: q.Error()}
		} else {
			a.problem = q
		}
	}
}

// readList reads a list of instances. It is nil if the reply is none, which becomes the problem of the answer.
func (a *answer) readList(reply any) []redisconn.Fields {
	if refused, ok := reply.(serverError); ok {
		a.problem = refused
		return nil
	}
	list, err := redisconn.ParseList(reply)
	if err != nil {
		a.problem = err
	}
	return list
}

// parseMasterAddress reads the reply of SENTINEL GET-MASTER-ADDR-BY-NAME.
func parseMasterAddress(reply any) (string, error) {
	switch pair := reply.(type) {
	case nil:
		return "", ErrUnknownMaster
	case serverError:
		return "", pair
	case []any:
		if len(pair) == 2 {
			return joinAddress(fmt.Sprint(pair[0]), fmt.Sprint(pair[1]))
		}
	}
	return "", errors.New("an address that is none")
}

// isDown tells whether a Sentinel that describes an instance with these flags takes it for unusable.
func isDown(flags []string) bool {
	return slices.ContainsFunc(flags, func(f string) bool { return f == "s_down" || f == "o_down" || f == "disconnected" })
}

// joinAddress returns host:port if that can be dialed.
func joinAddress(host, port string) (string, error) {
	address := net.JoinHostPort(host, port)
	if !isAddress(address) {
		return "", errors.New("an address that is none")
	}
	return address, nil
}

// isAddress tells whether s is host:port with a port that can be dialed.
func isAddress(s string) bool {
	host, port, err := net.SplitHostPort(s)
	if err != nil || host == "" || len(host) > maxHost || !isWord(host) {
		return false
	}
	n, err := strconv.ParseUint(port, 10, 16)
	return err == nil && n > 0
}

// isWord tells whether s is printable ASCII without spaces, so that it can neither break a line nor a list of words.
func isWord(s string) bool {
	return strings.IndexFunc(s, func(r rune) bool { return r <= ' ' || r >= 0x7f }) < 0
}

// clean makes what a Sentinel says fit for a log line.
func clean(s string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) || r == unicode.ReplacementChar {
			return '?'
		}
		return r
	}, s[:min(len(s), maxText)])
}
