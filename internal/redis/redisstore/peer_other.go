//go:build !linux

package redisstore

import "github.com/honestlimit/ratelimit/internal/redis/redisconn"

// peer tells nothing about a real socket here: a closed connection is noticed when it is used.
type peer struct{ gone <-chan struct{} }

func watchPeer(conn *redisconn.Conn) peer { return peer{gone: conn.PeerClosed()} }

func (*peer) close() {}
