package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store/db"
)

// destination returns the absolute path that a Run replaces. It follows a symbolic link, since renaming
// the link would move the backup off the target's volume.
func destination(fsys db.FS, dir string) (string, error) {
	dir, err := db.ResolvePath(fsys, dir)
	if err != nil {
		return "", err
	}
	target, err := os.Readlink(dir)
	if err != nil {
		return dir, nil // not a link; checkOwnership reports an unusable path
	}
	if resolved, err := db.RealPath(fsys, dir); !errors.Is(err, fs.ErrNotExist) {
		return resolved, err
	}
	if !filepath.IsAbs(target) {
		parent, err := filepath.EvalSymlinks(filepath.Dir(dir))
		if err != nil {
			return "", err
		}
		target = filepath.Join(parent, target)
	}
	// An interrupted Run can leave the target missing, but not its lock file.
	target = filepath.Clean(target)
	if _, err := os.Stat(target + lockSuffix); err != nil {
		return "", &engine.DirectoryError{Dir: dir, Rule: fmt.Sprintf("the symbolic link's target %s is missing; create it, or mount its volume", target)}
	}
	return target, nil
}

// IsWithin reports whether path, which need not exist, is known to be the existing directory dir or below it.
func IsWithin(path, dir string) bool {
	outer, err := os.Stat(dir)
	if err != nil {
		return false
	}
	path, err = filepath.Abs(path)
	if err != nil {
		return false
	}
	for below := ""; path != below; below, path = path, filepath.Dir(path) {
		if resolved, err := filepath.EvalSymlinks(path); err == nil {
			path = resolved
		}
		if info, err := os.Stat(path); err == nil && os.SameFile(info, outer) {
			return true
		}
	}
	return false
}
