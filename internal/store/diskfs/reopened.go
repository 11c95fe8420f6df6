package diskfs

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// reopenedFile is an immutable file in Pebble's file cache that has a descriptor only during a read. Each store has its
// own cache, which never closes an idle file, so several stores would otherwise take all descriptors of the process.
type reopenedFile struct {
	vfs.File // closed
	info     vfs.FileInfo
	open     func() (vfs.File, error)
}

// newReopenedFile closes f, which open opens again.
func newReopenedFile(f vfs.File, open func() (vfs.File, error)) (vfs.File, error) {
	info, err := f.Stat()
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	return &reopenedFile{f, info, open}, nil
}

func (r *reopenedFile) ReadAt(p []byte, at int64) (int, error) {
	f, err := r.open()
	if err != nil {
		return 0, err
	}
	defer f.Close() // only read
	return f.ReadAt(p, at)
}

func (r *reopenedFile) Stat() (vfs.FileInfo, error) { return r.info, nil }
func (*reopenedFile) Prefetch(int64, int64) error   { return nil }
func (*reopenedFile) Fd() uintptr                   { return vfs.InvalidFd }
func (*reopenedFile) Close() error                  { return nil }
