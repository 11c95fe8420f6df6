//go:build unix

package main

import (
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/vlog"
)

// The purposes of a write.
const (
	toWAL = iota
	toValueLog
	toFlush
	toRewrite // blob files that compactions write
	toKeys    // sstables that compactions write
	toOther   // mostly the manifest
	purposes
)

// meter is the OS file system. It counts the bytes written and the open files.
type meter struct {
	vfs.FS
	durable bool // fsync and preallocation reach the disk
	written [purposes]atomic.Int64

	mu         sync.Mutex
	open, peak int64
}

func (m *meter) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := m.FS.Create(name, c)
	return m.wrap(f, err, purpose(name, c))
}

func (m *meter) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := m.FS.ReuseForWrite(old, name, c)
	return m.wrap(f, err, purpose(name, c))
}

func (m *meter) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := m.FS.Open(name, o...)
	return m.wrap(f, err, toOther)
}

func (m *meter) OpenDir(name string) (vfs.File, error) {
	f, err := m.FS.OpenDir(name)
	return m.wrap(f, err, toOther)
}

func (m *meter) Unwrap() vfs.FS { return m.FS }

func (m *meter) wrap(f vfs.File, err error, purpose int) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	m.count(1)
	return &meteredFile{File: f, m: m, written: &m.written[purpose]}, nil
}

// count adds to the number of open files, and returns the highest number so far.
func (m *meter) count(n int64) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.open += n
	m.peak = max(m.peak, m.open)
	return m.peak
}

func purpose(name string, c vfs.DiskWriteCategory) int {
	switch {
	case c == "pebble-wal":
		return toWAL
	case c == vlog.Category:
		return toValueLog
	case c == "pebble-memtable-flush":
		return toFlush
	case strings.HasSuffix(name, ".blob"):
		return toRewrite
	case strings.HasSuffix(name, ".sst"):
		return toKeys
	}
	return toOther
}

type meteredFile struct {
	vfs.File
	m       *meter
	written *atomic.Int64
}

func (f *meteredFile) Write(p []byte) (int, error) {
	f.written.Add(int64(len(p)))
	return f.File.Write(p)
}

func (f *meteredFile) Close() error {
	f.m.count(-1)
	return f.File.Close()
}

func (f *meteredFile) Sync() error     { return f.ifDurable(f.File.Sync) }
func (f *meteredFile) SyncData() error { return f.ifDurable(f.File.SyncData) }

func (f *meteredFile) SyncTo(length int64) (bool, error) {
	if !f.m.durable {
		return false, nil
	}
	return f.File.SyncTo(length)
}

func (f *meteredFile) Preallocate(offset, length int64) error {
	return f.ifDurable(func() error { return f.File.Preallocate(offset, length) })
}

func (f *meteredFile) ifDurable(do func() error) error {
	if !f.m.durable {
		return nil
	}
	return do()
}
