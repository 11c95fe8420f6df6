package multiraft

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/lni/vfs"
)

// hostDir replaces the hostname in paths.
const hostDir = "node"

// raftFS is the file system of one Node. dragonboat puts the hostname into its paths, so a
// container restarted under another name would not find its files. raftFS maps every hostname to
// the same directory.
//
// dragonboat panics on any write error except ErrSnapshotStopped, which it treats as part of
// shutdown. raftFS therefore fails the node on an error and returns ErrSnapshotStopped instead.
type raftFS struct {
	vfs.FS
	from, to string // path prefixes
	fault    *fault
	// running is set once the NodeHost is open. From then on, dragonboat opens only directories that it has created.
	running atomic.Bool
	// finished maps a replica's directory to the os.FileInfo of its newest snapshot file, from Rename until Stat.
	finished sync.Map
}

var _ config.IFS = (*raftFS)(nil)

// newRaftFS returns the file system for a Node's directory. dir must be absolute.
func newRaftFS(inner vfs.FS, dir string, f *fault) (*raftFS, error) {
	host, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	return &raftFS{
		FS:    inner,
		from:  inner.PathJoin(dir, host),
		to:    inner.PathJoin(dir, hostDir),
		fault: f,
	}, nil
}

// name maps a dragonboat path to the actual path.
func (r *raftFS) name(name string) string {
	if rest, ok := strings.CutPrefix(name, r.from); ok && (rest == "" || os.IsPathSeparator(rest[0])) {
		return r.to + rest
	}
	return name
}

// The suffixes of the directories of an incoming Raft snapshot, and of an unfinished local one.
const receiving, generating = ".receiving", ".generating"

// isSnapshotDir reports whether path is the directory of a finished Raft snapshot. When a replica starts, dragonboat
// removes all but the latest.
func isSnapshotDir(path string) bool {
	index, ok := strings.CutPrefix(filepath.Base(path), "snapshot-")
	_, err := strconv.ParseUint(index, 16, 64)
	return ok && err == nil
}

// failOnError fails the node on a write error.
//
// Incoming snapshots are written by a Transport goroutine inside dragonboat's handler, which panics
// on every error. That goroutine is therefore terminated with Goexit, which runs its deferred
// calls; its connection is useless by then.
func (r *raftFS) failOnError(name string, err error) error {
	if err == nil {
		return nil
	}
	r.fault.fail(err)
	if strings.Contains(name, receiving) {
		runtime.Goexit()
	}
	return statemachine.ErrSnapshotStopped
}

// failSilently is like failOnError but hides the error from dragonboat, which panics on any error
// once it has removed a file. It is used for removals, whose leftovers the next start cleans up,
// and for directory syncs. A snapshot whose directory may be lost never becomes valid, because a
// failed node records no more snapshots.
func (r *raftFS) failSilently(err error) error {
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		r.fault.fail(err)
	}
	return nil
}

// raftFile passes write errors through failOnError.
type raftFile struct {
	vfs.File
	fs   *raftFS
	name string
}

func (f *raftFile) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	return n, f.fs.failOnError(f.name, err)
}

func (f *raftFile) WriteAt(b []byte, at int64) (int, error) {
	n, err := f.File.WriteAt(b, at)
	return n, f.fs.failOnError(f.name, err)
}

func (f *raftFile) Sync() error  { return f.fs.failOnError(f.name, f.File.Sync()) }
func (f *raftFile) Close() error { return f.fs.failOnError(f.name, f.File.Close()) }

func (r *raftFS) written(name string, f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, r.failOnError(name, err)
	}
	return &raftFile{f, r, name}, nil
}

func (r *raftFS) Create(name string) (vfs.File, error) {
	if base := r.PathBase(name); base == flagFile || base == idFile {
		f, err := r.Create(name + atomicFileSuffix)
		if err != nil {
			return nil, err
		}
		return &atomicFile{File: f, fs: r, name: name}, nil
	}
	f, err := r.FS.Create(r.name(name))
	return r.written(name, f, err)
}

