package server

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
)

// slowReader takes an answer only when resume is closed.
type slowReader struct {
	http.ResponseWriter
	resume chan struct{}
}

func (r slowReader) Write(b []byte) (int, error) {
	<-r.resume
	return len(b), nil
}

func TestMetrics_ServesEightScrapesAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry, resume := prometheus.NewRegistry(), make(chan struct{})
		registry.MustRegister(prometheus.NewGauge(prometheus.GaugeOpts{Name: "any"}))
		handler, scrape := metricsHandler(registry), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		want := func(code int) {
			t.Helper()
			synctest.Wait()
			got := httptest.NewRecorder()
			if handler.ServeHTTP(got, scrape); got.Code != code {
				t.Errorf("got %d, want %d", got.Code, code)
			}
		}
		for range 8 {
			want(http.StatusOK)
			go handler.ServeHTTP(slowReader{httptest.NewRecorder(), resume}, scrape)
		}
		want(http.StatusServiceUnavailable)
		close(resume)
		want(http.StatusOK)
	})
}
