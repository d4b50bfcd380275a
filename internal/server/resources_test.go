package server

import (
	"runtime"
	"runtime/debug"
	"testing"
)

func TestMemoryInUse_CountsLiveMemoryAndNoGarbage(t *testing.T) {
	const size = 64 << 20
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	runtime.GC()
	before := memoryInUse()
	runtime.KeepAlive(make([]byte, size))
	if grown := memoryInUse() - before; grown > size/2 {
		t.Errorf("garbage counts as %d bytes", grown)
	}
	live := make([]byte, size)
	runtime.GC()
	if grown := memoryInUse() - before; grown < size/2 || grown > size*3/2 {
		t.Errorf("%d live bytes count as %d", size, grown)
	}
	runtime.KeepAlive(live)
}
