package faultdisk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/leatlog/leat/internal/sim/plaintext"
)

// Disk is the disk of one machine. All methods may be called concurrently.
type Disk struct {
	mu       sync.Mutex
	rng      *rand.Rand
	current  *boot
	full     bool
	failSync bool          // fsync fails
	noFiles  bool          // no file can be opened
	hung     chan struct{} // closed when fsyncs resume; nil if they are not blocked
	slow     time.Duration // see SlowSync
	repaired chan struct{} // closed and replaced by Repair
	// atSync is called before the fsync that brings syncs to 0.
	atSync func()
	syncs  int

	sectors sectors
}

// boot is the state of the disk from one power-on to the next power loss.
type boot struct {
	disk *Disk
	mem  *Mem
	// quota is nil for a disk of unlimited size.
	quota *quota
	// ended is closed on power loss. Blocked operations then continue without effect.
	ended chan struct{}
}

// New returns an empty disk. seed determines which unsynced data survives a power loss.
func New(seed uint64) *Disk {
	d := &Disk{rng: rand.New(rand.NewPCG(seed, 0x6661756c74646973)), repaired: make(chan struct{})}
	d.current = &boot{disk: d, mem: NewMem(), ended: make(chan struct{})}
	return d
}

// FS returns the file system of the current boot. It is valid until Crash or Wipe.
func (d *Disk) FS() vfs.FS {
	d.mu.Lock()
	defer d.mu.Unlock()
	var files vfs.FS = d.current.mem
	if q := d.current.quota; q != nil {
		files = quotaFS{d.current.mem, q}
	}
	return faultyFS{errorfs.Wrap(sectorFS{files, &d.sectors}, d.current), d.current}
}

// faultyFS also injects faults into recycled write-ahead logs, which errorfs does not wrap.
type faultyFS struct {
	*errorfs.FS
	boot *boot
}

func (s faultyFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.ReuseForWrite(from, to, c)
	if err != nil {
		return nil, err
	}
	return errorfs.WrapFile(f, s.boot), nil
}

// Crash ends the current boot and keeps a random unsyncedPercent (0 to 100) of the unsynced data. 0
// is a worst-case power loss; 100 is a killed process on a machine that keeps running.
func (d *Disk) Crash(unsyncedPercent int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.replaceLocked(d.current.mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: unsyncedPercent, RNG: d.rng}))
}

// Wipe ends the current boot and replaces the disk with an empty one.
func (d *Disk) Wipe() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.replaceLocked(NewMem())
}

func (d *Disk) replaceLocked(mem *Mem) {
	close(d.current.ended)
	d.atSync, d.syncs = nil, 0
	d.current = &boot{disk: d, mem: mem, quota: d.current.quota.afterCrash(mem), ended: make(chan struct{})}
}

// Saved is a snapshot of a disk's contents.
type Saved struct{ mem *Mem }

// Save returns the disk's current contents, including unsynced data.
func (d *Disk) Save() Saved {
	d.mu.Lock()
	defer d.mu.Unlock()
	return Saved{d.copyLocked(d.current.mem)}
}

// Restore ends the current boot and reverts the disk to s, as if restored from a stale copy.
func (d *Disk) Restore(s Saved) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.replaceLocked(d.copyLocked(s.mem))
}

func (d *Disk) copyLocked(mem *Mem) *Mem {
	return mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: d.rng})
}

// UseUnixRules allows open files to be removed, renamed and replaced, until the current boot ends.
func (d *Disk) UseUnixRules() { d.set(func() { d.current.mem.UseUnixRules() }) }

// Fill makes every write fail with syscall.ENOSPC until Repair. Files can still be removed.
func (d *Disk) Fill() { d.set(func() { d.full = true }) }

// FailSync makes every fsync fail with syscall.EIO, until
// Repair.
func (d *Disk) FailSync() { d.set(func() { d.failSync = true }) }

// LackFiles makes every operation that needs a file descriptor fail with syscall.EMFILE until
// Repair: opening a file to read or write, and syncing or listing a directory.
func (d *Disk) LackFiles() { d.set(func() { d.noFiles = true }) }

