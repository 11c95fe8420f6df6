package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/vlog"
)

// dataIter is an iterator over data keys that resolves value log references.
type dataIter struct {
	*pebble.Iterator
	values *vlog.Log
	files  *vlog.Epoch // the iterator's hold on the files; nil if the owner holds them

	file   vfs.File // the most recently read file, kept open
	number uint64
	buf    []byte
}

// newDataIter opens a dataIter over the database, or a Pebble snapshot of it.
func (s *Store) newDataIter(r pebble.Reader, o *pebble.IterOptions) (*dataIter, error) {
	files := s.values.Files.Hold()
	it, err := r.NewIter(o)
	if err != nil {
		s.values.Files.Release(files)
		return nil, err
	}
	return &dataIter{Iterator: it, values: s.values, files: files}, nil
}

// size returns the length of the current batch.
func (d *dataIter) size() (int, error) {
	v, err := d.ValueAndErr()
	if err != nil {
		return 0, err
	}
	if ref, ok := vlog.DecodeRef(v); ok {
		return int(ref.Size), nil
	}
	return len(v), nil
}

// batch returns the current batch. The bytes are valid until the iterator moves.
func (d *dataIter) batch() ([]byte, error) {
	b, _, err := d.batchTo(func(n int) []byte {
		if cap(d.buf) < n {
			d.buf = make([]byte, n)
		}
		return d.buf[:n]
	})
	return b, err
}

// batchTo is like batch, but reads a value log batch into memory from alloc. mine is false if the
// bytes belong to Pebble instead.
func (d *dataIter) batchTo(alloc func(n int) []byte) (b []byte, mine bool, err error) {
	v, err := d.ValueAndErr()
	if err != nil {
		return nil, false, err
	}
	ref, ok := vlog.DecodeRef(v)
	if !ok {
		return v, false, nil
	}
	if err := d.open(&ref); err != nil {
		return nil, false, err
	}
	b = alloc(int(ref.Size))
	if _, err = d.file.ReadAt(b, int64(ref.Offset)); errors.Is(err, io.EOF) {
		err = d.corrupt(&ref, io.ErrUnexpectedEOF)
	}
	if err == nil && !ref.Matches(b) {
		err = d.corrupt(&ref, errors.New("batch header checksum mismatch"))
	}
	return b, true, err
}

// open sets d.file to the file that ref points to.
func (d *dataIter) open(ref *vlog.Ref) error {
	if d.file != nil && d.number == ref.File {
		return nil
	}
	if err := d.closeFile(); err != nil {
		return err
	}
	f, err := d.values.OpenFile(ref.File)
	if errors.Is(err, fs.ErrNotExist) {
		return d.corrupt(ref, err)
	}
	if err != nil {
		return err
	}
	d.file, d.number = f, ref.File
	return nil
}

func (d *dataIter) closeFile() error {
	if d.file == nil {
		return nil
	}
	f := d.file
	d.file = nil
	return f.Close()
}

// Close closes the iterator.
func (d *dataIter) Close() error {
	err := errors.Join(d.closeFile(), d.Iterator.Close())
	if d.files != nil {
		d.values.Files.Release(d.files)
		d.files = nil
	}
	return err
}

func (d *dataIter) corrupt(r *vlog.Ref, cause error) error {
	return fmt.Errorf("%w: %d bytes at %d of %s: %w", ErrCorrupt, r.Size, r.Offset, d.values.Path(r.File), cause)
}
