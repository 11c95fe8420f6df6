package archive

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/leatlog/leat/internal/store/db"
)

// placeOf returns a text that changes when the files of an open store are copied, and not when the machine restarts or is
// renamed: the inode of the lock file, or else the path. A clone of the whole disk has the same place.
func placeOf(fsys db.FS, dir string) (string, error) {
	info, err := fsys.Stat(fsys.PathJoin(dir, lockName))
	if errors.Is(err, fs.ErrNotExist) { // a file system in memory may lock without a file
		return dir, nil
	} else if err != nil {
		return "", err
	}
	if inode, ok := stableInode(dir, info); ok {
		return fmt.Sprint("inode ", inode), nil
	}
	return dir, nil
}
