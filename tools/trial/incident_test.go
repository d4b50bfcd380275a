//go:build wide

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const incidentPolicies = `domain: mesh
policies:
  - {endpoint_id: documents.recognition, match: {path: /ocr}, per: {tenant: {header: x-tenant}}, fail_mode: fail_closed,
     sliding_window: {limit: 2, window: 24h}}
`

// incident is a replica with its Redis, and a browser for its console. The tenant acme is denied.
type incident struct {
	*browser
	url, api, policies string
	redis              *labtest.Server
}

func newIncident(t *testing.T) *incident {
	t.Helper()
	dir, api, address := t.TempDir(), kit.Address(t), kit.Address(t)
	c := &incident{
		url: "http://" + address, api: "http://" + api, policies: filepath.Join(dir, "mesh.yaml"),
		redis: labtest.NewServer(t, lab.Config{}),
	}
	kit.Write(t, c.policies, incidentPolicies)
	common := []string{"--policies", c.policies, "--redis", c.redis.URL()}
	s := labtest.NewService(t, lab.ServiceConfig{Flags: append([]string{"--top", "--http", api, "--budget", "5s"}, common...)})
	program, err := labtest.BuildService()
	kit.Check(t, err)
	args := append([]string{"console", s.Admin, "--listen", address, "--names", kit.TempFile(t, "names", "acme\nglobex\n")}, common...)
	kit.AwaitReady(t, kit.Start(t, lab.Command{Path: program, Args: args}), lab.HTTPOK(c.url+"/healthz"))
	c.browser = newBrowser(t)
	run(c.browser, chromedp.Navigate(c.url))
	c.shows("Nothing needs you")
	c.send("acme", 5)
	c.shows("acme")
	return c
}

func (c *incident) send(tenant string, requests int) {
	for range requests {
		callAPI(c.api, "/ocr", tenant)
	}
}

// want compares the value of an expression, as text.
func (b *browser) want(expression, want string) {
	b.t.Helper()
	if got := run(b, chromedp.Evaluate[string]("String("+expression+")")); got != want {
		b.t.Errorf("%s is %q, want %q", expression, got, want)
	}
}

func (b *browser) await(condition string) {
	b.t.Helper()
	labtest.Eventually(b.t, condition, func() bool { return run(b, chromedp.Evaluate[bool]("Boolean("+condition+")")) })
}

// awaitRefresh waits until the clock of the page has moved.
func (b *browser) awaitRefresh() {
	b.t.Helper()
	const clock = `document.getElementById("scope").textContent`
	b.await(fmt.Sprintf("%s !== %q", clock, run(b, chromedp.Evaluate[string](clock))))
}

// selectWord double-clicks the first word of an element.
func (b *browser) selectWord(selector string) {
	b.t.Helper()
	at := run(b, chromedp.Evaluate[[]float64](fmt.Sprintf(
		`(e => (e.scrollIntoView(), (box => [box.x + 4, box.y + 8])(e.getBoundingClientRect())))(document.querySelector(%q))`, selector)))
	run(b, chromedp.MouseClickXY(at[0], at[1], chromedp.ClickCount(2)))
}

// submit types into a field, and presses the button of its form.
func (b *browser) submit(field, text string) {
	b.t.Helper()
	run(b, chromedp.SetValue(chromedp.CSS("[name="+field+"]"), text))
	run(b, chromedp.Click(chromedp.CSS("form:has([name="+field+"]) button")))
}

// brokenWords lists the words and addresses that are split over lines, although one line has room for them.
const brokenWords = `(() => {
	const broken = [], texts = document.createTreeWalker(document.querySelector("main"), NodeFilter.SHOW_TEXT)
	for (let node; node = texts.nextNode();) {
		for (const found of node.data.matchAll(/[\w.:]+/g)) {
			const word = new Range()
			word.setStart(node, found.index)
			word.setEnd(node, found.index + found[0].length)
			const parts = [...word.getClientRects()]
			if (parts.length > 1 && parts.reduce((width, part) => width + part.width, 0) < 250) broken.push(found[0])
		}
	}
	return broken
})()`

