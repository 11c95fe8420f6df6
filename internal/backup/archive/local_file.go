package archive

import (
	"errors"
	"io"
	"io/fs"

	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/inuse"
)

// localFile is a file that a restore or a copy writes in order. It may have contents from an earlier attempt.
type localFile struct {
	fs   db.FS
	path string
	file interface { // nil after cut has failed
		io.ReaderAt
		io.WriterAt
		io.Closer
		Sync() error
	}
	end int64 // of the last write; -1 before the first write to an existing file
}

func openLocal(fsys db.FS, path string) (*localFile, error) {
	_, missing := fsys.Stat(path)
	opened, err := fsys.OpenReadWrite(path, "restore")
	if err != nil {
		return nil, err
	}
	f := &localFile{fs: fsys, path: path, file: opened}
	if !errors.Is(missing, fs.ErrNotExist) {
		f.end = -1
	}
	return f, nil
}

// ReadAt reads from the file.
func (f *localFile) ReadAt(p []byte, at int64) (int, error) {
	if f.file == nil {
		return 0, fs.ErrClosed
	}
	return f.file.ReadAt(p, at)
}

// WriteAt writes p. What followed the offset before is undefined afterwards.
func (f *localFile) WriteAt(p []byte, at int64) (int, error) {
	if f.file == nil {
		return 0, fs.ErrClosed
	}
	// The write resumes an earlier attempt, or starts over after a wrong checksum. An encrypted file allows neither.
	if at != f.end && cryptfs.Encrypts(f.fs) {
		if err := f.cut(at); err != nil {
			return 0, err
		}
	}
	n, err := f.file.WriteAt(p, at)
	f.end = at + int64(n)
	return n, err
}

// cut replaces the file with a copy of its first bytes. The next attempt removes a copy that was interrupted.
func (f *localFile) cut(size int64) error {
	temp := f.path + ".new"
	copied, err := f.fs.Create(temp, "restore")
	if err != nil {
		return err
	}
	_, err = io.Copy(copied, io.NewSectionReader(f.file, 0, size))
	err = errors.Join(err, copied.Sync(), copied.Close(), f.file.Close())
	f.file = nil
	if err == nil {
		err = inuse.Retrying(f.fs).Rename(temp, f.path)
	}
	if err == nil {
		err = diskfs.SyncDir(f.fs, f.fs.PathDir(f.path))
	}
	if err != nil {
		return err
	}
	reopened, err := f.fs.OpenReadWrite(f.path, "restore")
	if err == nil {
		f.file = reopened
	}
	return err
}

// Sync makes the file durable.
func (f *localFile) Sync() error {
	if f.file == nil {
		return nil
	}
	return f.file.Sync()
}

// Close closes the file.
func (f *localFile) Close() error {
	if f.file == nil {
		return nil
	}
	return f.file.Close()
}
