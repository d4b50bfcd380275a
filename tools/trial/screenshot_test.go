//go:build wide

package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

var update = flag.Bool("update", false, "take the screenshots of the documentation, which need minutes of traffic")

// The pictures show `make run REDIS=1`. The pauses fill the two minutes of the chart, with the outage in the middle.
func TestScreenshots(t *testing.T) {
	if !*update {
		t.Skip("make screenshot runs this")
	}
	b := newBrowser(t)
	run(b, chromedp.EmulateViewport(screenWidth, screenHeight))
	s := newTrial(t, true, new(buffer))
	full := time.After(115 * time.Second)
	s.supervise(t)
	s.send(t, "globex", "/pdftalk/ingest", 0.8)
	s.send(t, "acme", "/resumint/tailor", 7)
	for i := range 40 { // These tenants stay within their limits.
		s.send(t, fmt.Sprint("tenant-", i), "/pdftalk/ingest", 0.12)
		s.send(t, fmt.Sprint("tenant-", i), "/resumint/tailor", 0.15)
	}

	run(b, chromedp.Navigate("http://"+s.Addresses.Admin))
	time.Sleep(40 * time.Second)
	kit.Check(t, s.redis.Data().Kill())
	b.shows("Failed closed", "Redis cannot be reached")
	b.screenshot("status-page.png")

	<-full
	run(b, chromedp.Navigate("http://"+s.Addresses.Console))
	b.shows("Nothing needs you", "Failed closed", "acme", "globex")
	b.screenshot("console.png")
}

// send makes requests through Envoy at random moments, until the test ends.
func (t *trial) send(tb testing.TB, tenant, path string, perSecond float64) {
	token, err := t.issuer.Token(tenant, tokenLife)
	kit.Check(tb, err)
	client := kit.Client{URL: "http://" + t.Addresses.Edge}
	var sender sync.WaitGroup
	tb.Cleanup(sender.Wait)
	sender.Go(func() {
		for {
			select {
			case <-time.After(time.Duration(rand.ExpFloat64() / perSecond * float64(time.Second))):
				_, _ = client.Try(tb.Context(), "POST "+path, "authorization: Bearer "+token) // The page shows the result.
			case <-tb.Context().Done():
				return
			}
		}
	})
}

// The screen is narrow, so that the text stays legible in the column of a README.
const screenWidth, screenHeight = 1200, 800

// screenshot writes a picture into docs. It ends below the table of policies.
func (b *browser) screenshot(name string) {
	b.t.Helper()
	const margin = 12
	end := run(b, chromedp.Evaluate[float64](`document.querySelector(".policies").getBoundingClientRect().bottom`))
	run(b, chromedp.EmulateViewport(screenWidth, int64(end)+margin, chromedp.EmulateScale(2)))
	kit.Check(b.t, os.WriteFile(filepath.Join(kit.Root(b.t), "docs", name), run(b, chromedp.CaptureScreenshot()), 0o644))
}
