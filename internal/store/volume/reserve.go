package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
)

const (
	// ReservePrefix begins the name of each file of the reserve.
	ReservePrefix = "RESERVE-"
	// reserveFiles is the number of files in a reserve as large as the headroom. They are released one
	// at a time, so that a program that keeps filling the volume cannot take all of it at once.
	reserveFiles = 32
)

// reserve is disk space that a store holds for when the volume is full: the empty files RESERVE-1 to
// RESERVE-n, with blocks allocated beyond their end. Nothing is written to them. They stay when the
// store closes, because the next Open needs space too.
type reserve struct {
	fs          vfs.FS
	dir         string
	fileBytes   int64
	files       int
	unsupported bool // the file system cannot preallocate
}

func (r *reserve) path(n int) string { return r.fs.PathJoin(r.dir, ReservePrefix+strconv.Itoa(n)) }

func (r *reserve) bytes() int64 { return int64(r.files) * r.fileBytes }

// adopt takes over the files of an earlier Open, given the names in the directory.
func (r *reserve) adopt(names []string) {
	for _, name := range names {
		if digits, ok := strings.CutPrefix(name, ReservePrefix); ok {
			if n, err := strconv.Atoi(digits); err == nil && n <= max(2*reserveFiles, len(names)) {
				r.files = max(r.files, n)
			}
		}
	}
	// A copy of the directory has the files without their blocks.
	for n := 1; n <= r.files && r.fileBytes > 0; n++ {
		if r.allocate(n) != nil { // resize reports the error
			for r.files >= n && r.release() {
			}
		}
	}
}

// resize grows the reserve to target as far as free allows, or shrinks it if it is much larger. It returns
// the space that is free afterwards.
func (r *reserve) resize(target, free int64) (int64, error) {
	for r.bytes()-r.fileBytes >= target+target/4 && r.release() {
		free += r.fileBytes
	}
	for !r.unsupported && r.bytes() < target && free >= 2*r.fileBytes {
		r.files++
		if err := r.allocate(r.files); err != nil {
			r.release()
			if IsNoSpace(err) {
				return 0, nil // a quota, which the free space does not show
			}
			r.unsupported = errors.Is(err, errors.ErrUnsupported)
			return free, err
		}
		free -= r.fileBytes
	}
	return free, nil
}

func (r *reserve) allocate(n int) error {
	f, err := r.fs.OpenReadWrite(r.path(n), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return errors.Join(f.Preallocate(0, r.fileBytes), f.Close())
}

// release removes one file, and reports whether it did.
func (r *reserve) release() bool {
	if r.files == 0 {
		return false
	}
	if err := r.fs.Remove(r.path(r.files)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	r.files--
	return true
}

// ReleaseReserve removes one file of the reserve of a directory whose store is not open, and reports whether it did.
func ReleaseReserve(fsys vfs.FS, dir string) bool {
	names, err := fsys.List(dir)
	r := reserve{fs: fsys, dir: dir}
	r.adopt(names)
	return err == nil && r.release()
}

// AdoptReserve takes over the reserve of an earlier Open, given the names in the directory. It must
// precede the first write.
func (v *Volume) AdoptReserve(names []string) { v.reserve.adopt(names) }

// WithReserve calls write, and calls it again with more of the reserve released for as long as it fails
// for lack of space.
func (v *Volume) WithReserve(write func() error) error { return v.withReserve(false, write) }

// withReserve is WithReserve. An optional write leaves what recovery needs, and fails with
// diskfs.ErrNoSpaceForTable.
func (v *Volume) withReserve(optional bool, write func() error) error {
	for {
		err := write()
		if err == nil || !IsNoSpace(err) {
			return err
		}
		v.mu.Lock()
		optional = optional && v.headroom > 0
		released := (!optional || v.reserve.bytes()-v.reserve.fileBytes >= v.state.Load().keep) && v.reserve.release()
		v.mu.Unlock()
		v.allowance.Store(-1)
		v.Notify()
		switch {
		case released:
		case optional:
			return fmt.Errorf("%w: %w", diskfs.ErrNoSpaceForTable, err)
		default:
			return err
		}
	}
}
