package redisconn

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Fields are the names and values in which a server describes itself or another one.
type Fields map[string]string

// Int is the value as a whole number, 0 if it is missing or no number.
func (f Fields) Int(name string) int64 {
	n, _ := strconv.ParseInt(f[name], 10, 64)
	return n
}

// Flags are the comma-separated words by which Sentinels describe an instance: master, s_down, disconnected...
func (f Fields) Flags() []string { return strings.Split(f["flags"], ",") }

// ParseInfo reads the lines name:value of INFO and CLUSTER INFO.
func ParseInfo(text string) Fields {
	fields := Fields{}
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			fields[name] = value
		}
	}
	return fields
}

// ParsePairs reads a flat list of names and values: SENTINEL MASTER, CONFIG GET.
func ParsePairs(reply any) (Fields, error) {
	words, ok := reply.([]any)
	if !ok || len(words)%2 != 0 {
		return nil, errors.New("a reply that is no list of names and values")
	}
	fields := make(Fields, len(words)/2)
	for pair := range slices.Chunk(words, 2) {
		fields[text(pair[0])] = text(pair[1])
	}
	return fields, nil
}

func text(reply any) string {
	if reply == nil {
		return ""
	}
	return fmt.Sprint(reply)
}

// ParseList reads a list of such lists: SENTINEL REPLICAS, SENTINEL SENTINELS.
func ParseList(reply any) ([]Fields, error) {
	list, ok := reply.([]any)
	if !ok {
		return nil, errors.New("a reply that is no list")
	}
	all := make([]Fields, len(list))
	for i, one := range list {
		var err error
		if all[i], err = ParsePairs(one); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// ParseRole reads the first word of ROLE: master, slave or sentinel. KeyDB has active-replica, too, and answers a list
// for each master if a server has several. It is empty for any other reply.
func ParseRole(reply any) string {
	words, _ := reply.([]any)
	if len(words) == 0 {
		return ""
	}
	if role, isWord := words[0].(string); isWord {
		return role
	}
	return ParseRole(words[0])
}

// IsMaster tells whether a server with that role accepts writes of its own clients.
func IsMaster(role string) bool { return role == "master" || role == "active-replica" }

// Slots is how many slots a Cluster has.
const Slots = 16384

// ClusterNode is a node of a Cluster, as one of the nodes lists it.
type ClusterNode struct {
	ID string
	// Address is host:port, empty for a node that is being met or was lost. The host is empty if the node that was asked
	// does not know its own.
	Address string
	// Hostname is the name that the node announces beside its IP, empty if there is none.
	Hostname string
	Flags    []string
	// Master is the id of the master that the node replicates, empty for a master.
	Master string
	Epoch  uint64
	// Linked tells whether the node that was asked is connected to it.
	Linked bool
	// PingSent is when the node that was asked sent it a ping that is still unanswered, PongReceived when it last
	// answered one. Each is zero if there is none.
	PingSent, PongReceived time.Time
	// Slots are those that it owns, Migrating those on their way to or from another node, as the server writes them:
	// [93->-id] and [77-<-id].
	Slots     []SlotRange
	Migrating []string
}

// SlotRange is a range of slots, both ends included.
type SlotRange struct{ First, Last uint16 }

// String is the range as Redis writes it.
func (r SlotRange) String() string {
	if r.First == r.Last {
		return strconv.Itoa(int(r.First))
	}
	return fmt.Sprintf("%d-%d", r.First, r.Last)
}

// Is tells whether the node has the flag: myself, master, slave, fail?, fail, handshake, noaddr.
func (n ClusterNode) Is(flag string) bool { return slices.Contains(n.Flags, flag) }

// ParseClusterNodes reads CLUSTER NODES.
func ParseClusterNodes(text string) ([]ClusterNode, error) {
	var nodes []ClusterNode
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		node, err := parseClusterNode(words)
		if err != nil {
			return nil, fmt.Errorf("CLUSTER NODES: %w", err)
		}
		nodes = append(nodes, node)
	}
	return nodes, nil
}

// parseClusterNode reads one line: id, address, flags, master, ping, pong, epoch, link, and slots.
func parseClusterNode(words []string) (ClusterNode, error) {
	if len(words) < 8 {
		return ClusterNode{}, fmt.Errorf("a line of %d words, want at least 8", len(words))
	}
	node := ClusterNode{
		ID: words[0], Flags: strings.Split(words[2], ","), Master: strings.TrimPrefix(words[3], "-"),
		PingSent: parseUnixMilli(words[4]), PongReceived: parseUnixMilli(words[5]), Linked: words[7] == "connected",
	}
	node.Address, node.Hostname = parseClusterAddress(words[1])
	if node.Is("noaddr") || node.Is("handshake") {
		node.Address = ""
	}
	var err error
	if node.Epoch, err = strconv.ParseUint(words[6], 10, 64); err != nil {
		return ClusterNode{}, errors.New("a configuration epoch that is no number")
	}
	for _, word := range words[8:] {
		if strings.HasPrefix(word, "[") {
			node.Migrating = append(node.Migrating, word)
			continue
		}
		slots, err := parseSlotRange(word)
		if err != nil {
			return ClusterNode{}, err
		}
		node.Slots = append(node.Slots, slots)
	}
	return node, nil
}

// parseUnixMilli returns the zero time for 0, and for anything that is no number.
func parseUnixMilli(word string) time.Time {
	millis, err := strconv.ParseInt(word, 10, 64)
	if err != nil || millis == 0 {
		return time.Time{}
	}
	return time.UnixMilli(millis)
}

// parseClusterAddress reads ip:port@bus[,hostname[,name=value...]]. The IP may be of version 6, without brackets.
func parseClusterAddress(word string) (address, hostname string) {
	addresses, rest, _ := strings.Cut(word, ",")
	hostname, _, _ = strings.Cut(rest, ",")
	if strings.Contains(hostname, "=") {
		hostname = ""
	}
	endpoint, _, _ := strings.Cut(addresses, "@")
	colon := strings.LastIndexByte(endpoint, ':')
	if colon < 0 || endpoint[colon+1:] == "0" {
		return "", hostname
	}
	return net.JoinHostPort(strings.Trim(endpoint[:colon], "[]"), endpoint[colon+1:]), hostname
}

// ParseClusterSlots reads the addresses of nodes, by their ids, from CLUSTER SLOTS as the node at the address asked
// answers it. That is the only answer with the addresses which the operator prefers (cluster-preferred-endpoint-type).
// Everything unexpected is left out, and such nodes are called as they list themselves.
func ParseClusterSlots(reply any, asked string) map[string]string {
	endpoints := map[string]string{}
	ranges, _ := reply.([]any)
	for _, r := range ranges {
		parts, _ := r.([]any)
		for _, described := range parts[min(2, len(parts)):] {
			fields, _ := described.([]any)
			if len(fields) < 3 {
				continue
			}
			host, _ := fields[0].(string) // null means the host that was asked
			port, hasPort := fields[1].(int64)
			id, hasID := fields[2].(string)
			if hasPort && hasID && port != 0 && host != "?" {
				endpoints[id] = FullAddress(host+":"+strconv.FormatInt(port, 10), asked)
			}
		}
	}
	return endpoints
}

// FullAddress makes host:port of an address as nodes write it: an IPv6 host may lack its brackets. An empty host means
// the host of the node that was asked.
func FullAddress(address, asked string) string {
	colon := strings.LastIndexByte(address, ':')
	if colon < 0 {
		return address
	}
	host, port := strings.Trim(address[:colon], "[]"), address[colon+1:]
	if host == "" {
		host, _, _ = net.SplitHostPort(asked)
	}
	return net.JoinHostPort(host, port)
}

func parseSlotRange(word string) (SlotRange, error) {
	low, high, isRange := strings.Cut(word, "-")
	if !isRange {
		high = low
	}
	first, err := strconv.ParseUint(low, 10, 16)
	last, lastErr := strconv.ParseUint(high, 10, 16)
	if err != nil || lastErr != nil || first > last || last >= Slots {
		return SlotRange{}, fmt.Errorf("%.20q is no range of slots", word)
	}
	return SlotRange{uint16(first), uint16(last)}, nil
}
