package main

import (
	"flag"
	"fmt"
	"io"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/server"
)

func TestHelp_Teaches(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		want []string
	}{
		{[]string{"--help"}, []string{"serve", "check", "explain", "version", "ratelimit serve --policies"}},
		{[]string{"serve", "--help"}, []string{
			"--redis-password-file", "RATELIMIT_REDIS_PASSWORD", "--budget=20ms", "SIGHUP", "rediss://",
			"--deny", "--[no-]breaker-early-end", "--[no-]bucket-cache", "--grpc-cert is RATELIMIT_GRPC_CERT",
		}},
		{nil, []string{"serve", "check", "explain", "version"}},
		{[]string{"help"}, []string{"serve", "check", "explain", "version"}},
		{[]string{"help", "generate", "istio"}, []string{"Usage: ratelimit generate istio"}},
		{[]string{"check", "--help"}, []string{"FILE", "exit code 1", "ratelimit check policies/"}},
		{[]string{"explain", "--help"}, []string{"KEY=VALUE", "--domain", "ratelimit explain"}},
	} {
		got := ratelimit(t, c.args...)
		if got.code != 0 || got.errOut != "" {
			t.Errorf("%v: exit code %d, stderr %q", c.args, got.code, got.errOut)
		}
		for _, want := range c.want {
			if !strings.Contains(got.out, want) {
				t.Errorf("%v: help does not say %q:\n%s", c.args, want, got.out)
			}
		}
	}
}

func TestVersion_SaysWhatWasBuilt(t *testing.T) {
	if got := ratelimit(t, "version"); got.code != 0 || !strings.HasPrefix(got.out, "ratelimit ") ||
		!strings.Contains(got.out, "go1.") {
		t.Errorf("exit code %d, stdout %q", got.code, got.out)
	}
}

