package main

import (
	"io"

	"github.com/honestlimit/ratelimit/internal/api/dropin"
	"github.com/honestlimit/ratelimit/internal/commands/report"
)

type importCmd struct {
	Files []string `arg:"" name:"FILE" help:"File of envoyproxy/ratelimit, or directory of such files."`
}

// Help implements kong.HelpProvider.
func (importCmd) Help() string {
	return `Prints the limits of envoyproxy/ratelimit as policies, with comments on what could now be better. The service
also reads those files as they are: see
` + report.Docs + `envoyproxy-ratelimit.md

  ratelimit import config/ > policies.yaml`
}

// Run prints the policies.
func (c *importCmd) Run(s *streams) error {
	set, err := loadLimits(s, limitFiles().DropIn, c.Files)
	if err != nil {
		return err
	}
	text, err := dropin.Import(set)
	if err != nil {
		return err
	}
	_, err = io.WriteString(s.out, text)
	return err
}
