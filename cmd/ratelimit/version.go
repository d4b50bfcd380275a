package main

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"

	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
)

// version is set by the Makefile and the Dockerfile: go build -ldflags '-X main.version=v1.2.3'.
var version string

type versionCmd struct{}

// Run prints what was built.
func (versionCmd) Run(s *streams) error {
	b := build()
	_, err := fmt.Fprintf(s.out, "ratelimit %s (revision %s, %s %s/%s)\n",
		b.Version, b.Revision, b.GoVersion, runtime.GOOS, runtime.GOARCH)
	return err
}

// pseudoVersion is what go install makes of a commit without a tag. It builds without the repository.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})$`)

func build() telemetry.Build {
	info, _ := debug.ReadBuildInfo()
	return buildOf(info)
}

// buildOf returns the version, and the revision if the Go toolchain has noted it. Info can be nil.
func buildOf(info *debug.BuildInfo) telemetry.Build {
	b := telemetry.Build{Version: version, Revision: "unknown", GoVersion: runtime.Version()}
	if info == nil {
		return b
	}
	b.Version = cmp.Or(version, info.Main.Version)
	if commit := pseudoVersion.FindStringSubmatch(info.Main.Version); commit != nil {
		b.Revision = commit[1]
	}
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			b.Revision = s.Value[:min(12, len(s.Value))]
		case s.Key == "vcs.modified" && s.Value == "true": // comes after the revision
			b.Revision += "+dirty"
		}
	}
	return b
}
