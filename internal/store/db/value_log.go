package db

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/vlog"
)

// DataIter is an iterator over data keys that resolves references to the value log and to remote storage.
type DataIter struct {
	*kv.Iterator
	db    *DB
	files *vlog.Epoch // the iterator's hold on the files; nil if the owner holds them

	file   vfs.File // the most recently read file, kept open
	number uint64
	buf    []byte
	remote remoteRead
}

// NewDataIter opens a DataIter over the database, or a Pebble snapshot of it.
func (db *DB) NewDataIter(r kv.Reader, o *pebble.IterOptions) (*DataIter, error) {
	files := db.values.Files.Hold()
	it, err := r.NewIter(o)
	if err != nil {
		db.values.Files.Release(files)
		return nil, err
	}
	return db.DataIterOf(it, files), nil
}

// DataIterOf returns a DataIter that takes over an iterator and a hold on the value log's files. The hold must be older
// than the iterator's state. It is nil if the caller keeps it.
func (db *DB) DataIterOf(it *kv.Iterator, files *vlog.Epoch) *DataIter {
	return &DataIter{Iterator: it, db: db, files: files}
}

// BatchSize returns the length of the current batch.
func (d *DataIter) BatchSize() (int, error) {
	v, err := d.ValueAndErr()
	if err != nil {
		return 0, err
	}
	if ref, ok := vlog.DecodeRef(v); ok {
		return int(ref.Size), nil
	}
	if ref, ok := layout.DecodeRemoteRef(v); ok {
		return int(ref.Size), nil
	}
	return len(v), nil
}

// Batch returns the current batch. The bytes are valid until the iterator moves.
func (d *DataIter) Batch() ([]byte, error) {
	b, _, err := d.BatchTo(func(n int) []byte {
		if cap(d.buf) < n {
			d.buf = make([]byte, n)
		}
		return d.buf[:n]
	})
	return b, err
}

// BatchTo is like batch, but reads a value log batch into memory from alloc. mine is false if the
// bytes belong to Pebble or to the cache of remote segments instead.
func (d *DataIter) BatchTo(alloc func(n int) []byte) (b []byte, mine bool, err error) {
	v, err := d.ValueAndErr()
	if err != nil {
		return nil, false, err
	}
	if ref, ok := layout.DecodeRemoteRef(v); ok {
		b, err = d.remoteBatch(ref)
		return b, false, err
	}
	ref, ok := vlog.DecodeRef(v)
	if !ok {
		return v, false, nil
	}
	b = alloc(int(ref.Size))
	return b, true, d.readValue(&ref, b)
}

// Verify checks the result of reading the current batch, and records the value log file of one that is damaged.
func (d *DataIter) Verify(batch []byte, err error) (h recordbatch.Header, _ error) {
	if err != nil {
		d.db.blame(err)
		return h, err
	}
	h, err = recordbatch.Verify(batch)
	if err != nil {
		d.Blame(err)
	}
	return h, err
}

// Blame records the file of the current batch as damaged, if that is in the value log.
func (d *DataIter) Blame(cause error) {
	if ref, ok := vlog.DecodeRef(d.Value()); ok {
		d.db.fileDamaged(d.db.values.Path(ref.File), cause)
	}
}

// readValue reads a batch from the value log into b.
func (d *DataIter) readValue(ref *vlog.Ref, b []byte) error {
	if err := d.open(ref); err != nil {
		return err
	}
	_, err := d.file.ReadAt(b, int64(ref.Offset))
	if errors.Is(err, io.EOF) {
		err = d.corrupt(ref, io.ErrUnexpectedEOF)
	}
	if err == nil && !ref.Matches(b) {
		err = d.corrupt(ref, errors.New("batch header checksum mismatch"))
	}
	return err
}

