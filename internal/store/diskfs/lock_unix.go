//go:build linux || darwin || dragonfly || freebsd || netbsd || openbsd

package diskfs

import (
	"errors"
	"io"
	"os"
)

// openFile is a locked file.
type openFile struct{ f *os.File }

// lock opens or creates a file and locks it.
func lock(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		return nil, errors.Join(&os.PathError{Op: "lock", Path: name, Err: err}, f.Close())
	}
	return openFile{f}, nil
}

// share takes a shared lock on an existing file.
func share(name string) (io.Closer, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	if err := shareFile(f); err != nil {
		return nil, errors.Join(&os.PathError{Op: "lock", Path: name, Err: err}, f.Close())
	}
	return openFile{f}, nil
}

// Close unlocks the file explicitly, because a child process that is starting may briefly keep the
// file open.
func (o openFile) Close() error { return errors.Join(unlockFile(o.f), o.f.Close()) }
