//go:build !linux

package redisstore

import "syscall"

// peer tells nothing here: a closed connection is noticed when it is used.
type peer struct{ gone chan struct{} }

func watchPeer(syscall.RawConn) peer { return peer{} }

func (*peer) close() {}
