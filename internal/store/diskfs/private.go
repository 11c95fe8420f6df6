package diskfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// sharedBits are the permissions of the group and of other users.
const sharedBits = 0o077

// MakePrivate removes the permissions of the group and of other users from a directory of the operating system. It reports
// false if the directory stays open to them: it belongs to another user, as a mounted volume may, or it is meant to be
// shared, like /tmp.
func MakePrivate(dir string) bool {
	info, err := os.Stat(dir)
	switch {
	case err != nil:
		return false
	case info.Mode()&sharedBits == 0, runtime.GOOS == "windows": // Windows has no modes
		return true
	case info.Mode()&fs.ModeSticky != 0:
		return false
	}
	return os.Chmod(dir, info.Mode()&^sharedBits) == nil
}

// MakeEntriesPrivate does for the chosen files and subdirectories what MakePrivate could not do for their directory.
func MakeEntriesPrivate(dir string, chosen func(name string) bool) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if chosen(e.Name()) {
			err = errors.Join(err, restrict(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

// restrict removes sharedBits from a file or a directory. It leaves those that this user cannot change, as on a file system
// whose modes are mount options.
func restrict(path string) error {
	info, err := os.Lstat(path)
	if err == nil && info.Mode().Type() != fs.ModeSymlink && info.Mode()&sharedBits != 0 {
		err = os.Chmod(path, info.Mode()&^sharedBits)
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// PrivateFS makes each new file private, for a directory that is not. It must be a layer above the operating system's files.
type PrivateFS struct{ vfs.FS }

// Create creates a file that only its owner can open.
func (p PrivateFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := p.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	if err := restrict(name); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Unwrap implements vfs.FS.
func (p PrivateFS) Unwrap() vfs.FS { return p.FS }
