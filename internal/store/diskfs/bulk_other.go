//go:build !linux

package diskfs

import "github.com/cockroachdb/pebble/v2/vfs"

func uncache(vfs.File) {}
