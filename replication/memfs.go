package replication

import (
	"sync"

	"github.com/lni/vfs"
)

// NewMemFS returns an empty in-memory file system for tests. Its files persist when a Node is
// closed and reopened.
func NewMemFS() *FS { return &FS{&memFS{MemFS: vfs.NewStrictMem()}} }

// Crash simulates a power loss on an in-memory file system: data that has not been synced yet is
// lost at the next Restart. An open Node may keep running until then.
//
// If with is not nil, it is called at the instant of the crash to crash the store's disk too, so
// that the two stay consistent.
func (f *FS) Crash(with func()) {
	m, ok := f.fs.(*memFS)
	if !ok {
		return
	}
	m.syncs.Lock()
	defer m.syncs.Unlock()
	m.SetIgnoreSyncs(true)
	if with != nil {
		with()
	}
}

// Restart resets an in-memory file system to its synced state at the last Crash. No Node may be
// open on it.
func (f *FS) Restart() {
	m, ok := f.fs.(*memFS)
	if !ok {
		return
	}
	m.syncs.Lock()
	defer m.syncs.Unlock()
	m.ResetToSyncedState()
	m.SetIgnoreSyncs(false)
}

// memFS prevents syncs from running during a crash.
type memFS struct {
	*vfs.MemFS
	syncs sync.RWMutex // read-locked by each sync
}

var _ vfs.FS = (*memFS)(nil)

type memFile struct {
	vfs.File
	fs *memFS
}

func (f *memFile) Sync() error {
	f.fs.syncs.RLock()
	defer f.fs.syncs.RUnlock()
	return f.File.Sync()
}

func (m *memFS) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &memFile{f, m}, nil
}

func (m *memFS) Create(name string) (vfs.File, error) { return m.wrap(m.MemFS.Create(name)) }
func (m *memFS) OpenForAppend(name string) (vfs.File, error) {
	return m.wrap(m.MemFS.OpenForAppend(name))
}
func (m *memFS) OpenDir(name string) (vfs.File, error) { return m.wrap(m.MemFS.OpenDir(name)) }

func (m *memFS) ReuseForWrite(oldname, newname string) (vfs.File, error) {
	return m.wrap(m.MemFS.ReuseForWrite(oldname, newname))
}
