// Command planted tests the simulation: it puts small faults into the service, one at a time, and fails unless the
// default seeds find each. It changes no file, because Go builds each faulty service from an overlay.
//
// `make planted` runs it in the top directory. test/simulation/README.md says what to do if a fault is missed.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
)

const simulation = "test/simulation"

// fault replaces a text that stands once in a file.
type fault struct {
	Name  string `yaml:"name"`
	File  string `yaml:"file"`
	Right string `yaml:"right"`
	Wrong string `yaml:"wrong"`
}

func main() {
	list := flag.String("faults", simulation+"/planted.yaml", "the file with the faults")
	flag.Parse()
	ctx, stop := lab.UntilInterrupted()
	err := run(ctx, *list, flag.Args())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "planted:", err)
		os.Exit(1)
	}
}

// run tries the faults with these names, or all if there are none.
func run(ctx context.Context, list string, names []string) error {
	faults, err := readFaults(list, names)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "planted")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if evidence, err := play(ctx, dir); err != nil || evidence != "" {
		return errors.Join(fmt.Errorf("the default seeds fail without a fault, so mend that first: %s", evidence), err)
	}
	found := 0
	for _, f := range faults {
		switch evidence, err := f.try(ctx, dir); {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			fmt.Printf("BROKEN  %s: %v\n", f.Name, err)
		case evidence == "":
			fmt.Printf("MISSED  %s\n", f.Name)
		default:
			fmt.Printf("found   %s: %s\n", f.Name, evidence)
			found++
		}
	}
	if found < len(faults) {
		return fmt.Errorf("the default seeds have found %d of %d faults: see %s/README.md", found, len(faults), simulation)
	}
	return nil
}

func readFaults(list string, names []string) (faults []fault, err error) {
	text, err := os.ReadFile(list)
	if err != nil {
		return nil, err
	}
	if err := yaml.Unmarshal(text, &faults); err != nil {
		return nil, fmt.Errorf("read %s: %w", list, err)
	}
	for _, name := range names {
		if !slices.ContainsFunc(faults, func(f fault) bool { return f.Name == name }) {
			return nil, fmt.Errorf("%s has no fault with the name %q", list, name)
		}
	}
	return slices.DeleteFunc(faults, func(f fault) bool { return len(names) > 0 && !slices.Contains(names, f.Name) }), nil
}

// try is play for the service with the fault.
func (f fault) try(ctx context.Context, dir string) (evidence string, err error) {
	overlay, err := f.writeOverlay(dir)
	if err != nil {
		return "", err
	}
	return play(ctx, dir, "-overlay", overlay)
}

// play plays the default seeds until the first finding. It returns that, or nothing if there is none.
func play(ctx context.Context, dir string, buildFlags ...string) (evidence string, err error) {
	binary := filepath.Join(dir, "simulation.test")
	// Building takes longer than playing, so the project's own packages are not optimized.
	args := []string{"test", "-c", "-vet=off", "-o", binary, "-gcflags=./...=-N -l -dwarf=false", "-ldflags=-s -w"}
	build := exec.CommandContext(ctx, "go", slices.Concat(args, buildFlags, []string{"./" + simulation})...)
	build.Env = append(os.Environ(), "GOGC=800")
	if output, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the simulation: %w\n%s", err, output)
	}
	seeds := exec.CommandContext(ctx, binary, "-test.run=^TestSeeds$", "-test.failfast", "-test.timeout=20m",
		"-shrink=0", "-findings", dir)
	seeds.Dir = simulation
	output, err := seeds.CombinedOutput()
	if err == nil {
		return "", nil
	}
	return firstFinding(string(output))
}

// writeOverlay writes the faulty file into dir, and returns the path of an overlay that has it.
func (f fault) writeOverlay(dir string) (string, error) {
	text, err := os.ReadFile(f.File)
	if err != nil {
		return "", err
	}
	if n := strings.Count(string(text), f.Right); n != 1 {
		return "", fmt.Errorf("%s has %q %d times: adapt the fault to the code, so that it stands once", f.File, f.Right, n)
	}
	faulty, overlay := filepath.Join(dir, filepath.Base(f.File)), filepath.Join(dir, "overlay.json")
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{f.File: faulty}})
	return overlay, errors.Join(err,
		os.WriteFile(faulty, []byte(strings.Replace(string(text), f.Right, f.Wrong, 1)), 0o600),
		os.WriteFile(overlay, replace, 0o600))
}

var findingLine = regexp.MustCompile(`(?m)^([a-z-]+) in \d+, such as the seeds \[(\d+)`)

// firstFinding reads the output of a run that has failed. Only a finding of the ledger counts: a run can also fail
// because Redis is not installed.
func firstFinding(output string) (string, error) {
	if m := findingLine.FindStringSubmatch(output); m != nil {
		return fmt.Sprintf("%s, in seed %s", m[1], m[2]), nil
	}
	return "", fmt.Errorf("the simulation has failed without a finding:\n%s", output[:min(len(output), 2000)])
}
