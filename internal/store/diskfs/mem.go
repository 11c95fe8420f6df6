package diskfs

import (
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Mem is an in-memory file system that can lose power while it is in use.
type Mem struct {
	*vfs.MemFS

	power sync.RWMutex // read-locked by each sync
	off   bool
}

var _ vfs.FS = (*Mem)(nil)

// NewMem returns an empty Mem.
func NewMem() *Mem { return &Mem{MemFS: vfs.NewCrashableMem()} }

// Crash makes all syncs ineffective until Restart. It calls with, if not nil, while no sync runs.
func (m *Mem) Crash(with func()) {
	m.power.Lock()
	defer m.power.Unlock()
	m.off = true
	if with != nil {
		with()
	}
}

// Restart discards all data that is not synced. The file system must not be in use.
func (m *Mem) Restart() { m.MemFS, m.off = m.CrashClone(vfs.CrashCloneCfg{}), false }

// Create creates a file.
func (m *Mem) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return m.wrap(m.MemFS.Create(name, category))
}

// OpenReadWrite opens a file for reading and writing.
func (m *Mem) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return m.wrap(m.MemFS.OpenReadWrite(name, category, opts...))
}

// OpenDir opens a directory for syncing.
func (m *Mem) OpenDir(name string) (vfs.File, error) { return m.wrap(m.MemFS.OpenDir(name)) }

func (m *Mem) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return memFile{f, m}, nil
}

type memFile struct {
	vfs.File
	fs *Mem
}

// Sync makes the file durable, unless the power is off.
func (f memFile) Sync() error {
	f.fs.power.RLock()
	defer f.fs.power.RUnlock()
	if f.fs.off {
		return nil
	}
	return f.File.Sync()
}
