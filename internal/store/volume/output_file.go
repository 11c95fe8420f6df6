package volume

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
)

// outputFile is an sstable or a blob file that a compaction writes. It lets a compaction be abandoned when its blob
// file runs out of space.
//
// Pebble v2.1.7 handles a failed write of an sstable, but panics if the last write of a blob file fails. The blob file
// therefore discards its remaining bytes without an error, and the fsync of its sstable fails instead. Pebble creates
// that sstable before the blob file and finishes it afterwards, and removes both if it fails. The two files do not know
// each other, so every sstable fails that was being written at the time.
type outputFile struct {
	vfs.File
	v               *Volume
	blob            bool
	abandoned       bool  // a write to this blob file has failed
	abandonedBefore int64 // v.abandonedBlobs when the file was created
}

var _ vfs.File = (*outputFile)(nil)

// Write appends to the file.
func (f *outputFile) Write(p []byte) (int, error) {
	if f.abandoned {
		return len(p), nil
	}
	n, err := f.File.Write(p)
	f.v.compaction.use(int64(n))
	if f.blob && errors.Is(err, diskfs.ErrNoSpaceForTable) {
		f.abandoned = true
		f.v.abandonedBlobs.Add(1)
		return len(p), nil
	}
	return n, err
}

// Sync makes the file durable.
func (f *outputFile) Sync() error { return f.sync(f.File.Sync) }

// SyncData makes the data of the file durable.
func (f *outputFile) SyncData() error { return f.sync(f.File.SyncData) }

func (f *outputFile) sync(sync func() error) error {
	if !f.blob && f.v.abandonedBlobs.Load() != f.abandonedBefore {
		return fmt.Errorf("%w: a blob file is incomplete", diskfs.ErrNoSpaceForTable)
	}
	return sync()
}