// HangSync blocks every fsync until Repair or the end of the current boot.
func (d *Disk) HangSync() {
	d.set(func() {
		if d.hung == nil {
			d.hung = make(chan struct{})
		}
	})
}

// SlowSync makes the functions from SyncDelay block for delay, until Repair.
func (d *Disk) SlowSync(delay time.Duration) { d.set(func() { d.slow = delay }) }

// SyncDelay returns the current boot's function for db.Options.DelaySync.
func (d *Disk) SyncDelay() func() {
	d.mu.Lock()
	defer d.mu.Unlock()
	ended := d.current.ended
	return func() {
		d.mu.Lock()
		slow, repaired := d.slow, d.repaired
		d.mu.Unlock()
		if slow > 0 {
			select {
			case <-time.After(slow):
			case <-repaired:
			case <-ended:
			}
		}
	}
}

// AtSync calls do at the start of the n-th fsync from now, where 1 is the next. do may call Crash.
// The hook is cleared when the current boot ends.
func (d *Disk) AtSync(n int, do func()) { d.set(func() { d.syncs, d.atSync = n, do }) }

// Repair undoes Fill, FailSync, LackFiles, SlowSync and HangSync.
func (d *Disk) Repair() {
	d.set(func() {
		d.full, d.failSync, d.noFiles = false, false, false
		close(d.repaired)
		d.slow, d.repaired = 0, make(chan struct{})
		if d.hung != nil {
			close(d.hung)
			d.hung = nil
		}
	})
}