// open sets d.file to the file that ref points to.
func (d *DataIter) open(ref *vlog.Ref) error {
	if d.file != nil && d.number == ref.File {
		return nil
	}
	if ref.File == vlog.LostFile {
		return errBatchesLost
	}
	if err := d.closeFile(); err != nil {
		return err
	}
	f, err := d.db.values.OpenFile(ref.File)
	if errors.Is(err, fs.ErrNotExist) {
		return d.corrupt(ref, err)
	}
	if err != nil {
		return err
	}
	d.file, d.number = f, ref.File
	return nil
}

func (d *DataIter) closeFile() error {
	if d.file == nil {
		return nil
	}
	f := d.file
	d.file = nil
	return f.Close()
}

// Close closes the iterator.
func (d *DataIter) Close() error {
	err := errors.Join(d.closeFile(), d.Iterator.Close())
	if d.files != nil {
		d.db.values.Files.Release(d.files)
		d.files = nil
	}
	return err
}

var errBatchesLost = fmt.Errorf("%w: records were lost with a damaged file; %w", storetype.ErrCorrupt, ErrAcceptLoss)

func (d *DataIter) corrupt(r *vlog.Ref, cause error) error {
	d.db.fileDamaged(d.db.values.Path(r.File), cause)
	return fmt.Errorf("%w: %d bytes at %d of %s: %w", storetype.ErrCorrupt, r.Size, r.Offset, d.db.values.Path(r.File), cause)
}

const (
	// valueFileBytes is the size at which a value log file is rolled. A single batch may be larger.
	valueFileBytes = 64 << 20
	// SmallValueFileBytes replaces valueFileBytes when Options.ApartBytes is set.
	SmallValueFileBytes = 256 << 10
	// MinValueLogBytes is the minimum size of a batch in the value log. Smaller batches are better
	// kept in Pebble, which sorts them by partition.
	MinValueLogBytes = 8 << 10
)

// UseValueLog reports whether a commit's large batches, largeBytes in total, reach least and go to the
// value log. If so, the caller must hold vlog.Log.Commits until the commit is applied to Pebble.
func (db *DB) UseValueLog(largeBytes int, least int64) (bool, error) {
	if !db.ReachesValueLog(largeBytes, least) {
		return false, nil
	}
	return true, db.RaiseFormat(FormatValues)
}

// ReachesValueLog is UseValueLog without its change of the format.
func (db *DB) ReachesValueLog(largeBytes int, least int64) bool {
	return largeBytes > 0 && (db.opts.ApartBytes != 0 || int64(largeBytes) >= db.opts.Shrink.ValueSize(least))
}

// LargeBytes returns the size of a batch that is eligible for the value log, or 0.
func (db *DB) LargeBytes(b []byte) int {
	if least := cmp.Or(db.opts.ApartBytes, int(db.opts.Shrink.ValueSize(MinValueLogBytes))); len(b) < least {
		return 0
	}
	return len(b)
}

// SetData stores a batch under its data key. If apart is set, a large batch goes to the value log,
// which must be synced before b is applied.
func (db *DB) SetData(b *kv.Batch, p base.PartitionID, at base.Offset, batch []byte, apart bool) error {
	if !apart || db.LargeBytes(batch) == 0 {
		op := b.SetDeferred(keys.EntryLen, len(batch))
		keys.PutEntry(op.Key, keys.KindData, p, at)
		copy(op.Value, batch)
		return op.Finish()
	}
	ref, err := db.values.Write(batch)
	if err != nil {
		return db.Fail(err)
	}
	if ref.Offset == 0 {
		db.evictValuesBefore(ref.File)
	}
	op := b.SetDeferred(keys.EntryLen, vlog.RefLen)
	keys.PutEntry(op.Key, keys.KindData, p, at)
	ref.Put(op.Value)
	if err := op.Finish(); err != nil {
		return err
	}
	op = b.SetDeferred(keys.ValueLen, 0)
	keys.PutValue(op.Key, ref.File, p, at)
	return op.Finish()
}
