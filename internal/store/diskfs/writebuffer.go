package diskfs

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tableWriteBytes is the size of the sstable write buffer. Many files are small, so it starts at
// smallWriteBytes.
const tableWriteBytes, smallWriteBytes = 512 << 10, 64 << 10

// TableBufferFS buffers writes to sstables and blob files. Pebble writes at most one block at a
// time, and here a block is one record batch. With 1,000 partitions and batches of 32 to 64 KiB,
// unbuffered writes tripled the system calls and took a quarter of the system time.
//
// It is layered above FailStopFS, which therefore sees the bytes in order and handles disk
// failures.
type TableBufferFS struct{ vfs.FS }

var _ vfs.FS = TableBufferFS{}

// Create creates a file.
func (b TableBufferFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := b.FS.Create(name, category)
	if err != nil || !IsTable(name) {
		return f, err
	}
	return &TableBuffer{File: f}, nil
}

// Unwrap returns the underlying file system.
func (b TableBufferFS) Unwrap() vfs.FS { return b.FS }

// TableBuffer buffers sequential writes to an sstable. It is not safe for concurrent use.
type TableBuffer struct {
	vfs.File
	buf []byte // bytes not yet written to File; at most tableWriteBytes
}

var _ vfs.File = (*TableBuffer)(nil)

// Write appends to the file. An error may result from earlier buffered bytes.
func (t *TableBuffer) Write(p []byte) (int, error) {
	if len(t.buf)+len(p) > tableWriteBytes {
		if err := t.flush(); err != nil {
			return 0, err
		}
		if len(p) >= tableWriteBytes {
			return t.File.Write(p)
		}
	}
	if need := len(t.buf) + len(p); need > cap(t.buf) {
		size := tableWriteBytes
		if need <= smallWriteBytes {
			size = smallWriteBytes
		}
		t.buf = append(make([]byte, 0, size), t.buf...)
	}
	t.buf = append(t.buf, p...)
	return len(p), nil
}

func (t *TableBuffer) flush() error {
	if len(t.buf) == 0 {
		return nil
	}
	_, err := t.File.Write(t.buf)
	t.buf = t.buf[:0]
	return err
}

// WriteAt writes at an offset.
func (t *TableBuffer) WriteAt(p []byte, at int64) (int, error) {
	if err := t.flush(); err != nil {
		return 0, err
	}
	return t.File.WriteAt(p, at)
}

// Read reads from the current position.
func (t *TableBuffer) Read(p []byte) (int, error) {
	if err := t.flush(); err != nil {
		return 0, err
	}
	return t.File.Read(p)
}

// ReadAt reads at an offset.
func (t *TableBuffer) ReadAt(p []byte, at int64) (int, error) {
	if err := t.flush(); err != nil {
		return 0, err
	}
	return t.File.ReadAt(p, at)
}

// Stat describes the file.
func (t *TableBuffer) Stat() (vfs.FileInfo, error) {
	if err := t.flush(); err != nil {
		return nil, err
	}
	return t.File.Stat()
}

// Sync makes the file durable.
func (t *TableBuffer) Sync() error {
	if err := t.flush(); err != nil {
		return err
	}
	return t.File.Sync()
}

// SyncData makes the data of the file durable.
func (t *TableBuffer) SyncData() error {
	if err := t.flush(); err != nil {
		return err
	}
	return t.File.SyncData()
}

// SyncTo starts syncing a prefix of the file.
func (t *TableBuffer) SyncTo(length int64) (bool, error) {
	if err := t.flush(); err != nil {
		return false, err
	}
	return t.File.SyncTo(length)
}

// Close flushes the buffer and closes the file, even if the flush fails.
func (t *TableBuffer) Close() error {
	err := t.flush()
	t.buf = nil
	return errors.Join(err, t.File.Close())
}
