package accesslog

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func logOfRequestTimes(values ...string) string {
	var log strings.Builder
	for i, value := range values {
		log.WriteString(jsonLine(fmt.Sprintf(`"host":"%d","request_time":%s`, i, value)))
	}
	return log.String()
}

func TestRequestTime_HasTheUnitThatItsFileShows(t *testing.T) {
	const seconds, milliseconds = "09:59:58 2s true false", "10:00:00 2ms false true"
	whole := slices.Repeat([]string{"2"}, unitRequests)
	for name, c := range map[string]struct {
		values []string
		want   string // the start and the duration of the first line, HasSeconds and HasMilliseconds
	}{
		"nginx":                  {[]string{"2.000"}, seconds},
		"Envoy":                  {[]string{"2", "0", "15"}, milliseconds},
		"Envoy, as text":         {[]string{`"2"`, `"-"`}, milliseconds},
		"nginx, as a float":      {[]string{"2.0", "15.0"}, seconds},
		"nginx, rewritten":       {[]string{"2", "0", "0.25"}, seconds},
		"with an exponent":       {[]string{"2", "1e-3"}, seconds},
		"decimals come last":     {append(slices.Clone(whole[1:]), "0.25"), seconds},
		"decimals come too late": {append(slices.Clone(whole), "0.25"), "10:00:00 2ms true true"},
		"a unit of its own":      {[]string{`"2s"`}, "09:59:58 2s false false"},
		"beside one with unit":   {[]string{"2", `"1.5s"`}, milliseconds},
		"zero":                   {[]string{"0"}, "10:00:00 0s false false"},
	} {
		got, summary := readAll(t, Config{}, logOfRequestTimes(c.values...))
		r, in := got[slices.IndexFunc(got, func(r *Request) bool { return r.Host == "0" })], summary.Inputs[0]
		start := time.UnixMicro(r.Start).UTC().Format(time.TimeOnly)
		if text := fmt.Sprintf("%s %v %v %v", start, r.Duration, in.HasSeconds, in.HasMilliseconds); text != c.want {
			t.Errorf("%s: got %s, want %s", name, text, c.want)
		}
		if slices.Contains(r.Format.Lacks, FieldDuration) {
			t.Errorf("%s: the log lacks the duration, which fails --strict", name)
		}
	}
}

func TestRequestTime_IsJudgedForEachFile(t *testing.T) {
	got, _ := readAll(t, Config{}, logOfRequestTimes("0.250"), logOfRequestTimes("7"))
	if got[0].Duration != 250*time.Millisecond || got[1].Duration != 7*time.Millisecond {
		t.Errorf("got %v and %v", got[0].Duration, got[1].Duration)
	}
}

func TestJSON_TakesNoConvertedDurationForMilliseconds(t *testing.T) {
	const start = `"start_time":"2026-03-01T10:00:00Z",`
	for fields, want := range map[string]string{
		start + `"Duration":12000000`:                      "unknown", // Traefik
		start + `"duration":9.500123`:                      "unknown", // Caddy
		start + `"Duration":12000000,"duration_ms":12`:     "12ms",
		start + `"duration":"9.5s"`:                        "9.5s",
		start + `"duration":12000000`:                      "3h20m0s", // The rest can be Envoy's.
		start + `"duration":7.0,"request_time":2`:          "7ms",
		start + `"Duration":120000`:                        "2m0s",
		start + `"Duration":12000000,"response_flags":"-"`: "3h20m0s",
		`"Time":"2026-03-01T10:00:00Z","Duration":1200000`: "20m0s",
	} {
		requests, _ := readAll(t, Config{}, `{"method":"GET","path":"/",`+fields+"}\n")
		got := requests[0].Duration.String()
		if slices.Contains(requests[0].Format.Lacks, FieldDuration) {
			got = "unknown"
		}
		if got != want {
			t.Errorf("%s: the duration is %s, want %s", fields, got, want)
		}
	}
}
