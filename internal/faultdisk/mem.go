package faultdisk

import (
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Mem is a file system in memory that can be copied at any time, as a crash would leave it.
//
// Pebble's own is not for that: its Link, Lock and ReuseForWrite take the lock that CrashClone waits for
// twice, and both wait for ever if the call comes in between.
type Mem struct {
	*vfs.MemFS
	links sync.RWMutex // held for reading during those three, for writing during a CrashClone
}

// NewMem returns an empty one.
func NewMem() *Mem { return &Mem{MemFS: vfs.NewCrashableMem()} }

// Link implements vfs.FS.
func (m *Mem) Link(oldname, newname string) error {
	m.links.RLock()
	defer m.links.RUnlock()
	return m.MemFS.Link(oldname, newname)
}

// Lock implements vfs.FS.
func (m *Mem) Lock(name string) (io.Closer, error) {
	m.links.RLock()
	defer m.links.RUnlock()
	return m.MemFS.Lock(name)
}

// ReuseForWrite implements vfs.FS.
func (m *Mem) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	m.links.RLock()
	defer m.links.RUnlock()
	return m.MemFS.ReuseForWrite(oldname, newname, category)
}

// CrashClone returns what a crash at this moment may leave.
func (m *Mem) CrashClone(cfg vfs.CrashCloneCfg) *Mem {
	m.links.Lock()
	defer m.links.Unlock()
	return &Mem{MemFS: m.MemFS.CrashClone(cfg)}
}
