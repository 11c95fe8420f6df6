package tuning

// Shrink divides the store's units, so that a test reaches the number of files and the depth of a
// store of terabytes with a fraction of the data. The zero value selects the real units.
type Shrink struct {
	// Tables divides the sizes in Pebble: memtables, sstables, blob files and levels.
	Tables int64
	// Values divides the size of value log files, and the sizes from which batches are written to
	// them.
	Values int64
	// Share models one of that many equal parts of a store's partitions. It divides the limits that
	// apply to a whole store. A memtable then holds what Share memtables hold of that part, so Share
	// must be at most half of passFlushes.
	Share int64
}

// TableSize scales a size in Pebble.
func (k Shrink) TableSize(n int64) int64 { return n / max(k.Tables, 1) }

// ValueSize scales a size in the value log.
func (k Shrink) ValueSize(n int64) int64 { return n / max(k.Values, 1) }

// StoreLimit scales a limit that applies to a whole store.
func (k Shrink) StoreLimit(n int64) int64 { return n / max(k.Share, 1) }
