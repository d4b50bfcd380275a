package redisstore

import (
	"testing"
	"time"
)

func TestFlows_AreBoundedAndForgotten(t *testing.T) {
	t.Parallel()
	fs, now := flows{byID: map[uint64]*flow{}}, time.Now()
	for id := range uint64(3 * maxFlows) {
		fs.count(fs.find(id+1, now), 1)
	}
	if len(fs.byID) > maxFlows+1 {
		t.Errorf("%d flows are kept", len(fs.byID))
	}
	for range 3 {
		now = now.Add(ratePeriod)
		fs.find(1, now)
	}
	if len(fs.byID) != 1 {
		t.Errorf("%d flows are kept without traffic, want only the one in use", len(fs.byID))
	}
}

func TestFlows_AFloodDoesNotBecomeUsual(t *testing.T) {
	t.Parallel()
	fs, now := flows{byID: map[uint64]*flow{}}, time.Now()
	second := func(rates ...int) {
		now = now.Add(ratePeriod)
		for id, rate := range rates {
			fs.count(fs.find(uint64(id), now), rate)
		}
	}
	for range 3 {
		second(100, 10, 10, 10)
	}
	for range 60 {
		second(100, 100, 100, 100)
		fs.lastCongested = now
	}
	if honest, flood := fs.kindOf(fs.find(0, now)), fs.kindOf(fs.find(1, now)); !honest.isSteady || flood.isSteady {
		t.Errorf("the honest flow is %+v, and one of the flood %+v", honest, flood)
	}
}
