package multiraft

import _ "unsafe" // for go:linkname

// After applying its last entry, a replica allocates a new slice of 512 entries, or 40 KiB. A synchronous producer pays that
// on every replica for every record. dragonboat reads the two sizes only from a file in the working directory, which
// belongs to the program, so they are set here.

//go:linkname entrySliceSize github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var entrySliceSize uint64

//go:linkname minEntrySliceSize github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var minEntrySliceSize uint64

func init() {
	// Other values are the program's own, or zero because its version of dragonboat lacks the variable.
	if entrySliceSize == 512 && minEntrySliceSize == 96 {
		entrySliceSize, minEntrySliceSize = 32, 4
	}
}
