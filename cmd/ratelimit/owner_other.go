//go:build !unix

package main

import (
	"io/fs"
	"os"
)

// copyOwner does nothing on systems whose files have no numeric owner.
func copyOwner(*os.File, fs.FileInfo) (hasGroup bool) { return true }