// atomicFileSuffix is appended to the name of an atomicFile until the file is durable.
const atomicFileSuffix = ".new"

// atomicFile is renamed into place on Close if it was synced. dragonboat writes two files in place
// at its first start, and could never start again if a crash left either incomplete.
type atomicFile struct {
	vfs.File
	fs     *raftFS
	name   string
	synced bool
}

func (f *atomicFile) Sync() error {
	err := f.File.Sync()
	f.synced = err == nil
	return err
}

func (f *atomicFile) Close() error {
	if err := f.File.Close(); err != nil || !f.synced {
		return err
	}
	return f.fs.Rename(f.name+atomicFileSuffix, f.name) // dragonboat syncs the directory
}

func (r *raftFS) OpenForAppend(name string) (vfs.File, error) {
	f, err := r.FS.OpenForAppend(r.name(name))
	return r.written(name, f, err)
}

func (r *raftFS) ReuseForWrite(oldname, newname string) (vfs.File, error) {
	f, err := r.FS.ReuseForWrite(r.name(oldname), r.name(newname))
	return r.written(newname, f, err)
}

func (r *raftFS) Link(oldname, newname string) error {
	return r.failOnError(newname, r.FS.Link(r.name(oldname), r.name(newname)))
}

// OpenDir opens a directory for syncing.
func (r *raftFS) OpenDir(name string) (vfs.File, error) {
	f, err := r.FS.OpenDir(r.name(name))
	switch {
	case err == nil:
		return &raftDir{f, r}, nil
	case errors.Is(err, os.ErrNotExist) && !r.running.Load():
		return nil, err
	}
	r.fault.fail(err)
	return &raftDir{nil, r}, nil
}

// raftDir is an open directory. File is nil if opening failed.
type raftDir struct {
	vfs.File
	fs *raftFS
}

func (d *raftDir) Sync() error {
	if d.File == nil {
		return nil
	}
	return d.fs.failSilently(d.File.Sync())
}

func (d *raftDir) Close() error {
	if d.File == nil {
		return nil
	}
	return d.fs.failSilently(d.File.Close())
}

// Stat reports only that this is a directory, which is all that dragonboat checks.
func (d *raftDir) Stat() (os.FileInfo, error) { return isDir{}, nil }

type isDir struct{ os.FileInfo }

func (isDir) IsDir() bool { return true }

func (r *raftFS) Remove(name string) error    { return r.remove(r.FS.Remove, name) }
func (r *raftFS) RemoveAll(name string) error { return r.remove(r.FS.RemoveAll, name) }

// remove does nothing on a failed node, which may not have recorded the snapshot that replaces the file.
func (r *raftFS) remove(remove func(string) error, name string) error {
	if r.fault.err() != nil {
		return nil
	}
	return r.failSilently(remove(r.name(name)))
}

func (r *raftFS) Rename(oldname, newname string) error {
	if strings.HasSuffix(oldname, generating) {
		info, err := r.FS.Stat(r.PathJoin(r.name(oldname), r.PathBase(newname)+snapshotSuffix))
		if err != nil {
			return r.failOnError(oldname, err)
		}
		r.finished.Store(r.PathDir(newname), info)
	}
	return r.failOnError(oldname, r.FS.Rename(r.name(oldname), r.name(newname)))
}

func (r *raftFS) MkdirAll(dir string, perm os.FileMode) error {
	if err := r.fault.err(); err != nil { // a deleted directory must not reappear
		return r.failOnError(dir, err)
	}
	return r.failOnError(dir, r.FS.MkdirAll(r.name(dir), perm))
}

func (r *raftFS) Lock(name string) (io.Closer, error)          { return r.FS.Lock(r.name(name)) }
func (r *raftFS) List(dir string) ([]string, error)            { return r.FS.List(r.name(dir)) }
func (r *raftFS) GetDiskUsage(p string) (vfs.DiskUsage, error) { return r.FS.GetDiskUsage(r.name(p)) }
