package volume

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/cryptfs"
)

// A write-ahead log file is preallocated by the bytes logged since Open, clamped to these bounds. Each step slows a commit.
const minWALStepBytes, maxWALStepBytes = 64 << 10, 4 << 20

// logStepFS preallocates write-ahead log files incrementally. Pebble would preallocate a full
// memtable's size for each file and keep several for recycling, so a Log with a few records would
// use 70 MiB of disk, and 400 MiB after some use.
//
// The files are extended with zeros beyond the written data, which Pebble treats like the leftovers
// in a recycled file. An fsync is a quarter faster if the file size is unchanged, because it does
// not write the inode.
type logStepFS struct {
	vfs.FS
	v *Volume
}

var _ vfs.FS = logStepFS{}

// Create creates a file.
func (s logStepFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, category)
	return s.asLogFile(f, name, err)
}

// ReuseForWrite recycles a file.
func (s logStepFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.ReuseForWrite(oldname, newname, category)
	return s.asLogFile(f, newname, err)
}

// Unwrap returns the underlying file system.
func (s logStepFS) Unwrap() vfs.FS { return s.FS }

func (s logStepFS) asLogFile(f vfs.File, name string, err error) (vfs.File, error) {
	if err != nil || !isWALFile(name) {
		return f, err
	}
	l := &logFile{File: f, v: s.v}
	if vfs.Root(s.FS) == vfs.Default && f.Fd() != vfs.InvalidFd {
		l.path = name
		l.identity, _ = os.Stat(name) // without it, the file is not extended
	}
	if info, err := f.Stat(); err == nil {
		l.taken = info.Size() // allocated by the file's previous use
	}
	return l, nil
}

// logFile is a write-ahead log file, written sequentially by one goroutine.
type logFile struct {
	vfs.File
	v        *Volume
	path     string // "" unless on the OS file system
	identity os.FileInfo
	end      int64 // bytes written
	taken    int64 // bytes allocated
}

var _ vfs.File = (*logFile)(nil)

// Preallocate does nothing; Write allocates the space.
func (*logFile) Preallocate(int64, int64) error { return nil }

// Write appends to the file.
func (l *logFile) Write(p []byte) (int, error) {
	if need := l.end + int64(len(p)); need > l.taken {
		from := l.taken
		step := l.v.Scaled(min(max(l.v.logged.Load(), minWALStepBytes), maxWALStepBytes), 16)
		l.taken = (need/step + 1) * step
		// Both calls are only optimizations. If the disk is full, the write reports it.
		_ = l.File.Preallocate(from, l.taken-from)
		if l.hasPath() {
			_ = os.Truncate(l.path, cryptfs.StoredSize(l.v.fs, l.taken))
		}
	}
	n, err := l.File.Write(p)
	l.end += int64(n)
	l.v.logged.Add(int64(n))
	return n, err
}

// hasPath reports whether path names the file, and not one in a directory that has replaced the store's.
func (l *logFile) hasPath() bool {
	if l.identity == nil {
		return false
	}
	now, err := os.Stat(l.path)
	return err == nil && os.SameFile(l.identity, now)
}
