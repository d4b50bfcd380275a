package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/commands/drill/page"
)

// drillOutput collects the reports of drills. Every error becomes a failed check of a report, so that the text, the
// JSON, the HTML and the exit code have the same verdict.
type drillOutput struct {
	// json and html are nil without their flags.
	text, json, html io.Writer
	files            []*os.File

	reports []*drill.Report
	err     error
}

// openOutput creates the files before anything is broken. So a wrong path costs no drill, and a drill that is killed
// leaves no verdict of an earlier one.
func (c *drillCmd) openOutput(s *streams) (*drillOutput, error) {
	o := &drillOutput{text: s.out}
	if c.JSON == "-" {
		o.text = s.err
	}
	o.json, o.html = o.open("--json", c.JSON, s.out), o.open("--html", c.HTML, s.out)
	if o.err != nil {
		return nil, o.close()
	}
	return o, nil
}

func (o *drillOutput) open(flag, path string, stdout io.Writer) io.Writer {
	switch path {
	case "":
		return nil
	case "-":
		return stdout
	}
	f, err := os.Create(path)
	if err != nil {
		o.err = errors.Join(o.err, fmt.Errorf("%s: %w", flag, err))
		return nil
	}
	o.files = append(o.files, f)
	return f
}

// add takes the results of a drill, prints its report, and tells whether that was possible.
func (o *drillOutput) add(d drill.Drill, report *drill.Report, err error) (isPrinted bool) {
	if report == nil {
		report = drill.Unfinished(d, err)
	} else if err != nil {
		report.Fail(err)
	}
	o.reports, o.err = append(o.reports, report), errors.Join(o.err, err)
	// One write lets a reader such as head take what it wants without failing the drill.
	var text bytes.Buffer
	err = page.Text(&text, report)
	if err == nil {
		_, err = fmt.Fprintln(o.text, &text)
	}
	o.failOn(err)
	return err == nil
}

func (o *drillOutput) addSummary() { o.failOn(page.Summary(o.text, o.reports)) }

// failOn fails the last report if there is an error.
func (o *drillOutput) failOn(err error) {
	if err != nil {
		o.reports[len(o.reports)-1].Fail(err)
		o.err = errors.Join(o.err, err)
	}
}

// finish writes the files, and returns an error unless all drills have passed.
func (o *drillOutput) finish() error {
	if o.html != nil {
		o.failOn(page.HTML(o.html, o.reports))
	}
	failed := 0
	for _, r := range o.reports {
		if !r.Passed {
			failed++
		}
	}
	if o.json != nil {
		// Fields are added under the same schema, never renamed.
		o.failOn(printJSON(o.json, struct {
			Schema  int             `json:"schema"`
			Passed  bool            `json:"passed"`
			Reports []*drill.Report `json:"reports"`
		}{drill.Schema, failed == 0, o.reports}))
	}
	if failed > 0 {
		o.err = errors.Join(o.err, fmt.Errorf("drill: %d of %d failed", failed, len(o.reports)))
	}
	return o.close()
}

// close closes the files, and returns all errors so far.
func (o *drillOutput) close() error {
	for _, f := range o.files {
		o.err = errors.Join(o.err, f.Close())
	}
	return o.err
}
