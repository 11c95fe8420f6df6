package dirsocket

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
)

// pathBytesMax is the longest socket path that every system accepts.
const pathBytesMax = 103

// withShortPath calls use with a name for the absolute path that fits a socket address. The name is valid only during the
// call. Changing the working directory instead would affect the whole process.
func withShortPath(path string, use func(short string) error) error {
	if len(path) <= pathBytesMax {
		return use(path)
	}
	if _, err := os.Stat("/proc/self/fd"); err != nil || runtime.GOOS != "linux" {
		return throughLink(path, use)
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(use(fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path))), dir.Close())
}

// throughLink is withShortPath with a symbolic link in a private temporary directory.
func throughLink(path string, use func(short string) error) (err error) {
	tmp, err := os.MkdirTemp("", "leat")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.Remove(tmp)) }()
	link := filepath.Join(tmp, "d")
	short := filepath.Join(link, filepath.Base(path))
	if len(short) > pathBytesMax {
		return fmt.Errorf("the path is longer than %d bytes, also through the temporary directory %s", pathBytesMax, os.TempDir())
	}
	if err := os.Symlink(filepath.Dir(path), link); err != nil {
		return err
	}
	return errors.Join(use(short), os.Remove(link))
}
