package diskfs

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// sharedBits are the permissions of the group and of other users.
const sharedBits = 0o077

// MakePrivate removes the permissions of the group and of other users from a directory of the operating system. It reports
// false if the directory stays open to them: it belongs to another user, as a mounted volume may, it is meant to be
// shared, like /tmp, or it has an entry that is not the caller's own, which another program may need.
func MakePrivate(dir string, isOwn func(name string) bool, logger *slog.Logger) bool {
	info, err := os.Stat(dir)
	switch {
	case err != nil:
		return false
	case info.Mode()&sharedBits == 0, runtime.GOOS == "windows": // Windows has no modes
		return true
	case info.Mode()&fs.ModeSticky != 0:
		return false
	}
	entries, err := os.ReadDir(dir)
	isForeign := func(e fs.DirEntry) bool { return !isOwn(e.Name()) && e.Name() != "lost+found" }
	if err != nil || slices.ContainsFunc(entries, isForeign) {
		return false
	}
	if err := os.Chmod(dir, info.Mode()&^sharedBits); err != nil {
		return false
	}
	logger.Info("directory restricted to its owner", "dir", dir, "former_mode", info.Mode().String())
	return true
}

// MakeEntriesPrivate does for the chosen files and subdirectories what MakePrivate could not do for their directory.
func MakeEntriesPrivate(dir string, chosen func(name string) bool, logger *slog.Logger) error {
	entries, err := os.ReadDir(dir)
	restricted := 0
	for _, e := range entries {
		if !chosen(e.Name()) {
			continue
		}
		changed, failed := restrict(filepath.Join(dir, e.Name()))
		err = errors.Join(err, failed)
		if changed {
			restricted++
		}
	}
	if restricted > 0 {
		logger.Info("files restricted to their owner", "dir", dir, "files", restricted)
	}
	return err
}

// restrict removes sharedBits from a file or a directory. It leaves those that this user cannot change, as on a file system
// whose modes are mount options.
func restrict(path string) (changed bool, err error) {
	info, err := os.Lstat(path)
	if err == nil && info.Mode().Type() != fs.ModeSymlink && info.Mode()&sharedBits != 0 {
		err = os.Chmod(path, info.Mode()&^sharedBits)
		changed = err == nil
	}
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return changed, err
}

// PrivateFS makes each new file private, for a directory that is not. It must be a layer above the operating system's files.
type PrivateFS struct{ vfs.FS }

// Create creates a file that only its owner can open.
func (p PrivateFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := p.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	if _, err := restrict(name); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Unwrap implements vfs.FS.
func (p PrivateFS) Unwrap() vfs.FS { return p.FS }