func (d *Disk) set(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

// Files returns the paths of the files below dir whose base names contain part,
// sorted.
func (d *Disk) Files(dir, part string) ([]string, error) {
	d.mu.Lock()
	mem := d.current.mem
	d.mu.Unlock()
	var files []string
	var walk func(dir string) error
	walk = func(dir string) error {
		names, err := mem.List(dir)
		if err != nil {
			return err
		}
		for _, name := range names {
			path := mem.PathJoin(dir, name)
			info, err := mem.Stat(path)
			if err == nil && info.IsDir() {
				err = walk(path)
			} else if err == nil && strings.Contains(name, part) {
				files = append(files, path)
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) { // otherwise it was removed concurrently
				return err
			}
		}
		return nil
	}
	if err := walk(dir); err != nil {
		return nil, err
	}
	slices.Sort(files)
	return files, nil
}

// Hold opens the files below dir whose base names contain part, like a virus scanner or a backup agent. They stay
// open until release is called or the current boot ends.
func (d *Disk) Hold(dir, part string) (release func()) {
	d.mu.Lock()
	mem := d.current.mem
	d.mu.Unlock()
	var held []vfs.File
	var walk func(path string)
	walk = func(path string) { // an error means that the path was removed meanwhile
		if names, err := mem.List(path); err == nil {
			for _, name := range names {
				walk(mem.PathJoin(path, name))
			}
		} else if strings.Contains(mem.PathBase(path), part) {
			if f, err := mem.Open(path); err == nil {
				held = append(held, f)
			}
		}
	}
	walk(dir)
	return func() {
		for _, f := range held {
			_ = f.Close() // nothing was written
		}
	}
}

// Size returns the length of a file.
func (d *Disk) Size(path string) (int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	info, err := d.current.mem.Stat(path)
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// Flip flips a random bit of a file and returns the offset of its byte. A program that has the file
// open may not see the change, so call Flip between boots.
func (d *Disk) Flip(path string) (offset int64, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	data, err := readFile(d.current.mem.MemFS, path)
	if err != nil {
		return 0, err
	}
	if len(data) == 0 {
		return 0, fmt.Errorf("faultdisk: %s is empty", path)
	}
	i := d.rng.IntN(len(data))
	data[i] ^= 1 << d.rng.IntN(8)
	return int64(i), writeFile(d.current.mem.MemFS, path, data)
}

// Rot flips one bit of held in each file below dir that contains it, or of its compressed block. It returns the
// paths of those files. Programs that have them open see the change immediately. Files with an extension in spared
// are skipped.
func (d *Disk) Rot(dir string, held []byte, spared ...string) (rotten []string, err error) {
	files, err := d.Files(dir, "")
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, path := range files {
		if slices.Contains(spared, filepath.Ext(path)) {
			continue
		}
		data, err := readFile(d.current.mem.MemFS, path)
		if errors.Is(err, fs.ErrNotExist) {
			continue // removed concurrently
		}
		if err != nil {
			return rotten, err
		}
		at := plaintext.Locate(data, held)
		if at < 0 || len(held) == 0 {
			continue
		}
		if err := overwrite(d.current.mem.MemFS, path, int64(at), data[at]^1); err != nil {
			return rotten, err
		}
		rotten = append(rotten, path)
	}
	return rotten, nil
}

// FlipAt flips a bit of the byte at an offset. Programs that have the file open see the change immediately.
func (d *Disk) FlipAt(path string, offset int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	data, err := readFile(d.current.mem.MemFS, path)
	if err != nil {
		return err
	}
	if offset >= int64(len(data)) {
		return fmt.Errorf("faultdisk: %s has no byte at offset %d", path, offset)
	}
	return overwrite(d.current.mem.MemFS, path, offset, data[offset]^1)
}

// overwrite changes bytes of a file in place.
func overwrite(on vfs.FS, path string, at int64, b ...byte) error {
	f, err := on.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(b, at)
	return errors.Join(err, f.Sync(), f.Close())
}

// Truncate truncates a file to length. A program that has the file open reads up to the new end, but its later writes
// to the file are lost.
func (d *Disk) Truncate(path string, length int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	data, err := readFile(d.current.mem.MemFS, path)
	if err != nil {
		return err
	}
	if length < 0 || length > int64(len(data)) {
		return fmt.Errorf("faultdisk: %s has %d bytes, not %d", path, len(data), length)
	}
	d.sectors.cut(path, length)
	return writeFile(d.current.mem.MemFS, path, data[:length])
}

func readFile(fs vfs.FS, path string) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() // nothing was written
	return io.ReadAll(f)
}

func writeFile(fs vfs.FS, path string, data []byte) error {
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if _, err := f.Write(data); err != nil {
		_ = f.Close() // the write error takes precedence
		return err
	}
	if err := f.Sync(); err != nil {
		_ = f.Close()
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	dir, err := fs.OpenDir(fs.PathDir(path))
	if err != nil {
		return err
	}
	defer dir.Close() // nothing was written
	return dir.Sync()
}

var _ errorfs.Injector = (*boot)(nil)

// MaybeError fails or blocks an operation.
func (l *boot) MaybeError(op errorfs.Op) error {
	d := l.disk
	fsync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo
	d.mu.Lock()
	full, sick, lack, hung := d.full, d.failSync, d.noFiles, d.hung
	var do func()
	if fsync && d.current == l && d.atSync != nil {
		d.syncs--
		if d.syncs == 0 {
			do, d.atSync = d.atSync, nil
		}
	}
	d.mu.Unlock()
	if do != nil {
		do()
	}
	if hung != nil && fsync {
		select {
		case <-hung:
		case <-l.ended:
		}
	}
	switch {
	case sick && fsync:
		return &os.PathError{Op: "sync", Path: op.Path, Err: syscall.EIO}
	case full && needsSpace(op.Kind):
		return &os.PathError{Op: "write", Path: op.Path, Err: syscall.ENOSPC}
	case lack && needsDescriptor(op.Kind):
		return &os.PathError{Op: "open", Path: op.Path, Err: syscall.EMFILE}
	}
	return nil
}

func needsDescriptor(k errorfs.OpKind) bool {
	switch k {
	case errorfs.OpCreate, errorfs.OpOpen, errorfs.OpOpenDir, errorfs.OpReuseForWrite, errorfs.OpList:
		return true
	}
	return false
}

func needsSpace(k errorfs.OpKind) bool {
	switch k {
	case errorfs.OpCreate, errorfs.OpLink, errorfs.OpReuseForWrite, errorfs.OpMkdirAll,
		errorfs.OpFileWrite, errorfs.OpFileWriteAt, errorfs.OpFilePreallocate, errorfs.OpFileFlush:
		return true
	}
	return false
}

// String names the injector.
func (l *boot) String() string { return "faultdisk" }
