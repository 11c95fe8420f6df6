package archive

import (
	"io/fs"
	"syscall"

	"golang.org/x/sys/unix"
)

const zfsMagic = 0x2fc12fc1

// stableInode returns the inode of a file in dir, if the file system is known to keep it across mounts.
func stableInode(dir string, info fs.FileInfo) (uint64, bool) {
	var volume unix.Statfs_t
	file, ok := info.Sys().(*syscall.Stat_t)
	if !ok || unix.Statfs(dir, &volume) != nil {
		return 0, false
	}
	switch uint32(volume.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, unix.TMPFS_MAGIC, zfsMagic:
		return file.Ino, true
	}
	return 0, false
}
