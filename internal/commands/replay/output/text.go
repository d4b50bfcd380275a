package output

import (
	"fmt"
	"io"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/honestlimit/ratelimit/internal/commands/replay"
)

// WriteText writes the result for a terminal.
func (r Result) WriteText(out io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n%s\n", r.Period(), r.Headline())
	for _, sentence := range r.Warnings() {
		fmt.Fprintf(&b, "Warning: %s.\n", sentence)
	}
	if r.IsCompared() {
		fmt.Fprintf(&b, "\nnewly denied: %s\n", share(r.NewlyDenied, r.Requests))
		writeKeys(&b, r.NewlyDeniedKeys, r.MoreNewlyDeniedKeys, true)
		fmt.Fprintf(&b, "newly allowed: %s\n", share(r.NewlyAllowed, r.Requests))
		writeKeys(&b, r.NewlyAllowedKeys, r.MoreNewlyAllowedKeys, true)
	}
	for _, p := range r.Policies {
		fmt.Fprintf(&b, "\n%s\n", title(p))
		if len(p.Missing) > 0 {
			fmt.Fprintf(&b, "  %s\n", lack(p))
		}
		if fields := r.Fields(p); len(fields) > 0 {
			fmt.Fprintf(&b, "  add to the json_format of Envoy's access log:\n    %s\n", strings.Join(fields, "\n    "))
		}
		if hasNumbers(p) {
			writeNumbers(&b, p)
		}
	}
	fmt.Fprintf(&b, "\n%s\n", strings.Join(r.Notes(), "\n"))
	_, err := io.WriteString(out, b.String())
	return err
}

func writeNumbers(b *strings.Builder, p replay.Policy) {
	fmt.Fprintf(b, "  %s\n", denials(p))
	if p.Delays != nil && p.Requests > 0 {
		fmt.Fprintf(b, "  %s\n", delays(p))
	}
	for _, l := range p.Limits {
		if len(l.Peaks) > 0 {
			fmt.Fprintf(b, "  %s\n    %s\n    %s\n", limitText(l), peaks(l), advice(p, l))
		}
	}
	if len(p.MostDenied) > 0 {
		fmt.Fprintln(b, "  most denied")
		writeKeys(b, p.MostDenied, p.MoreDeniedKeys(), false)
	}
}

func writeKeys(b *strings.Builder, keys []replay.Key, more int, namesPolicy bool) {
	countWidth, requestsWidth := 0, 0
	for _, k := range keys {
		countWidth = max(countWidth, len(humanize.Comma(int64(k.Count))))
		requestsWidth = max(requestsWidth, len(humanize.Comma(int64(k.Requests))))
	}
	for _, k := range keys {
		text := keyText(k)
		if namesPolicy {
			text = k.EndpointID + "  " + text
		}
		fmt.Fprintf(b, "    %*s of %*s  %s\n", countWidth, humanize.Comma(int64(k.Count)), requestsWidth,
			humanize.Comma(int64(k.Requests)), text)
	}
	if more > 0 {
		fmt.Fprintf(b, "    %s\n", moreKeys(more))
	}
}