func TestVersion_IsAlsoAFlag(t *testing.T) {
	if got, want := ratelimit(t, "--version"), ratelimit(t, "version"); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestVersion_NamesTheCommitAfterGoInstall(t *testing.T) {
	info := &debug.BuildInfo{Main: debug.Module{Version: "v0.0.0-20261226120000-0123456789ab"}}
	if got := buildOf(info).Revision; got != "0123456789ab" {
		t.Errorf("the revision is %q", got)
	}
}

func TestCompletion_OffersCommandsAndFlags(t *testing.T) {
	for line, want := range map[string]string{"ratelimit bu": "bucket\n", "ratelimit check --reg": "--regenerated\n"} {
		t.Setenv("COMP_LINE", line)
		if got := ratelimit(t); got.out != want {
			t.Errorf("%s: %+v", line, got)
		}
	}
}

func TestUsage_SuggestsPoliciesForPolicy(t *testing.T) {
	if got := ratelimit(t, "serve", "--policy", "x"); got.code != exitUsage || !strings.Contains(got.errOut, `"--policies"`) {
		t.Errorf("%+v", got)
	}
}

func TestPprof_ServesOnlyProfilesOnItsOwnPort(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--pprof", "127.0.0.1:0")
	address := s.awaitLog(t, map[string]any{"message": "profiling is enabled"})["pprof"]
	for page, want := range map[string]int{
		"heap": 200, "goroutine": 200, "profile?seconds=1": 200, "cmdline": 404, "goroutine?debug=2": 404,
	} {
		if code, _ := fetch(t, "GET", fmt.Sprintf("http://%s/debug/pprof/%s", address, page), ""); code != want {
			t.Errorf("%s: status %d, want %d", page, code, want)
		}
	}
	if code, _ := s.get(t, "/debug/pprof/heap"); code != 404 {
		t.Errorf("admin port: status %d, want 404", code)
	}
}

var update = flag.Bool("update", false, "write docs/reference/flags.md anew")

const (
	reference      = "../../docs/reference/flags.md"
	referenceBegin = "<!-- written by go test ./cmd/ratelimit -run Reference -update -->\n"
	referenceEnd   = "<!-- end -->\n"
)

// The reference of flags lists those that there are, as their help says it.
func TestReference_ListsEveryFlagOfServeAndGenerate(t *testing.T) {
	text, err := os.ReadFile(reference)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, found := strings.Cut(string(text), referenceBegin)
	_, after, ended := strings.Cut(rest, referenceEnd)
	if !found || !ended {
		t.Fatalf("%s has no place for the flags", reference)
	}
	want := before + referenceBegin + flagsOfServe(t) + flagsOfGenerate(t) + referenceEnd + after
	if *update {
		if err := os.WriteFile(reference, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if diff := cmp.Diff(want, string(text)); diff != "" {
		t.Errorf("%s is out of date, run go test ./cmd/ratelimit -run Reference -update (-want +have):\n%s", reference, diff)
	}
}

func flagsOfServe(t *testing.T) string {
	t.Helper()
	parser, err := newParser(&cli{}, &streams{out: io.Discard, err: io.Discard}, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	var titles []string
	rows := map[string]string{}
	for _, command := range parser.Model.Children {
		if command.Name != "serve" {
			continue
		}
		for _, f := range command.Flags {
			if f.Hidden {
				continue
			}
			title, name := "Policies and addresses", f.Name
			if f.Group != nil {
				title = f.Group.Title
			}
			if f.Tag.Negatable != "" {
				name = "[no-]" + name
			}
			if rows[title] == "" {
				titles = append(titles, title)
			}
			rows[title] += fmt.Sprintf("| `--%s` | `%s` | %s | %s |\n", name, strings.Join(f.Envs, "`, `"), code(f.Default), f.Help)
		}
	}
	text := ""
	for _, title := range titles {
		text += fmt.Sprintf("\n## %s\n\n| flag | environment | default | meaning |\n|---|---|---|---|\n%s", title, rows[title])
	}
	return text + "\n"
}

// flagsOfGenerate has a table of the flags that several targets share, and one for the rest of each target. These
// flags have no environment variables.
func flagsOfGenerate(t *testing.T) string {
	t.Helper()
	parser, err := newParser(&cli{}, &streams{out: io.Discard, err: io.Discard}, func(int) {})
	if err != nil {
		t.Fatal(err)
	}
	targets := slices.DeleteFunc(parser.Model.Leaves(true), func(c *kong.Node) bool { return c.Parent.Name != "generate" })
	users := map[string][]string{} // by row
	for _, target := range targets {
		for _, row := range flagRows(target) {
			users[row] = append(users[row], code(target.Name))
		}
	}
	var shared, own strings.Builder
	shared.WriteString("## `ratelimit generate`\n\nSeveral targets have these flags.\n\n| flag | default | meaning | targets |\n|---|---|---|---|\n")
	for _, target := range targets {
		fmt.Fprintf(&own, "\n## `ratelimit generate %s`\n\n%s It also has [the shared flags](#ratelimit-generate).\n\n"+
			"| flag | default | meaning |\n|---|---|---|\n", target.Name, target.Help)
		for _, row := range flagRows(target) {
			switch names := users[row]; {
			case len(names) == 1:
				fmt.Fprintln(&own, row)
			case names[0] != code(target.Name): // It is already listed.
			case len(names) == len(targets):
				fmt.Fprintln(&shared, row, "all |")
			default:
				fmt.Fprintln(&shared, row, strings.Join(names, ", "), "|")
			}
		}
	}
	return shared.String() + own.String() + "\n"
}

func flagRows(command *kong.Node) (rows []string) {
	for _, argument := range command.Positional {
		rows = append(rows, fmt.Sprintf("| `%s` |  | %s |", argument.Summary(), argument.Help))
	}
	for _, f := range command.Flags {
		help := f.Help
		if f.Required {
			help += " Required."
		}
		if !f.Hidden {
			rows = append(rows, fmt.Sprintf("| `--%s` | %s | %s |", f.Name, code(f.Default), help))
		}
	}
	return rows
}

func code(s string) string {
	if s == "" {
		return ""
	}
	return "`" + s + "`"
}

func TestConfig_DerivesBucketBytesFromTheMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for limit, want := range map[int64]int64{3 << 30: 1 << 30, math.MaxInt64: 0} {
		debug.SetMemoryLimit(limit)
		if got := new(serveCmd).config(server.Deployment{}, zerolog.Nop(), nil).Store.BucketBytes; got != want {
			t.Errorf("limit %d: %d bytes, want %d", limit, got, want)
		}
	}
}
