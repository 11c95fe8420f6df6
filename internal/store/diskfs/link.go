package diskfs

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// LinkFallbackFS makes vfs.LinkOrCopy, which Pebble uses for checkpoints and ingestion, copy files
// on a file system without hard links.
//
// On FAT, exFAT and some FUSE mounts link(2) fails with EPERM, and LinkOrCopy does not fall back
// after a permission error. A real lack of permission fails the copy too.
type LinkFallbackFS struct{ vfs.FS }

var _ vfs.FS = LinkFallbackFS{}

// Link creates a hard link, and reports a permission error as errors.ErrUnsupported.
func (l LinkFallbackFS) Link(oldname, newname string) error {
	err := l.FS.Link(oldname, newname)
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: %s", errors.ErrUnsupported, err.Error())
	}
	return err
}

// Unwrap returns the underlying file system.
func (l LinkFallbackFS) Unwrap() vfs.FS { return l.FS }

// Link applies LinkFallbackFS to every Store.
func (p RetryFS) Link(oldname, newname string) error {
	return LinkFallbackFS{p.FS}.Link(oldname, newname)
}
