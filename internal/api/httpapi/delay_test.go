package httpapi

import (
	"strings"
	"testing"
	"time"
)

func TestCheck_ReturnsTheDelayOnlyToACallerThatCanWait(t *testing.T) {
	for _, subject := range []string{
		`"request":{"method":"POST","url":"/"}`, `"descriptors":[{"entries":[{"key":"endpoint_id","value":"mail"}]}]`,
	} {
		run(t, func(f *fixture) {
			f.use("{endpoint_id: mail, match: {}, token_bucket: {rate: 10/s, burst: 1}, max_delay: 2s, fail_mode: fail_closed}")
			impatient := `{"domain":"mesh",` + subject + "}"
			patient := `{"can_wait":true,` + impatient[1:]
			if got := f.post("check", patient, 200).Body.String(); strings.Contains(got, "delay_ms") {
				t.Errorf("the first request has to wait: %s", got)
			}
			f.post("check", patient, 200, `"delay_ms":100,`)
			for range 18 {
				f.post("check", patient, 200)
			}
			f.post("check", patient, 200, `"delay_ms":2000,`, `"x-ratelimit-limit":"1"`, `"x-ratelimit-remaining":"0"`)
			f.post("check", patient, 429, `"retry_after_seconds":1,`)
			f.post("check", impatient, 429, `"retry_after_seconds":3,`)
			f.post("usage", impatient, 200, `"limit":1,"remaining":0,"debt":20,"reset_seconds":3`)
			time.Sleep(2100 * time.Millisecond)
			f.post("check", impatient, 200)
		})
	}
}

func TestCheck_TheFallbackLimiterHasAQueueOfItsOwn(t *testing.T) {
	run(t, func(f *fixture) {
		f.use("{endpoint_id: mail, match: {}, token_bucket: {rate: 1/s, burst: 1}, max_delay: 1s, fail_mode: fail_open}")
		const patient = `{"can_wait":true,"domain":"mesh","request":{"method":"POST","url":"/"}}`
		f.post("check", patient, 200)
		f.post("check", patient, 200, `"delay_ms":1000,`)
		f.hangs = true
		f.post("check", patient, 429, `"degraded":true`, `"retry_after_seconds":1,`) // The full queue is remembered.
		time.Sleep(2 * time.Second)
		if got := f.post("check", patient, 200, `"degraded":true`).Body.String(); strings.Contains(got, "delay_ms") {
			t.Errorf("the first request has to wait: %s", got)
		}
		f.post("check", patient, 200, `"degraded":true`, `"delay_ms":981,`) // Its check has taken 19 ms.
		f.post("check", patient, 429)
	})
}
