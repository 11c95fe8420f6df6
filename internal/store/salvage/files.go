package salvage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
)

// Check reads all of an sstable or a blob file. If IsDamage matches its error, the file needs a salvage.
func Check(fsys vfs.FS, path string, o sstable.ReaderOptions) (err error) {
	defer recoverDamage(&err)
	if strings.HasSuffix(path, ".blob") {
		f, err := fsys.Open(path)
		if err != nil {
			return err
		}
		defer f.Close() // only read
		return integrity.VerifyBlob(f)
	}
	r, err := openTable(fsys, path, o)
	if err != nil {
		return err
	}
	defer r.Close() // only read
	if err := r.ValidateBlockChecksums(); err != nil {
		return err
	}
	// That leaves out the blocks with the older values of a key.
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.DebugHandlesBlobContext)
	if err != nil {
		return err
	}
	for kv := it.First(); kv != nil && err == nil && r.Attributes.Has(sstable.AttributeValueBlocks); kv = it.Next() {
		_, _, err = kv.Value(nil)
	}
	return errors.Join(err, it.Close())
}

// IsDamage reports whether an error from reading a file that should exist means that the file is damaged.
func IsDamage(err error) bool { return integrity.IsCorruption(err) || errors.Is(err, fs.ErrNotExist) }

// recoverDamage, when deferred, converts a panic to an error. Pebble panics on some kinds of corruption.
func recoverDamage(err *error) {
	if r := recover(); r != nil {
		*err = fmt.Errorf("%w: %v", storetype.ErrCorrupt, r)
	}
}

func openTable(fsys vfs.FS, path string, o sstable.ReaderOptions) (*sstable.Reader, error) {
	f, err := fsys.Open(path)
	if err != nil {
		return nil, err
	}
	return diskfs.NewTableReader(f, o)
}

// blobFiles opens blob files for a blob.ValueFetcher. N stands for Pebble's private type of a file number.
type blobFiles[N ~uint64] struct {
	fs  vfs.FS
	dir string
}

// blobFilesOf returns the blobFiles of a directory. Its last argument only selects N.
func blobFilesOf[N ~uint64](fsys vfs.FS, dir string, _ N) blobFiles[N] {
	return blobFiles[N]{fsys, dir}
}

// GetValueReader opens a blob file.
func (b blobFiles[N]) GetValueReader(ctx context.Context, n N) (_ blob.ValueReader, closeFile func(), err error) {
	f, err := b.fs.Open(b.fs.PathJoin(b.dir, blobName(uint64(n))))
	if err != nil {
		return nil, nil, err
	}
	closeFile = func() { _ = f.Close() } // only read
	readable, err := sstable.NewSimpleReadable(f)
	var r *blob.FileReader
	if err == nil {
		r, err = blob.NewFileReader(ctx, readable, blob.FileReaderOptions{})
	}
	if err != nil {
		closeFile()
		return nil, nil, err
	}
	return r, closeFile, nil
}

func tableName(n uint64) string { return fmt.Sprintf("%06d.sst", n) }
func blobName(n uint64) string  { return fmt.Sprintf("%06d.blob", n) }
