package store

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Exists reports whether dir contains a Store. It creates nothing. A nil fs means the OS file
// system.
func Exists(fs FS, dir string) (bool, error) {
	if fs == nil {
		fs = vfs.Default
	}
	if _, err := fs.Stat(dir); err != nil {
		return false, err
	}
	desc, err := pebble.Peek(dir, fs)
	if err != nil {
		return false, fmt.Errorf("inspecting %s: %w", dir, err)
	}
	return desc.Exists, nil
}
