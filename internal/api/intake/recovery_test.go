package intake

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
)

// sendRaw writes the bytes to a new connection, which stays open, and discards the answers.
func (r *rig) sendRaw(bytes []byte) {
	conn, err := r.listener.Dial()
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close() })
	go func() { _, _ = io.Copy(io.Discard, conn) }()
	if _, err := conn.Write(bytes); err != nil {
		r.t.Fatal(err)
	}
	synctest.Wait()
}

// Two kinds of callers never pause. The patient ones are not shed, so some calls always end with an answer.
func TestIntake_DecidesEveryCallHalfASecondAfterAnOverload(t *testing.T) {
	const timeout = 20 * time.Millisecond
	rawWith := func(name, value string) func(*rig, *grpc.ClientConn) {
		return func(r *rig, _ *grpc.ClientConn) {
			r.sendRaw(rawCalls(1000, true, hpack.HeaderField{Name: name, Value: value}))
		}
	}
	for name, alsoHappens := range map[string]func(*rig, *grpc.ClientConn){
		"only the flood": func(*rig, *grpc.ClientConn) {},
		// gRPC runs no handler for these two.
		"calls that expire on arrival":   rawWith("grpc-timeout", "0n"),
		"calls with an unknown encoding": rawWith("grpc-encoding", "zstd"),
		"calls without their messages": func(r *rig, _ *grpc.ClientConn) {
			r.sendRaw(rawCalls(100, false, hpack.HeaderField{Name: "grpc-timeout", Value: "20m"}))
		},
		"large calls": func(r *rig, conn *grpc.ClientConn) { r.send(conn, "large", 100, strings.Repeat("x", 100_000), timeout) },
	} {
		for mode, expectsEnds := range map[string]bool{"shed at the headers": false, "shed after reading": true} {
			t.Run(name+", "+mode, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := start(t, Config{ExpectsEnds: func() bool { return expectsEnds }}, oneCore())
					conn := r.dial()
					offerLightly := func(name string, length time.Duration) {
						for range length / (10 * time.Millisecond) {
							r.send(conn, name, 1, "x", timeout)
							r.send(conn, name, 1, "x", time.Hour)
							time.Sleep(10 * time.Millisecond)
						}
					}
					r.offer(conn, "flood", 15, 250*time.Millisecond, timeout)
					alsoHappens(r, conn)
					offerLightly("drain", time.Second/2)
					offerLightly("after", overloadedFor+time.Second)
					if r.IsOverloaded() {
						t.Error("the replica still counts as overloaded")
					}
					if got := r.ended(); got["flood ResourceExhausted"] == 0 || got["after decided"] != 2200 {
						t.Errorf("results %v, want some of the flood shed, and all 2,200 calls decided afterwards", got)
					}
				})
			})
		}
	}
}
