package multiraft

import (
	"bytes"
	"crypto/md5"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"time"

	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/lni/vfs"

	"github.com/leatlog/leat/internal/engine/storetype"
)

// dragonboat panics, mostly on its own goroutines, if a file is corrupt or missing. The methods in this file
// let it see only verified files.

// Open opens a file for reading. An unreadable snapshot fails the node.
func (r *raftFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if !strings.HasSuffix(name, snapshotSuffix) {
		return r.FS.Open(r.name(name), opts...)
	}
	file, _, err := readSnapshotFile(r.FS, r.name(name))
	if err != nil {
		r.fault.fail(fmt.Errorf("%w; restart the node, or see docs/how-to/disaster-recovery.md under \"Corrupt files\"", err))
		return unreadableSnapshot{fault: r.fault}, nil
	}
	return verifiedSnapshot{r: bytes.NewReader(file)}, nil
}

// verifiedSnapshot is a snapshot file in memory. It has only the methods that dragonboat's readers use.
type verifiedSnapshot struct {
	vfs.File
	r *bytes.Reader
}

func (f verifiedSnapshot) Read(b []byte) (int, error)             { return f.r.Read(b) }
func (f verifiedSnapshot) ReadAt(b []byte, at int64) (int, error) { return f.r.ReadAt(b, at) }
func (f verifiedSnapshot) Stat() (os.FileInfo, error)             { return fileSize{bytes: f.r.Size()}, nil }
func (verifiedSnapshot) Close() error                             { return nil }

type fileSize struct {
	os.FileInfo
	bytes int64
}

func (s fileSize) Size() int64 { return s.bytes }

// unreadableSnapshot stands in for the file that has failed a node.
type unreadableSnapshot struct {
	vfs.File
	fault *fault
}

// Read serves a replica that loads the snapshot, and must not continue without it.
func (f unreadableSnapshot) Read([]byte) (int, error) {
	f.fault.wait()
	return 0, statemachine.ErrSnapshotStopped
}

// ReadAt serves the sender of the snapshot, which panics on every error. A failed node sends nothing.
func (unreadableSnapshot) ReadAt(b []byte, _ int64) (int, error) { return len(b), nil }
func (unreadableSnapshot) Close() error                          { return nil }

// Stat describes a file. dragonboat calls it before it reads one of its flag files, all of which it can do without,
// so Stat removes one that is corrupt or has a bad sector.
func (r *raftFS) Stat(name string) (os.FileInfo, error) {
	switch base := r.PathBase(name); {
	case base == flagFile, base == idFile, base == pendingFile:
		b, err := readFile(r.FS, r.name(name))
		if corrupt := errors.Is(err, storetype.ErrCorrupt) || err == nil && !validFlagFile(b); corrupt {
			if err := r.FS.Remove(r.name(name)); err != nil {
				return nil, err
			}
		}
	case base == removedFile: // checked for every chunk of an incoming snapshot, where any other error is a panic
		info, err := r.FS.Stat(r.name(name))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			r.fault.fail(err)
			return nil, os.ErrNotExist
		}
		return info, err
	case strings.HasSuffix(base, snapshotSuffix): // just written, and may be deleted already
		if info, ok := r.finished.LoadAndDelete(r.PathDir(r.PathDir(name))); ok {
			return info.(os.FileInfo), nil
		}
	}
	return r.FS.Stat(r.name(name))
}

// validFlagFile reports whether b is the second half of an MD5 sum, followed by the message that has the sum.
func validFlagFile(b []byte) bool {
	const half = md5.Size / 2
	if len(b) < half {
		return false
	}
	sum := md5.Sum(b[half:])
	return bytes.Equal(b[:half], sum[half:])
}

// fileCheckInterval is the time between two checks that a Node's files exist.
const fileCheckInterval = 2 * time.Second

// watchFiles fails the node once it could not restart, because its directory or a snapshot of a MetaMachine is gone.
func (n *Node) watchFiles(fs *raftFS) {
	ticker := time.NewTicker(fileCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-n.fault.failed:
			return
		case <-n.done:
			return
		}
		for path := range n.neededFiles(fs) {
			// A newer snapshot may have replaced the file meanwhile.
			if _, err := fs.FS.Stat(path); errors.Is(err, os.ErrNotExist) && n.neededFiles(fs)[path] {
				n.fault.fail(fmt.Errorf("%s was deleted or moved while the node was running", path))
			}
		}
	}
}

func (n *Node) neededFiles(fs *raftFS) map[string]bool {
	n.mu.Lock()
	replicas := maps.Clone(n.replicas)
	n.mu.Unlock()
	paths := map[string]bool{fs.to: true}
	for shard, replica := range replicas {
		if kind, err := n.logs.kind(uint64(shard)); err != nil || kind != machineShard {
			continue
		}
		// A read error surfaces where the record is needed.
		if v, _, ok, err := n.cfg.Store.LogSnapshot(shard, replica); err == nil && ok {
			if s, err := n.logs.decodeSnapshot(v); err == nil {
				paths[fs.name(s.Filepath)] = true
			}
		}
	}
	return paths
}
