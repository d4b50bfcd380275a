//go:build unix

package main

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner gives a file the group and the owner of model, as far as this user may set them.
func copyOwner(file *os.File, model fs.FileInfo) (hasGroup bool) {
	stat, ok := model.Sys().(*syscall.Stat_t)
	if !ok {
		return false
	}
	hasGroup = file.Chown(-1, int(stat.Gid)) == nil
	_ = file.Chown(int(stat.Uid), -1)
	return hasGroup
}
