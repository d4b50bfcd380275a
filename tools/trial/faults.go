package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	// faultsPage has the reader break a trial with Sentinels in four ways.
	faultsPage = "docs/guides/pdftalk-and-resumint.md"
	// downAfter is down-after-milliseconds of deploy/redis/sentinel.conf.
	downAfter = 3 * time.Second
)

// writePIDFiles writes NAME.pid for each process that the reader sends signals to.
func (t *trial) writePIDFiles() error {
	errs := []error{t.writePIDFile("ratelimit", t.service.PID(), t.service.Done())}
	for _, n := range t.sentinel.Nodes() {
		errs = append(errs, t.writePIDFile(n.Name(), n.PID(), n.Done()))
	}
	return errors.Join(errs...)
}

// writePIDFile also removes the file when the process ends, because another process may then get its ID.
func (t *trial) writePIDFile(name string, pid int, done <-chan struct{}) error {
	path := filepath.Join(t.Dir, name+".pid")
	if err := os.WriteFile(path, fmt.Appendln(nil, pid), 0o644); err != nil {
		return err
	}
	t.pidFiles.Go(func() {
		<-done
		_ = os.Remove(path) // The reader may have removed the directory.
	})
	return nil
}

// faultsGuide writes the tenants' tokens, and returns the text that is printed once a trial with Sentinels runs.
func (t *trial) faultsGuide() (string, error) {
	for _, tenant := range []string{"acme", "globex"} {
		if _, err := t.headerFile(tenant); err != nil {
			return "", err
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "\nEnvoy    http://%s\nConsole  http://%s\nMetrics  http://%s/metrics\nFiles    %s\n\n",
		t.Addresses.Edge, t.Addresses.Console, t.Addresses.Admin, t.Dir)
	fmt.Fprintf(&b, "Follow %s in another terminal, with the ports above.\n", faultsPage)
	fmt.Fprint(&b, nextStep)
	fmt.Fprintln(&b, "\nEvery decision shows below. Ctrl-C stops everything.")
	return b.String(), nil
}
