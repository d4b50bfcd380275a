package labtest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
)

// Root is the directory of the checkout: the nearest one upwards from the working directory that has cmd/ratelimit.
func Root() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", fmt.Errorf("labtest: %w", err)
	}
	for {
		_, err := os.Stat(filepath.Join(dir, "cmd", "ratelimit"))
		if err == nil {
			return dir, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return "", fmt.Errorf("labtest: %w", err)
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			return "", errors.New("labtest: the working directory is not inside the checkout: no cmd/ratelimit above it")
		}
		dir = parent
	}
}

// sources are the parts of the checkout that programs read for a test.
var sources = []string{
	"cmd", "deploy", "docs", "envoy", "internal", "pkg", "scripts", "test", "tools",
	"Dockerfile", "Makefile", "docker-compose.yaml", "go.mod", "go.sum",
}

// DependOnCheckout makes any edit of the checkout invalidate the cached result of this test program. The go command
// knows only the files that the program itself looks at, and not those that a child process builds or reads.
// Call it from a test: the go command does not see what TestMain does.
var DependOnCheckout = sync.OnceValue(func() error {
	root, err := Root()
	if err != nil {
		return err
	}
	here, err := os.Getwd()
	if err != nil {
		return fmt.Errorf("labtest: %w", err)
	}
	up, err := filepath.Rel(here, root)
	if err != nil {
		return fmt.Errorf("labtest: %w", err)
	}
	// The go command ignores a path that does not begin with the test's module, such as tools. So this one is not cleaned.
	checkout := os.DirFS(here + "/" + up)
	for _, source := range sources {
		if err := fs.WalkDir(checkout, source, func(_ string, _ fs.DirEntry, err error) error { return err }); err != nil {
			return fmt.Errorf("labtest: %w", err)
		}
	}
	return nil
})

// BuildService builds the service from this checkout, once for each process, and returns its path. Test programs that
// run at the same time share the file, which the go command leaves alone while it is up to date.
var BuildService = sync.OnceValues(func() (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	if err := DependOnCheckout(); err != nil {
		return "", err
	}
	dir := filepath.Join(root, ".cache", "test")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("labtest: %w", err)
	}
	lock, err := os.Open(dir)
	if err != nil {
		return "", fmt.Errorf("labtest: %w", err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("labtest: wait for another build: %w", err)
	}
	path := filepath.Join(dir, "ratelimit")
	cmd := exec.Command("go", "build", "-o", path, "./cmd/ratelimit")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("labtest: build the service: %w\n%s", err, out)
	}
	return path, nil
})
