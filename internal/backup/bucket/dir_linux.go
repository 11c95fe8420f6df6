package bucket

import (
	"os"

	"golang.org/x/sys/unix"
)

// renameNoReplace gives a file the name to, unless that name is taken. The name from may remain.
func renameNoReplace(from, to string) error {
	switch err := unix.Renameat2(unix.AT_FDCWD, from, unix.AT_FDCWD, to, unix.RENAME_NOREPLACE); err {
	case nil:
		return nil
	case unix.EINVAL, unix.ENOSYS, unix.EOPNOTSUPP, unix.EPERM, unix.EINTR: // NFS, FUSE, old kernels, seccomp
		return link(from, to)
	default:
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
}
