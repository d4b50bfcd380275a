package main

import (
	"slices"
	"testing"
	"time"
)

func TestThreadPacer_UsesOneProcessorOnlyUnderLightTraffic(t *testing.T) {
	light := slices.Repeat([]look{{load: 0.3}}, lightLooks)
	after := func(n int, l look) []look { return append(slices.Clone(light), slices.Repeat([]look{l}, n)...) }
	for name, c := range map[string]struct {
		looks    []look
		isSingle bool
	}{
		"light traffic":          {after(1000, look{load: 0.5}), true},
		"a moment of it":         {light[1:], false},
		"an idle service":        {slices.Repeat([]look{{load: 0.001}}, 100), false},
		"a busy one":             {slices.Repeat([]look{{load: 0.9}}, 100), false},
		"a large heap":           {slices.Repeat([]look{{load: 0.3, heap: maxHeap}}, 100), false},
		"one busy look":          {after(1, look{load: 1}), true},
		"a burst":                {after(3, look{load: 1}), false},
		"just after a burst":     {append(after(3, look{load: 1}), light...), false},
		"a second later":         {slices.Concat(after(3, look{load: 1}), slices.Repeat([]look{{}}, calmLooks), light), true},
		"a queue":                {after(1, look{load: 0.5, waiting: maxWaiting}), false},
		"a starved process":      {after(1, look{load: 0.3, delay: 8 * time.Millisecond}), false},
		"a heap that has grown":  {after(1, look{load: 0.3, heap: maxHeap}), false},
		"a pause in the traffic": {after(20, look{}), true},
		"the end of the traffic": {after(300, look{}), false},
	} {
		var p threadPacer
		for _, l := range c.looks {
			p.observe(l)
		}
		if p.isSingle != c.isSingle {
			t.Errorf("%s: one processor is %v, want %v", name, p.isSingle, c.isSingle)
		}
	}
}
