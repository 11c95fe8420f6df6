// Package power tests leat under simulated power loss. Each node is a process with its own file
// system, which discards unsynced data when the power fails.
//
// [Disk] is that file system, mounted through FUSE, so the node's whole stack runs unmodified:
// system calls, the directory lock, the store and Raft's own files. The state after a power loss
// follows the rules of internal/sim/faultdisk, its in-memory counterpart:
//
//   - A file keeps its content as of its last fsync or fdatasync. Each block written since is
//     randomly kept or lost, and gaps are filled with zeros.
//   - A directory keeps its entries as of its own last fsync. Each later change, including a rename
//     that affects two entries, is kept or lost atomically. An fsync of a file does not persist its
//     directory entry.
//
// The package requires Linux, /dev/fuse and permission to mount. It is a separate module, so that
// users of leat do not build the FUSE dependency.
package power
