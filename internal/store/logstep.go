package store

import (
	"os"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// logStepBytes is how far ahead of its end a file of the write-ahead log takes
// space.
const logStepBytes = 4 << 20

// logStepFS lets the files of the write-ahead log take their space as they grow.
// Pebble would take a memtable's worth for each at once, and keeps some for later:
// a Log that holds a few records would have 70 MiB on disk, and after some use
// 400 MiB.
//
// The files are longer than what was written to them, by zeros. Pebble reads them like
// what an earlier use of the file has left. An fsync that finds a file as long as before
// takes a quarter less time: it does not write the inode.
type logStepFS struct {
	vfs.FS
	v *volume
}

var _ vfs.FS = logStepFS{}

// Create makes a file.
func (s logStepFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, category)
	return s.asLogFile(f, name, err)
}

// ReuseForWrite makes a file of an old one.
func (s logStepFS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.ReuseForWrite(oldname, newname, category)
	return s.asLogFile(f, newname, err)
}

// Unwrap returns the file system below.
func (s logStepFS) Unwrap() vfs.FS { return s.FS }

func (s logStepFS) asLogFile(f vfs.File, name string, err error) (vfs.File, error) {
	if err != nil || !isWALFile(name) {
		return f, err
	}
	l := &logFile{File: f, v: s.v}
	if vfs.Root(s.FS) == vfs.Default {
		l.path = name
	}
	if info, err := f.Stat(); err == nil {
		l.taken = info.Size() // by an earlier use
	}
	return l, nil
}

// logFile is a file of the write-ahead log, written from its begin to its end by
// one goroutine.
type logFile struct {
	vfs.File
	v     *volume
	path  string // "" if it is not on a disk
	end   int64  // behind the last byte written
	taken int64  // space was taken up to here
}

var _ vfs.File = (*logFile)(nil)

// Preallocate does nothing: Write takes the space.
func (*logFile) Preallocate(int64, int64) error { return nil }

// Write appends to the file.
func (l *logFile) Write(p []byte) (int, error) {
	if need := l.end + int64(len(p)); need > l.taken {
		from := l.taken
		step := l.v.scaled(logStepBytes, 16)
		l.taken = (need/step + 1) * step
		// Both only save the file system work. If there is no space, the write
		// says so.
		_ = l.File.Preallocate(from, l.taken-from)
		if l.path != "" {
			_ = os.Truncate(l.path, l.taken)
		}
	}
	n, err := l.File.Write(p)
	l.end += int64(n)
	l.v.logged.Add(int64(n))
	return n, err
}
