package faultdisk

import (
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// SetCapacity gives the disk a size, which it reports and enforces: a write that does not fit stores
// what fits and fails with syscall.ENOSPC. The first call must precede FS; later calls resize the disk.
func (d *Disk) SetCapacity(bytes int64) {
	d.set(func() {
		if d.current.quota == nil {
			d.current.quota = &quota{files: make(map[string]*extent)}
		}
		d.current.quota.locked(func(q *quota) { q.capacity = bytes })
	})
}

// Occupy lets another program take all the space that is free now, until Vacate. It requires SetCapacity.
func (d *Disk) Occupy() { d.withQuota(func(q *quota) { q.foreign += q.free() }) }

// Vacate frees what Occupy took.
func (d *Disk) Vacate() { d.withQuota(func(q *quota) { q.foreign = 0 }) }

// Used returns the space that the files take, preallocated space included. It requires SetCapacity.
func (d *Disk) Used() (bytes int64) {
	d.withQuota(func(q *quota) { bytes = q.used })
	return bytes
}

func (d *Disk) withQuota(f func(*quota)) { d.set(func() { d.current.quota.locked(f) }) }

// quota accounts for disk space during one boot.
type quota struct {
	mu                      sync.Mutex
	capacity, used, foreign int64
	files                   map[string]*extent // by path
}

// extent is the space of a file, which its hard links share.
type extent struct {
	bytes int64
	links int
}

func (q *quota) locked(f func(*quota)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	f(q)
}

func (q *quota) free() int64 { return max(0, q.capacity-q.used-q.foreign) }

// afterCrash returns the quota of the next boot, whose files are in mem.
func (q *quota) afterCrash(mem *Mem) *quota {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	next := &quota{capacity: q.capacity, foreign: q.foreign, files: make(map[string]*extent)}
	copies := make(map[*extent]*extent)
	for path, e := range q.files {
		if _, err := mem.Stat(path); err != nil {
			continue
		}
		if copies[e] == nil {
			copies[e] = &extent{bytes: e.bytes}
			next.used += e.bytes
		}
		next.link(path, copies[e])
	}
	return next
}

func (q *quota) link(path string, e *extent) {
	e.links++
	q.unlink(path)
	q.files[path] = e
}

func (q *quota) unlink(path string) {
	if e := q.files[path]; e != nil {
		delete(q.files, path)
		e.links--
		if e.links == 0 {
			q.used -= e.bytes
		}
	}
}

// below returns the files at or below a path.
func (q *quota) below(path string) (paths []string) {
	for p := range q.files {
		if p == path || strings.HasPrefix(p, path+"/") {
			paths = append(paths, p)
		}
	}
	return paths
}

func (q *quota) rename(from, to string) {
	for _, p := range q.below(from) {
		q.link(to+p[len(from):], q.files[p])
		q.unlink(p)
	}
}

// grow allocates a file's space up to end as far as it fits, and returns how many bytes are missing.
func (q *quota) grow(e *extent, end int64) (missing int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if e.links == 0 || end <= e.bytes {
		return 0
	}
	n := min(end-e.bytes, q.free())
	e.bytes += n
	q.used += n
	return end - e.bytes
}

// quotaFS is a file system within a quota.
type quotaFS struct {
	vfs.FS
	q *quota
}

// change runs an operation and its accounting as one step.
func (s quotaFS) change(do func() error, account func()) error {
	s.q.mu.Lock()
	defer s.q.mu.Unlock()
	err := do()
	if err == nil {
		account()
	}
	return err
}

func (s quotaFS) open(name string, do func() (vfs.File, error), account func()) (vfs.File, error) {
	f := &quotaFile{q: s.q, name: key(name)}
	err := s.change(func() (err error) { f.File, err = do(); return err }, func() {
		account()
		if s.q.files[f.name] == nil {
			s.q.link(f.name, new(extent))
		}
		f.extent = s.q.files[f.name]
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (s quotaFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return s.open(name, func() (vfs.File, error) { return s.FS.Create(name, c) }, func() { s.q.unlink(key(name)) })
}

func (s quotaFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return s.open(name, func() (vfs.File, error) { return s.FS.OpenReadWrite(name, c, opts...) }, func() {})
}

func (s quotaFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return s.open(to, func() (vfs.File, error) { return s.FS.ReuseForWrite(from, to, c) },
		func() { s.q.rename(key(from), key(to)) })
}

func (s quotaFS) Rename(from, to string) error {
	return s.change(func() error { return s.FS.Rename(from, to) }, func() { s.q.rename(key(from), key(to)) })
}

func (s quotaFS) Link(from, to string) error {
	return s.change(func() error { return s.FS.Link(from, to) }, func() {
		if e := s.q.files[key(from)]; e != nil {
			s.q.link(key(to), e)
		}
	})
}

func (s quotaFS) Remove(name string) error {
	return s.change(func() error { return s.FS.Remove(name) }, func() { s.q.unlink(key(name)) })
}

func (s quotaFS) RemoveAll(name string) error {
	return s.change(func() error { return s.FS.RemoveAll(name) }, func() {
		for _, p := range s.q.below(key(name)) {
			s.q.unlink(p)
		}
	})
}

func (s quotaFS) GetDiskUsage(string) (u vfs.DiskUsage, err error) {
	s.q.locked(func(q *quota) {
		u = vfs.DiskUsage{TotalBytes: uint64(q.capacity), AvailBytes: uint64(q.free()), UsedBytes: uint64(q.used + q.foreign)}
	})
	return u, nil
}

func (s quotaFS) Unwrap() vfs.FS { return s.FS }

type quotaFile struct {
	vfs.File
	q      *quota
	name   string
	extent *extent
	at     int64 // offset of the next Write
}

// within calls write with the part of p that fits at an offset.
func (f *quotaFile) within(p []byte, at int64, write func([]byte) (int, error)) (n int, err error) {
	fits := max(0, int64(len(p))-f.q.grow(f.extent, at+int64(len(p))))
	n, err = write(p[:fits])
	if err == nil && n < len(p) {
		err = &os.PathError{Op: "write", Path: f.name, Err: syscall.ENOSPC}
	}
	return n, err
}

func (f *quotaFile) Write(p []byte) (int, error) {
	n, err := f.within(p, f.at, f.File.Write)
	f.at += int64(n)
	return n, err
}

func (f *quotaFile) WriteAt(p []byte, at int64) (int, error) {
	return f.within(p, at, func(p []byte) (int, error) { return f.File.WriteAt(p, at) })
}

// Preallocate keeps what it could allocate when it fails, as ext4 does.
func (f *quotaFile) Preallocate(offset, length int64) error {
	if f.q.grow(f.extent, offset+length) > 0 {
		return &os.PathError{Op: "fallocate", Path: f.name, Err: syscall.ENOSPC}
	}
	return nil
}
