//go:build unix

package main

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestGenerate_TheGroupOfAPrivateInputCanReadTheOutput(t *testing.T) {
	input, output := edge{}.file(t), filepath.Join(t.TempDir(), "out.yaml")
	groups, err := os.Getgroups()
	kit.Check(t, err)
	want := os.Getegid()
	for _, group := range append(groups, 101) { // Only root can give a file to a group that it is not in.
		if group != os.Getegid() && os.Chown(input, -1, group) == nil {
			want = group
		}
	}
	kit.Check(t, os.Chmod(input, 0o640))
	generateEnvoy(t, shopPolicy, "--into", input, "--output", output)
	info, err := os.Stat(output)
	kit.Check(t, err)
	if stat, _ := info.Sys().(*syscall.Stat_t); int(stat.Gid) != want || info.Mode() != 0o640 {
		t.Errorf("the output has the group %d and the mode %v, want %d and 640", stat.Gid, info.Mode(), want)
	}
}
