package replication

import (
	"os"

	"github.com/lni/vfs"

	"github.com/leatlog/leat/internal/openfiles"
)

// retryFS retries operations that fail because too many files are open. It sits below raftFS, which
// fails the node on the first error.
type retryFS struct {
	vfs.FS
	files *openfiles.Waiter
}

func (p retryFS) open(name string, try func() (vfs.File, error)) (f vfs.File, err error) {
	err = p.files.Do(name, func() (err error) { f, err = try(); return err })
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (p retryFS) Create(name string) (vfs.File, error) {
	return p.open(name, func() (vfs.File, error) { return p.FS.Create(name) })
}

func (p retryFS) OpenForAppend(name string) (vfs.File, error) {
	return p.open(name, func() (vfs.File, error) { return p.FS.OpenForAppend(name) })
}

func (p retryFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return p.open(name, func() (vfs.File, error) { return p.FS.Open(name, opts...) })
}

func (p retryFS) OpenDir(name string) (vfs.File, error) {
	return p.open(name, func() (vfs.File, error) { return p.FS.OpenDir(name) })
}

func (p retryFS) RemoveAll(name string) error {
	return p.files.Do(name, func() error { return p.FS.RemoveAll(name) })
}

func (p retryFS) List(dir string) (names []string, err error) {
	err = p.files.Do(dir, func() (err error) { names, err = p.FS.List(dir); return err })
	return names, err
}

func (p retryFS) Stat(name string) (info os.FileInfo, err error) {
	err = p.files.Do(name, func() (err error) { info, err = p.FS.Stat(name); return err })
	return info, err
}
