package tuning

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base/goroutine"
)

const (
	// fragmentedReferences is the number of references above which blob files are merged. They take
	// about 14 MiB of heap.
	fragmentedReferences = 1 << 18
	// bottomReferences is the mean number of references per input sstable above which a compaction
	// into the bottom level merges. Each level above is smaller, and allows levelReferenceFactor times
	// as many.
	bottomReferences, levelReferenceFactor = 48, 8
	// mergedGarbageRatio replaces the usual ratio in a store that merges. A merge leaves unused values
	// in its input files, which the sstables of other partitions keep alive.
	mergedGarbageRatio = 0.15
)

// BlobMerger bounds the number of references from sstables to blob files, all of which Pebble keeps in
// memory and loads in Open.
//
// A flush writes the small batches of all partitions to one blob file. Compactions sort the keys by
// partition and leave the values in place, so in the end each partition has a reference to each
// memtable. A compaction can instead merge: it copies its values, in key order, to one new blob file per
// sstable. Pebble's own rule, a limit on the depth of references, makes it copy the large and already
// merged output level again and again. BlobMerger decides for each compaction, and only while the store
// is fragmented:
//
//   - A compaction out of L0 merges. It has many memtables (see passes) and little else to
//     copy.
//   - Any other compaction merges if that removes many references per sstable.
//
// Pebble has no option for this. It reports CompactionBegin and then asks for its value separation policy
// on the compaction's goroutine, which therefore identifies the compaction.
type BlobMerger struct {
	shrink     Shrink
	limit      int64 // references above which the store is fragmented
	tableBytes int64 // target size of an sstable with its values
	spareBytes func() int64

	references atomic.Int64 // too high until the next Open after an excise, which Pebble does not report
	// requested is the keys of a Scheduler.Merge in progress, with an inclusive end.
	requested atomic.Pointer[pebble.KeyRange]
	// cuts are the sorted keys of Cut.
	cuts atomic.Pointer[[][]byte]

	mu      sync.Mutex           // taken under Pebble's locks, so its holder must not call Pebble
	merging map[goroutine.ID]int // the reference depth of each compaction that merges
	// openGarbage is the share of unused values at Open. It is tolerated, so that an upgrade does not
	// start to rewrite the directory.
	openGarbage float64
}

// BlobOptions configure a BlobMerger.
type BlobOptions struct {
	Shrink Shrink
	// TableBytes is the target size of an sstable with its values.
	TableBytes int64
	// FragmentedReferences is the number of references above which the store is fragmented; 0 selects the default.
	FragmentedReferences int64
	// SpareBytes returns the disk space that a merge may use. It must not call Pebble.
	SpareBytes func() int64
}

// NewBlobMerger returns a BlobMerger that has counted no references; see Measure.
func NewBlobMerger(o BlobOptions) *BlobMerger {
	return &BlobMerger{
		shrink:     o.Shrink,
		limit:      cmp.Or(o.FragmentedReferences, o.Shrink.StoreLimit(fragmentedReferences)),
		tableBytes: o.TableBytes,
		spareBytes: o.SpareBytes,
		merging:    make(map[goroutine.ID]int),
	}
}

// Measure initializes the merger from the opened database.
func (m *BlobMerger) Measure(db DB) error {
	levels, err := db.SSTables()
	if err != nil {
		return err
	}
	var n int64
	for _, tables := range levels {
		for i := range tables {
			n += int64(len(tables[i].GetBlobReferenceFiles()))
		}
	}
	m.references.Store(n)
	if b := db.Metrics().BlobFiles; b.ValueSize > 0 {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.openGarbage = 1 - float64(b.ReferencedValueSize)/float64(b.ValueSize)
	}
	return nil
}

// References returns the number of references from sstables to blob files.
func (m *BlobMerger) References() int64 { return m.references.Load() }

// Fragmented reports whether there are too many references.
func (m *BlobMerger) Fragmented() bool { return m.references.Load() > m.limit }

// ReferenceDepth returns Pebble's MaxBlobReferenceDepth for the compaction on the calling goroutine.
func (m *BlobMerger) ReferenceDepth() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.merging) > 0 {
		if depth, ok := m.merging[goroutine.Current()]; ok {
			return depth
		}
	}
	return math.MaxInt32
}

