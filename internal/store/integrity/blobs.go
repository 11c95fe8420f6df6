package integrity

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// rewriteCategory is the write category of the output of a blob file's rewrite.
const rewriteCategory vfs.DiskWriteCategory = "pebble-blob-file-rewrite"

// BlobFS keeps corrupt blob files from ending the process. Pebble v2.1.7 panics, also on its own goroutines, if
// it opens a blob file that is missing or has an invalid footer, or rewrites one that has a corrupt block. BlobFS
// finds those first, and returns ErrCorrupt, which Pebble treats like any I/O error.
type BlobFS struct {
	vfs.FS
	// Damaged is called with each corrupt file.
	Damaged func(path string, err error)

	input atomic.Uint64 // the file that is being rewritten; Pebble rewrites one at a time
	stuck atomic.Uint64 // an existing file whose rewrite has found corruption, or 0
}

var _ vfs.FS = (*BlobFS)(nil)

// IsCorruption reports whether an error from Pebble means that a file is corrupt.
func IsCorruption(err error) bool { return pebble.IsCorruptionError(err) || errors.Is(err, ErrCorrupt) }

// RewriteBegan must be called with Pebble's event.
func (b *BlobFS) RewriteBegan(r pebble.BlobFileRewriteInfo) {
	b.input.Store(uint64(r.Input.DiskFileNum))
}

// RewriteEnded must be called with Pebble's event.
func (b *BlobFS) RewriteEnded(r pebble.BlobFileRewriteInfo) {
	if IsCorruption(r.Err) {
		b.stuck.Store(uint64(r.Input.DiskFileNum))
	}
}

// RewritesStuck reports that no rewrite should start, because Pebble would choose the same file again at once.
func (b *BlobFS) RewritesStuck() bool { return b.stuck.Load() != 0 }

// Open opens a file for reading.
func (b *BlobFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if id, _ := parseName(b.PathBase(name)); id.kind != kindBlob {
		return b.FS.Open(name, opts...)
	}
	return b.openVerified(name, false, opts...)
}

// Create creates a file. For a rewrite it first verifies the input, as only here can it fail the rewrite without
// holding Pebble's locks.
func (b *BlobFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == rewriteCategory {
		f, err := b.openVerified(b.PathJoin(b.PathDir(name), fileID{kindBlob, b.input.Load()}.String()), true)
		if err == nil {
			err = f.Close()
		}
		if err != nil {
			return nil, err
		}
	}
	return b.FS.Create(name, category)
}

// Remove removes a file.
func (b *BlobFS) Remove(name string) error {
	if id, _ := parseName(b.PathBase(name)); id.kind == kindBlob {
		b.stuck.CompareAndSwap(id.number, 0)
	}
	return b.FS.Remove(name)
}

// Unwrap returns the underlying file system.
func (b *BlobFS) Unwrap() vfs.FS { return b.FS }

func (b *BlobFS) openVerified(name string, blocks bool, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := b.FS.Open(name, opts...)
	if err == nil {
		if err = verifyBlob(f, blocks); err == nil {
			return f, nil
		}
		_ = f.Close() // only read
	}
	if pebble.IsCorruptionError(err) || errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %s: %s", ErrCorrupt, name, err.Error()) // Pebble must not recognize the cause
		b.Damaged(name, err)
	}
	return nil, err
}

// verifyBlob verifies the footer of a blob file, and optionally all its blocks.
func verifyBlob(f vfs.File, blocks bool) error {
	ctx := context.Background()
	readable, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return err
	}
	r, err := blob.NewFileReader(ctx, readable, blob.FileReaderOptions{}) // owns nothing but f
	if err != nil || !blocks {
		return err
	}
	index, err := r.ReadIndexBlock(ctx, block.NoReadEnv, nil)
	if err != nil {
		return err
	}
	defer index.Release()
	// The index has a column with the offset of each block, and the end of the last.
	const headerBytes, offsetsColumn = 4, 1
	var d colblk.BlockDecoder
	d.Init(index.BlockData(), headerBytes)
	offsets := colblk.DecodeColumn(&d, offsetsColumn, d.Rows()+1, colblk.DataTypeUint, colblk.DecodeUnsafeUints)
	for i := range d.Rows() {
		values, err := r.ReadValueBlock(ctx, block.NoReadEnv, nil, block.Handle{Offset: offsets.At(i), Length: offsets.At(i+1) - offsets.At(i) - block.TrailerLen})
		if err != nil {
			return err
		}
		values.Release()
	}
	return nil
}
