package integrity

import (
	"context"
	"errors"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/engine/storetype"
)

// BlobFS keeps corrupt blob files from ending the process. Pebble v2.1.7 panics, also on its own goroutines, if
// it opens a blob file that is missing or has an invalid footer. BlobFS finds those first, and returns ErrCorrupt,
// which Pebble treats like any I/O error.
type BlobFS struct {
	vfs.FS
	// Damaged is called with each corrupt file.
	Damaged func(path string, err error)
}

var _ vfs.FS = (*BlobFS)(nil)

// IsCorruption reports whether an error from Pebble means that a file is corrupt.
func IsCorruption(err error) bool {
	return pebble.IsCorruptionError(err) || errors.Is(err, storetype.ErrCorrupt)
}

// Open opens a file for reading.
func (b *BlobFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if id, _ := parseName(b.PathBase(name)); id.kind != kindBlob {
		return b.FS.Open(name, opts...)
	}
	f, err := b.FS.Open(name, opts...)
	if err == nil {
		if _, err = openBlob(f); err == nil {
			return f, nil
		}
		_ = f.Close() // only read
	}
	if pebble.IsCorruptionError(err) || errors.Is(err, fs.ErrNotExist) {
		err = &FileError{name, errors.New(err.Error())} // Pebble must not recognize the cause
		b.Damaged(name, err)
	}
	return nil, err
}

// Unwrap returns the underlying file system.
func (b *BlobFS) Unwrap() vfs.FS { return b.FS }

// openBlob verifies the footer of a blob file. The reader owns nothing but f.
func openBlob(f vfs.File) (*blob.FileReader, error) {
	readable, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return nil, err
	}
	return blob.NewFileReader(context.Background(), readable, blob.FileReaderOptions{})
}

// VerifyBlob reads the footer, the index and all blocks of a blob file, and returns the first error. IsCorruption
// matches that of a wrong checksum or footer. VerifyBlob does not close f.
func VerifyBlob(f vfs.File) error {
	ctx := context.Background()
	r, err := openBlob(f)
	if err != nil {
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