// Cut makes SpanEnd end sstables before each of the sorted keys, until the next call.
func (m *BlobMerger) Cut(keys [][]byte) { m.cuts.Store(&keys) }

// SpanEnd returns the first key of Cut in (from, to), or else to.
func (m *BlobMerger) SpanEnd(from, to []byte) []byte {
	cuts := m.cuts.Load()
	if cuts == nil {
		return to
	}
	i, found := slices.BinarySearchFunc(*cuts, from, bytes.Compare)
	if found {
		i++
	}
	if i < len(*cuts) && bytes.Compare((*cuts)[i], to) < 0 {
		return (*cuts)[i]
	}
	return to
}

// GarbageRatio returns the share of unused values above which blob files are rewritten because of merges.
func (m *BlobMerger) GarbageRatio() float64 {
	if m.references.Load() <= m.limit/2 { // merges hold the count near the limit, on either side
		return 1
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return max(mergedGarbageRatio, m.openGarbage)
}

// CompactionBegan decides whether a compaction merges. It must be called on the compaction's goroutine.
func (m *BlobMerger) CompactionBegan(c pebble.CompactionInfo) {
	depth := 1
	if m.isRequested(c) {
		depth = 0 // adjacent sstables have a depth of 1, however many blob files they reference
	} else if !m.Fragmented() || !m.shouldMerge(c) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.merging[goroutine.Current()] = depth
}

// CompactionEnded counts the references that a compaction has added and removed.
func (m *BlobMerger) CompactionEnded(c pebble.CompactionInfo) {
	if c.Err == nil {
		_, removed := countReferences(c.Input...)
		_, added := countReferences(c.Output)
		m.references.Add(added - removed)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.merging) > 0 {
		delete(m.merging, goroutine.Current())
	}
}

// Flushed counts the references that a flush has added.
func (m *BlobMerger) Flushed(f pebble.FlushInfo) {
	_, added := countReferences(pebble.LevelInfo{Tables: f.Output})
	m.references.Add(added)
}

// isRequested reports whether a compaction has values of a Scheduler.Merge.
func (m *BlobMerger) isRequested(c pebble.CompactionInfo) bool {
	r := m.requested.Load()
	if r == nil {
		return false
	}
	for _, l := range c.Input {
		for i := range l.Tables {
			t := &l.Tables[i]
			if len(t.GetBlobReferenceFiles()) > 0 && bytes.Compare(t.Smallest.UserKey, r.End) <= 0 && bytes.Compare(t.Largest.UserKey, r.Start) >= 0 {
				return true
			}
		}
	}
	return false
}

func (m *BlobMerger) shouldMerge(c pebble.CompactionInfo) bool {
	tables, references := countReferences(c.Input...)
	if references == 0 || c.Output.Level == 0 || m.spareBytes() < m.valueBytesMax(c.Input) {
		return false
	}
	if c.Input[0].Level == 0 {
		_, memtables := countReferences(c.Input[0])
		return memtables >= max(2, m.shrink.StoreLimit(passFlushes)/16)
	}
	perTable := int64(bottomReferences)
	for range bottomLevel - c.Output.Level {
		perTable *= levelReferenceFactor
	}
	return references > tables*perTable
}

// valueBytesMax bounds the space that a merge needs; its inputs are deleted only afterwards.
func (m *BlobMerger) valueBytesMax(levels []pebble.LevelInfo) (bytes int64) {
	for _, l := range levels {
		perTable := 2 * m.tableBytes // an sstable may have twice its target size
		if l.Level > 0 {
			perTable *= largeTableFactor
		}
		for i := range l.Tables {
			if len(l.Tables[i].GetBlobReferenceFiles()) > 0 {
				bytes += perTable
			}
		}
	}
	return bytes
}

func countReferences(levels ...pebble.LevelInfo) (tables, references int64) {
	for _, l := range levels {
		for i := range l.Tables {
			tables++
			references += int64(len(l.Tables[i].GetBlobReferenceFiles()))
		}
	}
	return tables, references
}
