//go:build !windows

package dirsocket

import (
	"fmt"
	"os"
)

// restrict closes a directory to all users but its owner.
func restrict(dir string) error {
	if err := os.Chmod(dir, 0o700); err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if err == nil && info.Mode().Perm() != 0o700 {
		return fmt.Errorf("the file system of %s ignores permissions, so other users could connect", dir)
	}
	return err
}
