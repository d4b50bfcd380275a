package policy

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

const (
	keyPrefix = "rl:v1:{"
	hashBytes = 16
	hashChars = (hashBytes*8 + 5) / 6
)

// BucketKey names the bucket that a descriptor charges, for which Match has found p:
//
//	rl:v1:{<hash>}:<endpoint_id>:<policy_version>
//	rl:v1:{<hash>}<hash>:<endpoint_id>:<policy_version>
//
// That of the requests that run at once has :running behind it.
//
// A hash is the first 16 bytes of a SHA-256, in base64, over the domain and the keys and values of some entries. Each
// text is preceded by its length, so that different entries never give the same text. No value reaches the store.
//
// A Redis Cluster takes the slot from the text between the braces. There are the entries that shard_by names, or else
// all entries whose values have buckets of their own. What is left of these is hashed behind the braces.
func (p *Policy) BucketKey(descriptor []Entry) string {
	if p.bucket.fixed != "" {
		return p.bucket.fixed
	}
	return p.bucket.of(descriptor)
}

// OwnSlot tells why the buckets of p do not follow shard_by of the domain, but have slots of their own. It is empty
// if they do follow it, and if the domain has no shard_by.
func (p *Policy) OwnSlot() string { return p.bucket.ownSlot }

// bucketKey is how a policy names its buckets.
type bucketKey struct {
	slot    []int  // the places of the entries that are hashed between the braces
	rest    []int  // of those behind them
	domain  []byte // with which every hashed text begins
	suffix  string // what follows the hashes
	fixed   string // the key, if there is only one bucket
	ownSlot string
}

func newBucketKey(p *Policy, shardBy []string) bucketKey {
	k := bucketKey{
		domain: appendText(nil, p.Endpoint.Domain),
		suffix: ":" + p.Endpoint.ID + ":" + strconv.FormatUint(uint64(p.Version), 10),
	}
	if p.IsRunning() {
		k.suffix += limit.SlotsSuffix
	}
	k.slot, k.ownSlot = p.Pattern.shard(shardBy)
	sharded, several := len(k.slot) > 0, false
	only := make([]Entry, len(p.Pattern)) // the descriptor, if it is the only one
	for i, m := range p.Pattern {
		only[i] = Entry{Key: m.key, Value: m.text}
		if !m.hasBuckets() {
			continue
		}
		several = true
		switch {
		case !sharded:
			k.slot = append(k.slot, i)
		case !slices.Contains(k.slot, i):
			k.rest = append(k.rest, i)
		}
	}
	if !several {
		k.fixed = k.of(only)
	}
	return k
}

// shard returns the place of the first entry of each key, or tells why these entries cannot choose the slot: there
// must be one slot for all descriptors that charge a bucket.
func (p Pattern) shard(keys []string) (places []int, ownSlot string) {
	for _, key := range keys {
		i := slices.IndexFunc(p, func(m Matcher) bool { return m.key == key })
		if i < 0 {
			return nil, fmt.Sprintf("its descriptor has no entry %s", yamlfile.Quote(key))
		}
		if p[i].shared {
			return nil, fmt.Sprintf("all values of its entry %s share one bucket", yamlfile.Quote(key))
		}
		places = append(places, i)
	}
	return places, ""
}

func (k *bucketKey) of(descriptor []Entry) string {
	var stack [len(keyPrefix) + 2*hashChars + maxIDLength + 16]byte
	key := k.appendHash(append(stack[:0], keyPrefix...), k.slot, descriptor)
	key = append(key, '}')
	if len(k.rest) > 0 {
		key = k.appendHash(key, k.rest, descriptor)
	}
	return string(append(key, k.suffix...))
}

// appendHash hashes the domain and the entries at the given places.
func (k *bucketKey) appendHash(key []byte, places []int, descriptor []Entry) []byte {
	size := len(k.domain)
	for _, i := range places {
		size += 16 + len(descriptor[i].Key) + len(descriptor[i].Value)
	}
	var stack [512]byte
	if size > len(stack) {
		return k.appendLongHash(key, places, descriptor)
	}
	text := append(stack[:0], k.domain...)
	for _, i := range places {
		text = appendText(appendText(text, descriptor[i].Key), descriptor[i].Value)
	}
	sum := sha256.Sum256(text)
	return base64.RawURLEncoding.AppendEncode(key, sum[:hashBytes])
}

// appendLongHash hashes the same text in chunks, so that a long one allocates nothing either.
func (k *bucketKey) appendLongHash(key []byte, places []int, descriptor []Entry) []byte {
	hash := sha256.New()
	hash.Write(k.domain)
	var chunk [512]byte
	for _, i := range places {
		for _, text := range [...]string{descriptor[i].Key, descriptor[i].Value} {
			hash.Write(binary.BigEndian.AppendUint64(chunk[:0], uint64(len(text))))
			for len(text) > 0 {
				n := copy(chunk[:], text)
				hash.Write(chunk[:n])
				text = text[n:]
			}
		}
	}
	var sum [sha256.Size]byte
	return base64.RawURLEncoding.AppendEncode(key, hash.Sum(sum[:0])[:hashBytes])
}

// appendText appends a text with its length before it.
func appendText(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint64(b, uint64(len(s))), s...)
}
