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

// BuildService builds the service from this checkout, once for each process, and returns its path. Test programs that
// run at the same time share the file, which the go command leaves alone while it is up to date.
var BuildService = sync.OnceValues(func() (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(root, ".cache", "test")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("labtest: %w", err)
	}
	lock, err := os.Create(filepath.Join(dir, "lock"))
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
