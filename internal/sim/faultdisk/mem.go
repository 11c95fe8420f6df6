package faultdisk

import (
	"io"
	"os"
	"path"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Mem is an in-memory file system that can be crash-cloned at any time, and that has Windows' rules for open files in
// their strictest form: no link to an open file can be removed, renamed or replaced, and a directory cannot be
// renamed while anything in it is open. Code that works under these rules also works on Unix.
type Mem struct {
	// MemFS has the same files without the rules.
	*vfs.MemFS

	// mu also excludes CrashClone. Pebble's Link, Lock and ReuseForWrite acquire the lock that CrashClone waits for
	// twice, and deadlock if it is called in between.
	mu    sync.Mutex
	names map[string]*entry // those that have been opened or linked, by key
	unix  bool              // the rules are off
}

// entry counts the handles of a name.
type entry struct {
	own int
	all *int // including those of the file's other names
}

// NewMem returns an empty Mem.
func NewMem() *Mem { return Over(vfs.NewCrashableMem()) }

// Over returns a Mem with the files of fs. CrashClone requires that fs is crashable.
func Over(fs *vfs.MemFS) *Mem { return &Mem{MemFS: fs, names: make(map[string]*entry)} }

// CrashClone returns a state that a crash at this moment could leave.
func (m *Mem) CrashClone(cfg vfs.CrashCloneCfg) *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	return Over(m.MemFS.CrashClone(cfg))
}

// UseUnixRules allows open files to be removed, renamed and replaced.
func (m *Mem) UseUnixRules() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unix = true
}

// Open implements vfs.FS.
func (m *Mem) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return m.open(name, func() (vfs.File, error) { return m.MemFS.Open(name, opts...) })
}

// OpenDir implements vfs.FS.
func (m *Mem) OpenDir(name string) (vfs.File, error) {
	return m.open(name, func() (vfs.File, error) { return m.MemFS.OpenDir(name) })
}

// OpenReadWrite implements vfs.FS.
func (m *Mem) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return m.open(name, func() (vfs.File, error) { return m.MemFS.OpenReadWrite(name, category, opts...) })
}

// Create implements vfs.FS. Like Pebble's on a real disk, it removes an existing file.
func (m *Mem) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return m.open(name, func() (vfs.File, error) {
		if m.isOpenLocked(name) {
			return nil, inUse("create", name)
		}
		delete(m.names, key(name))
		return m.MemFS.Create(name, category)
	})
}

// ReuseForWrite implements vfs.FS.
func (m *Mem) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return m.open(newname, func() (f vfs.File, err error) {
		err = m.renameLocked(oldname, newname, func() (err error) { f, err = m.MemFS.ReuseForWrite(oldname, newname, category); return err })
		return f, err
	})
}

// Lock implements vfs.FS.
func (m *Mem) Lock(name string) (io.Closer, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	lock, err := m.MemFS.Lock(name)
	if err != nil {
		return nil, err
	}
	return &memHandle{close: m.holdLocked(name, lock)}, nil
}

// Link implements vfs.FS.
func (m *Mem) Link(oldname, newname string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	err := m.MemFS.Link(oldname, newname)
	if err == nil {
		m.names[key(newname)] = &entry{all: m.entryLocked(oldname).all}
	}
	return err
}

// Rename implements vfs.FS.
func (m *Mem) Rename(oldname, newname string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.renameLocked(oldname, newname, func() error { return m.MemFS.Rename(oldname, newname) })
}

// Remove implements vfs.FS.
func (m *Mem) Remove(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.isOpenLocked(name) {
		return inUse("remove", name)
	}
	delete(m.names, key(name))
	return m.MemFS.Remove(name)
}

// RemoveAll implements vfs.FS. It removes nothing if a file is open.
func (m *Mem) RemoveAll(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	tree := m.treeLocked(name)
	for k := range tree {
		if m.isOpenLocked(k) {
			return inUse("remove", k)
		}
	}
	for k := range tree {
		delete(m.names, k)
	}
	return m.MemFS.RemoveAll(name)
}

func (m *Mem) renameLocked(oldname, newname string, rename func() error) error {
	tree := m.treeLocked(oldname)
	busy := m.isOpenLocked(oldname) || m.isOpenLocked(newname)
	for _, e := range tree {
		busy = busy || e.own > 0 && !m.unix
	}
	if busy {
		return inUse("rename", oldname)
	}
	if err := rename(); err != nil {
		return err
	}
	delete(m.names, key(newname))
	for k, e := range tree {
		delete(m.names, k)
		m.names[key(newname)+strings.TrimPrefix(k, key(oldname))] = e
	}
	return nil
}

func (m *Mem) open(name string, open func() (vfs.File, error)) (vfs.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, err := open()
	if err != nil {
		return nil, err
	}
	return &memHandle{f, m.holdLocked(name, f)}, nil
}

// holdLocked counts a handle, and returns the function that closes it.
func (m *Mem) holdLocked(name string, handle io.Closer) func() error {
	e := m.entryLocked(name)
	e.own++
	*e.all++
	return sync.OnceValue(func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		e.own--
		*e.all--
		return handle.Close()
	})
}

func (m *Mem) entryLocked(name string) *entry {
	k := key(name)
	if m.names[k] == nil {
		m.names[k] = &entry{all: new(int)}
	}
	return m.names[k]
}

func (m *Mem) isOpenLocked(name string) bool {
	e := m.names[key(name)]
	return e != nil && *e.all > 0 && !m.unix
}

// treeLocked returns the entries at and below a name.
func (m *Mem) treeLocked(name string) map[string]*entry {
	tree, root := make(map[string]*entry), key(name)
	for k, e := range m.names {
		if rest, ok := strings.CutPrefix(k, root); ok && (rest == "" || rest[0] == '/') {
			tree[k] = e
		}
	}
	return tree
}

func key(name string) string { return path.Join("/", name) }

type memHandle struct {
	vfs.File // nil for a lock
	close    func() error
}

func (h *memHandle) Close() error { return h.close() }

// sharingViolation is Windows' ERROR_SHARING_VIOLATION, whose number would print as "broken pipe" on Unix.
type sharingViolation struct{}

func (sharingViolation) Error() string { return "the file is open (sharing violation)" }
func (sharingViolation) Unwrap() error { return syscall.Errno(32) }

func inUse(op, name string) error { return &os.PathError{Op: op, Path: name, Err: sharingViolation{}} }
