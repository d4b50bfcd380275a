// Package redisconn knows how to reach Redis servers and Sentinels, and reads what they answer about themselves: URLs,
// logins, TLS, and a parser for each kind of reply that more than one package needs.
//
// Whatever a server sends is bounded and free of passwords, so that no reply can exhaust the memory of this process or
// reveal a secret in a log line. See Conn.
package redisconn

import (
	"cmp"
	"errors"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// Topology is how the servers behind a URL relate to each other.
type Topology uint8

// The topologies.
const (
	// Standalone is one server.
	Standalone Topology = 1 + iota
	// Sentinel is a master that Sentinels name, and its replicas.
	Sentinel
	// Cluster is several masters that share the slots, each with replicas.
	Cluster
)

var topologyNames = [...]string{Standalone: "standalone", Sentinel: "sentinel", Cluster: "cluster"}

// String names the topology as logs and reports do.
func (t Topology) String() string { return topologyNames[t] }

// URL says where Redis is.
type URL struct {
	Topology Topology
	// Addresses are host:port of the server, of Sentinels, or of nodes of a Cluster. A standalone server may have the path
	// of its socket instead.
	Addresses []string
	// Master is the name by which the Sentinels know the master.
	Master string
	// Username and Password are those of the data nodes, never of Sentinels.
	Username string
	Password Secret
	// DB is the number of the database.
	DB int
	// TLS is set by rediss://. For Sentinels and Clusters it is a setting of Access.
	TLS bool
}

// String is the addresses and the master, without credentials.
func (u URL) String() string {
	if u.Master == "" {
		return strings.Join(u.Addresses, ",")
	}
	return strings.Join(u.Addresses, ",") + "/" + u.Master
}

// Login returns access with the account, the database and the TLS of the URL. An account in access takes precedence.
func (u URL) Login(access Access) Access {
	access.Username = cmp.Or(access.Username, u.Username)
	if access.Password == "" && access.PasswordFile == "" {
		access.Password = u.Password
	}
	access.DB = u.DB
	access.TLS = access.TLS || u.TLS
	return access
}

// ParseURL reads
//
//	redis://[user[:password]@]host[:port][/db], or rediss:// for TLS
//	unix:///path/to/socket[?db=N]
//	sentinel://[user[:password]@]host[:port],.../master[?db=N]
//	cluster://[user[:password]@]host[:port],...
//
// Its errors never show the URL, which may hold a password.
func ParseURL(raw string) (URL, error) {
	scheme, rest, _ := strings.Cut(string(trimmed([]byte(raw))), "://")
	u := URL{Topology: Standalone}
	port := "6379"
	switch scheme {
	case "redis", "unix":
	case "rediss":
		u.TLS = true
	case "sentinel":
		u.Topology, port = Sentinel, "26379"
	case "cluster":
		u.Topology = Cluster
	default:
		return URL{}, urlError("must start with redis://, rediss:// (TLS), unix://, sentinel:// or cluster://")
	}
	if scheme == "unix" {
		return u, u.parseSocket(rest)
	}
	rest, err := u.parseUser(rest)
	if err != nil {
		return URL{}, err
	}
	hosts, path, _ := strings.Cut(rest, "/")
	switch {
	case strings.Contains(rest, "#"):
		return URL{}, urlError("has a #; in a password write it as %23")
	case u.Topology == Standalone && strings.Contains(rest, "?"):
		return URL{}, urlError("has parameters after a ?, of which there are none; the database is /N")
	case strings.Contains(hosts, "?"):
		return URL{}, urlError("has a ? before its path")
	}
	for host := range strings.SplitSeq(hosts, ",") {
		address, err := withPort(host, port)
		if err != nil {
			return URL{}, err
		}
		u.Addresses = append(u.Addresses, address)
	}
	return u, u.parsePath(path)
}

// parseUser takes the account off the front of rest. The host begins after the last @, which no host contains.
func (u *URL) parseUser(rest string) (string, error) {
	at := strings.LastIndexByte(rest, '@')
	if at < 0 {
		return rest, nil
	}
	name, password, _ := strings.Cut(rest[:at], ":")
	user, userErr := url.PathUnescape(name)
	secret, err := url.PathUnescape(password)
	if userErr != nil || err != nil || strings.ContainsAny(rest[:at], "/?#@") {
		return "", urlError("cannot be parsed; characters like / # @ % in a user or password must be percent-encoded")
	}
	u.Username, u.Password = user, Secret(secret)
	return rest[at+1:], nil
}

// parsePath reads what follows the hosts.
func (u *URL) parsePath(path string) (err error) {
	path, query, asks := strings.Cut(path, "?")
	switch u.Topology {
	case Cluster:
		if path != "" || asks {
			return urlError("names a path or parameters, of which a Cluster has none: its only database is 0")
		}
		return nil
	case Sentinel:
		if path == "" || strings.Contains(path, "/") {
			return urlError("must end with the master's name as the Sentinels know it: sentinel://host,host/name")
		}
		u.Master = path
		u.DB, err = parseDB(query)
		return err
	case Standalone:
	}
	if len(u.Addresses) > 1 {
		return urlError("names several servers: they need sentinel:// or cluster://")
	}
	if path != "" {
		u.DB, err = parseDB("db=" + path)
	}
	return err
}

func (u *URL) parseSocket(rest string) error {
	account, path, found := strings.Cut(rest, "/")
	host, err := u.parseUser(account)
	if err != nil {
		return err
	}
	path, query, _ := strings.Cut(path, "?")
	if path, err = url.PathUnescape(path); err != nil || host != "" || !found {
		return urlError("must name the socket by its absolute path: unix:///path/to/socket")
	}
	u.Addresses = []string{"/" + path}
	u.DB, err = parseDB(query)
	return err
}

// parseDB reads db=N, or nothing.
func parseDB(query string) (int, error) {
	text, named := strings.CutPrefix(query, "db=")
	if query != "" && !named {
		return 0, urlError("has a parameter other than db after its ?")
	}
	if text == "" {
		return 0, nil
	}
	db, err := strconv.Atoi(text)
	if err != nil || db < 0 {
		return 0, urlError("has a database that is no number from 0 up")
	}
	return db, nil
}

// withPort adds the port to a host that has none. An IPv6 address needs brackets.
func withPort(host, port string) (string, error) {
	if host == "" {
		return "", urlError("names no host, or has a comma too many")
	}
	name, given, err := net.SplitHostPort(host)
	if err != nil { // no port, or a bare IPv6 address
		name, given = strings.Trim(host, "[]"), port
		if strings.Contains(name, ":") && !strings.HasPrefix(host, "[") {
			return "", urlError("has an IPv6 address without brackets, or more than one port at a host")
		}
	}
	if n, err := strconv.Atoi(given); err != nil || n < 1 || n > 65535 || name == "" {
		return "", urlError("has a host whose port is no number from 1 to 65535")
	}
	return net.JoinHostPort(name, given), nil
}

func urlError(what string) error { return errors.New("the Redis URL " + what) }