func TestPage_TurnsRedAndKeepsTheSelection(t *testing.T) {
	c := newIncident(t)
	c.selectWord("#traffic h2")
	c.want("getSelection()", "Last")
	c.redis.Kill()
	c.shows("Redis is unavailable")
	c.want(`document.querySelector(".headline .icon").classList`, "icon bad")
	c.want("getSelection()", "Last")

	for _, path := range []string{"/policy?domain=mesh&id=documents.recognition", "/lookup?client=acme", "/"} {
		if overflow, _ := c.look(c.url+path, 360, "light"); overflow > 0 {
			t.Errorf("%s is %d pixels too wide on a phone", path, overflow)
		}
		c.want(brokenWords, "")
	}
	c.shows("Now, without Redis: Denies requests")
}

func TestPage_KeepsFocusAndScrollAcrossRefreshes(t *testing.T) {
	c := newIncident(t)
	c.send("globex", 3)
	run(c.browser, chromedp.Navigate(c.url+"/policy?domain=mesh&id=documents.recognition"))
	const denied, consumers = `[id="list/denied"]`, `[id="list/used"]`
	c.await(`document.querySelectorAll('[id^="list/"] a').length === 4`)
	run(c.browser, chromedp.Focus(chromedp.CSS(denied+" tr:last-child a")))
	run(c.browser, chromedp.KeyEvent("\t"))
	run(c.browser, chromedp.Evaluate[bool](`!!(window.focused = document.activeElement)`))
	c.awaitRefresh()
	c.want(`document.activeElement === focused && focused.closest('`+consumers+`') !== null`, "true")

	// The focus and the selection follow a client whose row moves.
	const first = `document.querySelector('` + denied + ` a')`
	c.want(first+".textContent", "acme")
	run(c.browser, chromedp.Focus(chromedp.CSS(denied+" a")))
	c.send("globex", 10)
	c.await(first + `.textContent === "globex"`)
	c.want("document.activeElement.textContent", "acme")
	c.want("(document.activeElement.blur(), getSelection().selectAllChildren("+first+"), getSelection())", "globex")
	c.send("acme", 20)
	c.await(first + `.textContent === "acme"`)
	c.want("getSelection()", "globex")

	run(c.browser, chromedp.Navigate(c.url))
	broken := incidentPolicies
	for i := range 12 {
		broken += fmt.Sprintf("  - {endpoint_id: p%d, unknown: 1}\n", i)
	}
	kit.Write(t, c.policies, broken)
	c.shows("An edit of the policies was rejected")
	const list = `document.querySelector("#rejected_edit pre")`
	c.want(list+".scrollTop = 40", "40")
	c.redis.Kill() // A worse problem takes the first place.
	c.shows("Redis is unavailable")
	c.want(list+".scrollTop", "40")
}

func TestPage_AnswersTheLastQuestionAndGoesBackToIt(t *testing.T) {
	c := newIncident(t)
	run(c.browser, chromedp.Navigate(c.url+"/lookup"))
	run(c.browser, chromedp.Click(chromedp.CSS("#request summary")))
	run(c.browser, chromedp.SetValue(chromedp.CSS("[name=headers]"), "x-tenant: globex"))
	c.submit("request", "POST /ocr HTTP/1.1")
	c.shows("This request is within its limits")
	run(c.browser, chromedp.Click(chromedp.CSS("#request summary")))
	c.submit("client", "acme")
	c.shows("acme is denied by documents.recognition")

	run(c.browser, chromedp.Click(chromedp.CSS(".usage a")))
	c.shows("Top consumers")
	run(c.browser, chromedp.Evaluate[bool]("history.back(), true"))
	c.shows("acme is denied by documents.recognition")
	c.want("location.href", c.url+"/lookup")

	// What the button has copied is pasted into a field, and from there into the policy file.
	run(c.browser, chromedp.Click(chromedp.CSS(".copy")))
	c.shows("Copied")
	run(c.browser, chromedp.Click(chromedp.CSS("#descriptor summary")))
	run(c.browser, chromedp.Focus(chromedp.CSS("[name=descriptor]")))
	c.paste()
	override := run(c.browser, chromedp.Evaluate[string](`document.querySelector("[name=descriptor]").value`))
	kit.Check(t, os.WriteFile(c.policies, []byte(strings.TrimSpace(incidentPolicies)+override), 0o600))
	labtest.Eventually(t, "the override lets acme pass", func() bool {
		run(c.browser, chromedp.Navigate(c.url+"/lookup?client=acme"))
		return strings.HasPrefix(run(c.browser, chromedp.Evaluate[string](`document.querySelector("h1").textContent`)), "acme is within")
	})
}

func (b *browser) paste() {
	b.t.Helper()
	_, err := chromedp.Call(b.tab, input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: "keyDown", Commands: []string{"paste"}})
	kit.Check(b.t, err)
}
