package faultdisk

import (
	"io"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Mem is an in-memory file system that can be crash-cloned at any time.
//
// Pebble's MemFS cannot: its Link, Lock and ReuseForWrite acquire the lock that CrashClone waits
// for twice, and deadlock if CrashClone is called in between.
type Mem struct {
	*vfs.MemFS
	links sync.RWMutex // read-locked by those three methods, write-locked by CrashClone
}

// NewMem returns an empty Mem.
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

// CrashClone returns a state that a crash at this moment could leave.
func (m *Mem) CrashClone(cfg vfs.CrashCloneCfg) *Mem {
	m.links.Lock()
	defer m.links.Unlock()
	return &Mem{MemFS: m.MemFS.CrashClone(cfg)}
}
