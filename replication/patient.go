package replication

import (
	"os"

	"github.com/lni/vfs"

	"github.com/leatlog/leat/internal/openfiles"
)

// retryFS retries operations that fail because too many files are open. It sits below raftFS, which
// fails the node on the first error.
type patientFS struct {
	vfs.FS
	files *openfiles.Waiter
}

func (p patientFS) open(name string, try func() (vfs.File, error)) (f vfs.File, err error) {
	err = p.files.Do(name, func() (err error) { f, err = try(); return err })
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (p patientFS) Create(name string) (vfs.File, error) {
	return p.open(name, func() (vfs.File, error) { return p.FS.Create(name) })
}

func (p patientFS) OpenForAppend(name string) (vfs.File, error) {
	return p.open(name, func() (vfs.File, error) { return p.FS.OpenForAppend(name) })
}

func (p patientFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return p.open(name, func() (vfs.File, error) { return p.FS.Open(name, opts...) })
}

func (p patientFS) OpenDir(name string) (vfs.File, error) {
	return p.open(name, func() (vfs.File, error) { return p.FS.OpenDir(name) })
}

func (p patientFS) RemoveAll(name string) error {
	return p.files.Do(name, func() error { return p.FS.RemoveAll(name) })
}

func (p patientFS) List(dir string) (names []string, err error) {
	err = p.files.Do(dir, func() (err error) { names, err = p.FS.List(dir); return err })
	return names, err
}

func (p patientFS) Stat(name string) (info os.FileInfo, err error) {
	err = p.files.Do(name, func() (err error) { info, err = p.FS.Stat(name); return err })
	return info, err
}
