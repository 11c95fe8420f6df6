package multiraft

import (
	"bytes"
	"errors"
	"io"
	"os"

	"github.com/lni/vfs"

	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
)

// FS is a file system for dragonboat's own files: Raft snapshots of the metadata, and incoming Raft
// snapshots of data shards.
type FS struct{ fs db.FS }

// NewFS returns an FS backed by a store's file system, so that a test's simulated crashes, full
// disks and I/O errors affect dragonboat and the store alike.
func NewFS(fs db.FS) *FS { return &FS{fs} }

// NewMemFS returns an empty in-memory file system for tests. Its files persist when a Node is
// closed and reopened.
func NewMemFS() *FS { return &FS{diskfs.NewMem()} }

func osFS() *FS { return &FS{db.Disk()} }

// Crash simulates a power loss on an in-memory file system: data that has not been synced yet is
// lost at the next Restart. An open Node may keep running until then.
//
// If with is not nil, it is called at the instant of the crash to crash the store's disk too, so
// that the two stay consistent.
func (f *FS) Crash(with func()) {
	if m, ok := f.fs.(*diskfs.Mem); ok {
		m.Crash(with)
	}
}

// Restart resets an in-memory file system to its synced state at the last Crash. No Node may be
// open on it.
func (f *FS) Restart() {
	if m, ok := f.fs.(*diskfs.Mem); ok {
		m.Restart()
	}
}

// CopyDir durably copies the directory of a stopped Node, which is small. A missing source is not
// an error. A nil fs means the operating system's file system.
func CopyDir(fs *FS, from, to string) error {
	if fs == nil {
		fs = osFS()
	}
	if _, err := fs.fs.Stat(from); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return db.LinkDir(fs.fs, from, to)
}

// storeFS adapts a store's file system to dragonboat's interface. The methods that it does not
// override have the same signature in both.
type storeFS struct{ db.FS }

var _ vfs.FS = storeFS{}

// diskCategory is the category under which the store's file system counts dragonboat's writes.
const diskCategory = "raft"

func (s storeFS) Create(name string) (vfs.File, error) {
	// Only a file opened read-write supports WriteAt.
	f, err := s.FS.Create(name, diskCategory)
	if err != nil {
		return nil, err
	}
	if err := f.Close(); err != nil {
		return nil, err
	}
	return s.openReadWrite(name)
}

func (s storeFS) openReadWrite(name string) (*storeFile, error) {
	f, err := s.FS.OpenReadWrite(name, diskCategory)
	if err != nil {
		return nil, err
	}
	return &storeFile{f: f, stat: func() (os.FileInfo, error) { return f.Stat() }}, nil
}

// Open opens a file for reading. A read that the medium fails is repeated, and a second failure is storetype.ErrCorrupt.
func (s storeFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	reads := &integrity.ReadsFS{FS: s.FS}
	f, err := reads.Open(name)
	if err != nil {
		return nil, err
	}
	file := &storeFile{f: f, stat: func() (os.FileInfo, error) { return f.Stat() }}
	for _, o := range opts {
		o.Apply(file)
	}
	return file, nil
}

func (s storeFS) OpenDir(name string) (vfs.File, error) {
	f, err := s.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &storeFile{f: f, stat: func() (os.FileInfo, error) { return f.Stat() }}, nil
}

func (s storeFS) OpenForAppend(name string) (vfs.File, error) {
	if _, err := s.FS.Stat(name); err != nil { // openReadWrite would create the file
		return nil, err
	}
	f, err := s.openReadWrite(name)
	if err != nil {
		return nil, err
	}
	if _, err := f.Seek(0, io.SeekEnd); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func (s storeFS) ReuseForWrite(oldname, newname string) (vfs.File, error) {
	if err := s.FS.Rename(oldname, newname); err != nil {
		return nil, err
	}
	return s.openReadWrite(newname)
}

func (s storeFS) Stat(name string) (os.FileInfo, error) { return s.FS.Stat(name) }

func (s storeFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	u, err := s.FS.GetDiskUsage(path)
	return vfs.DiskUsage{AvailBytes: u.AvailBytes, TotalBytes: u.TotalBytes, UsedBytes: u.UsedBytes}, err
}

// storeFile is a file of a storeFS. It tracks the seek position that dragonboat expects.
type storeFile struct {
	f interface {
		io.Closer
		io.ReaderAt
		io.WriterAt
		Sync() error
	}
	stat func() (os.FileInfo, error)
	at   int64
	// header is the start of a snapshot until Sync or Close. dragonboat writes zeros there first and the values last, but an
	// encrypted file cannot be changed in place.
	header []byte
}

// snapshotHeaderBytes is the size of the header of dragonboat's snapshot files.
const snapshotHeaderBytes = 1024

var _ vfs.File = (*storeFile)(nil)

func (f *storeFile) Read(b []byte) (int, error) {
	n, err := f.f.ReadAt(b, f.at)
	f.at += int64(n)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

func (f *storeFile) Write(b []byte) (int, error) {
	if f.at == 0 && bytes.Equal(b, make([]byte, snapshotHeaderBytes)) {
		f.header = make([]byte, snapshotHeaderBytes)
	}
	n, err := f.WriteAt(b, f.at)
	f.at += int64(n)
	return n, err
}

func (f *storeFile) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekStart:
	case io.SeekCurrent:
		offset += f.at
	case io.SeekEnd:
		info, err := f.stat()
		if err != nil {
			return 0, err
		}
		offset += info.Size()
	default:
		return 0, os.ErrInvalid
	}
	if offset < 0 {
		return 0, os.ErrInvalid
	}
	f.at = offset
	return offset, nil
}

func (f *storeFile) WriteAt(b []byte, at int64) (int, error) {
	if at >= 0 && at+int64(len(b)) <= int64(len(f.header)) {
		return copy(f.header[at:], b), nil
	}
	return f.f.WriteAt(b, at)
}

// writeHeader can be repeated after an error.
func (f *storeFile) writeHeader() error {
	if f.header == nil {
		return nil
	}
	_, err := f.f.WriteAt(bytes.Clone(f.header), 0) // WriteAt may change its argument
	if err == nil {
		f.header = nil
	}
	return err
}

func (f *storeFile) Sync() error {
	if err := f.writeHeader(); err != nil {
		return err
	}
	return f.f.Sync()
}

func (f *storeFile) ReadAt(b []byte, at int64) (int, error) { return f.f.ReadAt(b, at) }
func (f *storeFile) Stat() (os.FileInfo, error)             { return f.stat() }
func (f *storeFile) Close() error                           { return errors.Join(f.writeHeader(), f.f.Close()) }
