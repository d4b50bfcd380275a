//go:build wide

package main

import (
	"context"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// The page must explain that Redis is gone within two seconds, and notice by itself that it is back.
func TestPage_ExplainsThatRedisIsGone(t *testing.T) {
	s := newTrial(t, true, new(buffer))
	s.traffic(t)
	ended := make(chan error, 1)
	go func() { ended <- s.wait(t.Context()) }() // starts Redis again
	t.Cleanup(func() {
		select {
		case err := <-ended:
			t.Logf("the trial ended early: %v", err)
		default:
		}
	})
	b := newBrowser(t)
	run(b, chromedp.EmulateViewport(1280, 800))
	run(b, chromedp.Navigate("http://"+s.Addresses.Admin))
	b.shows("Limits are enforced", "Allows 2 per second in each replica")
	const attempts = 3 // On a busy machine, everything may take longer now and then.
	for i := range attempts {
		killed := time.Now()
		if err := s.redis.Data().Kill(); err != nil {
			t.Fatal(err)
		}
		b.shows("Redis is unavailable: each policy follows its fail mode", "Redis cannot be reached",
			"Now, without Redis", "Denies requests")
		took := time.Since(killed)
		t.Logf("explained after %v", took)
		if i == 0 {
			b.shows("Failed closed") // in the legend of the plot
		}
		labtest.Eventually(t, "the page no longer says that Redis is gone", func() bool {
			text := b.text()
			return strings.Contains(text, "Last minute") && !strings.Contains(text, "Redis is unavailable")
		})
		if took < 2*time.Second {
			break
		}
		if i == attempts-1 {
			t.Errorf("the page explains the outage after %v, want less than 2 s", took)
		}
	}

	run(b, chromedp.Navigate("http://"+s.Addresses.Admin+"/lookup"))
	run(b, chromedp.Click(chromedp.CSS("#descriptor summary")))
	b.submit("descriptor", "endpoint_id=pdftalk.ingest\ntenant=acme")
	b.shows("matches policy pdftalk.ingest", "20 per minute, sliding window")

	run(b, chromedp.Navigate("http://"+s.Addresses.Admin))
	if err := s.service.Kill(); err != nil {
		t.Fatal(err)
	}
	b.shows("The service is unavailable")
	if err := <-ended; err == nil {
		t.Error("the trial does not notice that the service was killed")
	}
}

// traffic sends requests to both backends until the test ends.
func (t *trial) traffic(tb testing.TB) {
	tb.Helper()
	token, err := t.issuer.Token("acme", tokenLife)
	if err != nil {
		tb.Fatal(err)
	}
	var clients sync.WaitGroup
	tb.Cleanup(clients.Wait)
	for path, interval := range map[string]time.Duration{
		"/pdftalk/ingest": 500 * time.Millisecond, "/resumint/tailor": 150 * time.Millisecond,
	} {
		req, err := http.NewRequestWithContext(tb.Context(), http.MethodGet, "http://"+t.Addresses.Edge+path, nil)
		if err != nil {
			tb.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+token)
		clients.Go(func() {
			next := time.NewTicker(interval)
			defer next.Stop()
			for req.Context().Err() == nil {
				if resp, err := http.DefaultClient.Do(req); err == nil { // the backend may be gone at the end
					resp.Body.Close()
				}
				select {
				case <-next.C:
				case <-req.Context().Done():
				}
			}
		})
	}
}

// browser is a Chromium with one tab.
type browser struct {
	t   *testing.T
	tab context.Context
}

// newBrowser starts a browser. Whatever it complains about fails the test, such as a script that breaks or that violates
// the Content-Security-Policy, unless the complaint contains an expected text.
func newBrowser(t *testing.T, expected ...string) *browser {
	t.Helper()
	if _, err := exec.LookPath("chromium"); err != nil && testing.Short() {
		t.Skip("left out by -short: chromium is not installed")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.WindowSize(1100, 900),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("disable-quic", true), chromedp.DisableGPU,
		chromedp.Flag("disable-prompt-on-repost", false))
	program, stop := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(stop)
	tab, closeTab := chromedp.NewContext(program)
	var reader sync.WaitGroup
	t.Cleanup(reader.Wait)
	t.Cleanup(closeTab)
	complaints := chromedp.Console(tab)
	reader.Go(func() {
		for m, err := range complaints {
			if err != nil {
				return
			}
			isExpected := slices.ContainsFunc(expected, func(text string) bool { return strings.Contains(m.Text, text) })
			if !isExpected && !strings.Contains(m.Text, "net::ERR_") { // The service may be gone.
				t.Errorf("the browser complains: %s", m.Text)
			}
		}
	})
	b := &browser{t, tab}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the page says:\n%s", b.text())
		}
	})
	return b
}

func (b *browser) text() string {
	b.t.Helper()
	return run(b, chromedp.Evaluate[string](`document.body?.innerText ?? ""`))
}

// run lets the browser do something.
func run[T any](b *browser, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.tab, labtest.Timeout)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	if err != nil {
		b.t.Fatal(err)
	}
	return result
}

// shows waits until the page has all texts.
func (b *browser) shows(texts ...string) {
	b.t.Helper()
	for _, want := range texts {
		labtest.Eventually(b.t, "the page says "+want, func() bool {
			return strings.Contains(b.text(), want)
		})
	}
}
