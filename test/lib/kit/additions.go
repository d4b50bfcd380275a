package kit

import (
	"strings"
	"testing"
)

// Additions are lists in YAML without indentation, as the guides show them.
type Additions struct {
	// Filters go ahead of the router, and Hosts ahead of the virtual host for all domains.
	Filters, Hosts string
	// Mappers are those of local replies.
	Mappers string
}

// BootstrapWith returns the result of Bootstrap with the additions.
func BootstrapWith(t testing.TB, config string, a Additions) string {
	t.Helper()
	const (
		filters = "          http_filters:\n"
		hosts   = "            virtual_hosts: ["
	)
	indented := func(list string) string {
		const margin = "            "
		return margin + strings.ReplaceAll(strings.TrimSpace(list), "\n", "\n"+margin) + "\n"
	}
	head, rest, _ := strings.Cut(config, hosts)
	all, rest, _ := strings.Cut(rest, "]\n"+filters)
	router, tail, ok := strings.Cut(rest, "\n")
	if !ok {
		t.Fatalf("this is not the result of Bootstrap:\n%s", config)
	}
	return head + "            virtual_hosts:\n" + indented(a.Hosts+"\n- "+all) +
		"          local_reply_config:\n            mappers:\n" + indented(a.Mappers) +
		filters + indented(a.Filters+"\n"+strings.TrimSpace(router)) + tail
}
