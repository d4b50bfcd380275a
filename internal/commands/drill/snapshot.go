package drill

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
)

// snapshotTimeout is long, so that a busy server is not taken for a dead one.
const snapshotTimeout = 2 * time.Second

// snapshot is the state of an attached deployment, as far as its ACL users may read it. A drill takes one before the
// fault, and one at its end.
type snapshot struct {
	at time.Time
	// announced is the reply to SENTINEL MASTER with the highest epoch, or nil if no Sentinel has given one.
	announced redisconn.Fields
	nodes     []nodeSnapshot
}

// nodeSnapshot is what one data node has answered.
type nodeSnapshot struct {
	address string
	// hasAnswered is also true if the answer was an error.
	hasAnswered bool
	// If info is nil, err says why.
	info redisconn.Fields
	err  error
	// keys is nil if they could not be read.
	keys *storeKeys
}

// storeKeys has the values of the keys by which the service notices a loss of data. A missing key is empty.
type storeKeys struct {
	id, mark string
	markTTL  time.Duration
}

// snapshot asks the Sentinels, the known data nodes, and the master if that has a new address. It reads the mark that
// had settled at the time settledAt.
func (c AttachConfig) snapshot(ctx context.Context, sentinels []server, known []string, settledAt time.Time) snapshot {
	s := snapshot{at: time.Now()}
	for _, sentinel := range sentinels {
		fields, err := redisconn.ParsePairs(sentinel.client.Do(ctx, "sentinel", "master", c.Master).Val())
		if err == nil && fields.Int("config-epoch") >= s.announced.Int("config-epoch") {
			s.announced = fields
		}
	}
	if s.announced != nil && !slices.Contains(known, addressOf(s.announced)) {
		known = append(slices.Clone(known), addressOf(s.announced))
	}
	s.nodes = make([]nodeSnapshot, len(known))
	var reads sync.WaitGroup
	for i, address := range known {
		reads.Go(func() { s.nodes[i] = c.readNode(ctx, address, settledAt) })
	}
	reads.Wait()
	return s
}

func (c AttachConfig) readNode(ctx context.Context, address string, settledAt time.Time) nodeSnapshot {
	client, err := c.client(address, c.Data, snapshotTimeout)
	if err != nil {
		return nodeSnapshot{address: address, err: err}
	}
	defer client.Close()
	text, err := client.Info(ctx, "all").Result()
	n := nodeSnapshot{address: address, err: err}
	if err == nil {
		n.info = redisconn.ParseInfo(text)
	} else if _, isReply := errors.AsType[redis.Error](err); !isReply {
		return n
	}
	n.hasAnswered = true
	idKey, markKey := redisstore.InspectionKeys(c.KeyPrefix, settledAt)
	id, mark := client.Get(ctx, idKey), client.Get(ctx, markKey)
	if wasRead(id) && wasRead(mark) {
		n.keys = &storeKeys{id: id.Val(), mark: mark.Val(), markTTL: client.PTTL(ctx, markKey).Val()}
	}
	return n
}

func wasRead(get *redis.StringCmd) bool { return get.Err() == nil || errors.Is(get.Err(), redis.Nil) }

// addressOf returns host:port of a node that a Sentinel describes.
func addressOf(node redisconn.Fields) string { return net.JoinHostPort(node["ip"], node["port"]) }

// node returns the zero value for an unknown address.
func (s snapshot) node(address string) nodeSnapshot {
	for _, n := range s.nodes {
		if n.address == address {
			return n
		}
	}
	return nodeSnapshot{}
}

// master returns the node that the Sentinels announce. Without them, it returns the first that calls itself a master.
func (s snapshot) master() nodeSnapshot {
	if s.announced != nil {
		return s.node(addressOf(s.announced))
	}
	for _, n := range s.nodes {
		if n.info["role"] == "master" {
			return n
		}
	}
	return nodeSnapshot{}
}

// calls returns how often the server has run a command. INFO has a line such as cmdstat_flushall:calls=1,usec=20.
func (n nodeSnapshot) calls(command string) (count int) {
	_, _ = fmt.Sscanf(n.info["cmdstat_"+command], "calls=%d", &count) // A command that has never run has no line.
	return count
}

// databases counts those that have keys. INFO has a line such as db0:keys=1,expires=0 for each.
func (n nodeSnapshot) databases() (count int) {
	for name, value := range n.info {
		if strings.HasPrefix(name, "db") && strings.HasPrefix(value, "keys=") {
			count++
		}
	}
	return count
}
