//go:build !linux

package archive

import "io/fs"

func stableInode(string, fs.FileInfo) (uint64, bool) { return 0, false }
