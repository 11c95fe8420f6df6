package volume

import "sync/atomic"

const (
	// tablesPerCompaction bounds the sstables that a compaction writes before it deletes its input: one sstable overlaps
	// about ten of the next level.
	tablesPerCompaction = 16
	// usualCompactionBytes is the size of that many sstables. A database with tens of GiB of sstables has larger ones, and
	// reserves 1/largeCompactionShare of their total, up to maxCompactionBytes.
	usualCompactionBytes, maxCompactionBytes, largeCompactionShare = 1 << 30, 4 << 30, 32
)

// compactionSpace is the part of the reserve that only compactions may use.
//
// A deleted row frees its space only once a compaction has copied the rows around it. If admitted writes could use that
// space, the tombstones of a full table would take it, and then free nothing.
type compactionSpace struct {
	max        int64        // for this volume
	tableBytes atomic.Int64 // the size of the sstables, which are all that a compaction has to copy
	kept       atomic.Int64 // what the reserve has obtained of the wanted space
	// used is the part of kept that compactions have written, and will return when their input is deleted.
	used atomic.Int64
}

// wanted returns the space to reserve, given the free space and the part of the reserve that nothing else needs.
func (c *compactionSpace) wanted(headroom, free, reserved int64) int64 {
	tables := c.tableBytes.Load()
	bytes := min(tables, c.max, max(usualCompactionBytes, tables/largeCompactionShare))
	if free+reserved-bytes >= lowHeadrooms*headroom {
		return 0
	}
	// A store that an earlier release has nearly filled must not become full by reserving this space.
	obtainable := reserved + max(0, free-2*headroom)
	return min(bytes, max(obtainable, c.kept.Load()))
}

// keep records what the reserve has of the wanted space, and returns the bytes that admissions must leave. Space that the
// reserve has never obtained does not count: that would only reject the writes that free space.
func (c *compactionSpace) keep(wanted, reserved int64) int64 {
	kept := max(0, min(wanted, max(c.kept.Load(), reserved)))
	c.kept.Store(kept)
	return kept - c.use(0)
}

// use adds bytes that a compaction has written, or subtracts those of a deleted file. It returns the new total.
func (c *compactionSpace) use(bytes int64) int64 {
	for {
		old := c.used.Load()
		if used := max(0, min(old+bytes, c.kept.Load())); used == old || c.used.CompareAndSwap(old, used) {
			return used
		}
	}
}

// TableBytes lowers the size of an sstable if the reserve could not cover a compaction of such sstables.
func (v *Volume) TableBytes(wanted int64) int64 {
	if v.headroom == 0 {
		return wanted
	}
	return min(wanted, v.compaction.max/tablesPerCompaction)
}

// SetTableBytes records the size of the sstables, which determines the space of a compaction.
func (v *Volume) SetTableBytes(bytes int64) { v.compaction.tableBytes.Store(bytes) }
