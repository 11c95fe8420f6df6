package tuning

import (
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"

	"github.com/leatlog/leat/internal/base/openfiles"
)

const (
	// TableBytes is the target size of an sstable, including the values that it references.
	TableBytes = 64 << 20
	// largeTableLevel is the first level, counting only those in use, whose sstables are largeTableFactor
	// times as large. It exists from about 70 GiB, where each file's heap and time in Open begin to matter.
	largeTableLevel, largeTableFactor = 5, 4
	// bottomLevel is the last level of the LSM tree.
	bottomLevel = 6
	// manifestBytes is the size above which Pebble starts a new manifest, once the changes outweigh the
	// list of files. Open replays all changes, and each backup snapshot uploads them.
	manifestBytes = 64 << 10
)

// Configure sets the format, the compression, the sizes of files and levels, and the thresholds of compactions, for the
// database of a BlobMerger. It fills in Pebble's defaults, so the file system and logger must be set.
func Configure(o *pebble.Options, blobs *BlobMerger) {
	k := blobs.shrink
	o.FormatMajorVersion = pebble.FormatNewest
	o.MemTableStopWritesThreshold = 4
	o.MaxOpenFiles = int(k.StoreLimit(int64(openfiles.Tables())))
	o.MaxManifestFileSize = k.StoreLimit(manifestBytes)
	o.LBaseMaxBytes = k.StoreLimit(min(k.TableSize(TableBytes), 4*blobs.tableBytes))
	o.FlushSplitBytes = 2 * blobs.tableBytes
	// Free the space of range deletions from retention without waiting for a regular flush.
	o.FlushDelayDeleteRange = 5 * time.Second
	o.CompactionConcurrencyRange = func() (int, int) { return 1, 2 }
	o.L0CompactionThreshold = 2
	o.L0StopWritesThreshold = 1000
	for i := range o.TargetFileSizes {
		o.TargetFileSizes[i] = blobs.tableBytes
		if i >= largeTableLevel {
			o.TargetFileSizes[i] *= largeTableFactor
		}
	}
	// The sstables of L0 overlap, so a lookup of a missing key would read each of them. The other levels have no filter: a
	// lookup needs the whole filter of an sstable, and those of a large store would not stay in the cache.
	// Tables have their own filters instead; see package rowfilter.
	o.Levels[0].FilterPolicy, o.Levels[1].FilterPolicy = bloom.FilterPolicy(10), pebble.NoFilterPolicy
	o.ApplyCompressionSettings(compression)
	o.EnsureDefaults()
}
