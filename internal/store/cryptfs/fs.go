package cryptfs

import (
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FS encrypts the contents of files, and hides the key files.
type FS struct {
	vfs.FS
	id       []byte // marks the files that this FS has begun
	userKeys Keys
	dataKeys []byte // concatenated; the last one encrypts
	sealed   sealed // nil if the data keys are not stored
}

func newFS(below vfs.FS, userKeys Keys) *FS {
	return &FS{FS: below, id: random(writerBytes), userKeys: userKeys}
}

// Temporary returns an FS with a random key that is stored nowhere, for files that do not outlive the process.
func Temporary(below vfs.FS) vfs.FS {
	c := newFS(below, nil)
	c.dataKeys = random(keyBytes)
	return c
}

// find returns the FS among the layers of fsys, or nil.
func find(fsys vfs.FS) *FS {
	for ; fsys != nil; fsys = fsys.Unwrap() {
		if c, ok := fsys.(*FS); ok {
			return c
		}
	}
	return nil
}

// Encrypts reports whether one of the layers of fsys is an FS.
func Encrypts(fsys vfs.FS) bool { return find(fsys) != nil }

// Raw returns the file system below the encryption, or fsys if that does not encrypt.
func Raw(fsys vfs.FS) vfs.FS {
	if c := find(fsys); c != nil {
		return c.FS
	}
	return fsys
}

// KeysOf returns the user's keys with which fsys was opened, or nil.
func KeysOf(fsys vfs.FS) Keys {
	if c := find(fsys); c != nil {
		return c.userKeys
	}
	return nil
}

// StoredSize returns the size on disk of a file of fsys that is not empty.
func StoredSize(fsys vfs.FS, size int64) int64 {
	if Encrypts(fsys) {
		return size + headerBytes
	}
	return size
}

// isPlain reports the two files that are not encrypted. SYNCED is overwritten in place, and has only file numbers and offsets.
// BACKUP is a note for people, with a cluster's id and a time.
func (c *FS) isPlain(name string) bool {
	base := c.PathBase(name)
	return base == "SYNCED" || base == "BACKUP"
}

// Unwrap returns the underlying file system.
func (c *FS) Unwrap() vfs.FS { return c.FS }

// Create creates a file.
func (c *FS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := c.FS.Create(name, category)
	return c.wrap(name, f, err)
}

// ReuseForWrite recycles a file. Its first Write replaces the header.
func (c *FS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := c.FS.ReuseForWrite(oldname, newname, category)
	return c.wrap(newname, f, err)
}

// Open opens a file for reading.
func (c *FS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := c.FS.Open(name, opts...)
	return c.wrap(name, f, err)
}

// OpenReadWrite opens a file for reading and writing.
func (c *FS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := c.FS.OpenReadWrite(name, category, opts...)
	return c.wrap(name, f, err)
}

func (c *FS) wrap(name string, f vfs.File, err error) (vfs.File, error) {
	if err != nil || c.isPlain(name) {
		return f, err
	}
	return &file{File: f, fs: c, name: name}, nil
}

// List lists a directory.
func (c *FS) List(dir string) ([]string, error) {
	names, err := c.FS.List(dir)
	return slices.DeleteFunc(names, IsKeyFile), err
}

// Stat describes a file.
func (c *FS) Stat(name string) (vfs.FileInfo, error) {
	if c.isPlain(name) {
		return c.FS.Stat(name)
	}
	return withoutHeader(c.FS.Stat(name))
}

type fileInfo struct{ vfs.FileInfo }

func (i fileInfo) Size() int64 { return max(0, i.FileInfo.Size()-headerBytes) }

func withoutHeader(info vfs.FileInfo, err error) (vfs.FileInfo, error) {
	if err != nil {
		return nil, err
	}
	return fileInfo{info}, nil
}
