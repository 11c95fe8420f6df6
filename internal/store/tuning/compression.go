package tuning

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/block"
)

const (
	// blobBlockBytes is the size of a blob file's blocks before compression. Its batches are mostly read in order, and
	// compress a third better than in the 4 KiB of an sstable's blocks. Those stay small, because each lookup
	// of a row decompresses one.
	blobBlockBytes = 32 << 10
	// minReductionPercent is what compression must save of a block. It exceeds the share of keys and batch headers, so that
	// values that do not compress cost nothing more to read.
	minReductionPercent = 25
)

// compression returns the settings of all levels.
//
// Blob files are written once, and get zstd wherever it clearly beats the fastest codec. Sstables hold the rows and the
// keys, which compactions write again and again, and always get the fastest codec.
func compression() pebble.DBCompressionSettings {
	// The copy keeps its name. The statistics of an sstable lack a profile that Pebble does not know, and the census
	// of every release would take them for not loaded.
	profile := *block.BalancedCompression
	profile.DataBlocks = block.FastestCompression.DataBlocks
	profile.MinReductionPercent = minReductionPercent
	return pebble.UniformDBCompressionSettings(&profile)
}

// enlargeBlobBlocks changes the options of a database that is being opened, before its first flush.
//
// Pebble has one block size for the sstables and the blob files of a level, and ends a block no earlier than at a threshold,
// which is a percentage of that size. The writer of sstables replaces a negative size and threshold with their defaults. The
// writer of blob files only multiplies them. pebble.Open would replace them too, so Configure cannot set them.
func enlargeBlobBlocks(o *pebble.Options) {
	for i := range o.Levels {
		o.Levels[i].BlockSize = -blobBlockBytes
		o.Levels[i].BlockSizeThreshold = -100
	}
}
