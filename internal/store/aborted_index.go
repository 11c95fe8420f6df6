package store

import (
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

const (
	// abortedRunEntries is how many aborted transactions a run summarizes at first, and how many unrelated
	// ones a scan decodes before it uses the index.
	abortedRunEntries = 32
	// abortedRunsMax bounds the index of a partition to 384 KiB. A full index doubles the length of its runs.
	abortedRunsMax = 1 << 14
)

// generation counts the events that remove or replace aborted transactions above the log start.
type generation struct {
	removed uint64 // Partition.removed
	imports uint64 // shard.imports
}

func (p *Partition) generationLocked() generation {
	gen := generation{removed: p.removed}
	if p.sh != nil {
		gen.imports = p.sh.imports.Load()
	}
	return gen
}

// isCurrent reports whether no such event has begun since gen was taken, or was in progress then.
func (p *Partition) isCurrent(gen generation) bool {
	return p.removing.Load() == gen.removed && (p.sh == nil || gen.imports%2 == 0 && p.sh.imports.Load() == gen.imports)
}

// abortedIndex lets a scan skip aborted transactions that began above the offsets that were read.
//
// Aborted transactions are stored by marker offset, so a scan has to continue until every transaction that
// began below its end has ended. Behind a long transaction, each read would decode every abort up to that
// transaction's marker. The index summarizes those entries once. It is in memory only, is built by the scans
// that need it, and stays valid when entries are removed: it only says where nothing is to be found.
type abortedIndex struct {
	decoded atomic.Int64 // entries that scans and the index have decoded

	mu      sync.Mutex // taken with no other lock of the partition but compaction and maintenance
	imports uint64     // shard.imports: a Raft snapshot may bring back entries that were compacted here
	from    base.Offset
	runs    []abortedRun // cover the markers in [from, end()) without gaps
	entries int          // of a new run
}

// abortedRun summarizes consecutive aborted transactions.
type abortedRun struct {
	to     base.Offset // above the last marker
	first  base.Offset // the lowest first offset
	stable base.Offset // of the last entry
}

func (r abortedRun) join(next abortedRun) abortedRun {
	return abortedRun{to: next.to, first: min(r.first, next.first), stable: next.stable}
}

// skip returns the offset above e's marker at which a scan for transactions that began below hi continues.
// It moves the iterator.
func (x *abortedIndex) skip(p *Partition, it *pebble.Iterator, gen generation, e *layout.Aborted, hi base.Offset) (base.Offset, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	at := e.Marker + 1
	if !p.isCurrent(gen) {
		return at, nil // the index may lack entries that the iterator still sees
	}
	if n := x.above(p.LogStart()); n > 0 {
		x.from, x.runs = x.runs[n-1].to, slices.Delete(x.runs, 0, n)
	}
	if len(x.runs) == 0 || x.imports != gen.imports || at < x.from {
		// Starting at the long transaction serves every reader that is behind it.
		x.imports, x.from, x.runs, x.entries = gen.imports, min(e.Stable, at), nil, abortedRunEntries
	}
	for {
		for _, r := range x.runs[x.above(at):] {
			if r.first < hi {
				return at, nil
			}
			if r.stable >= hi {
				return math.MaxInt64, nil
			}
			at = r.to
		}
		if extended, err := x.extend(p, it); err != nil || !extended {
			return at, err
		}
	}
}

// above returns the position of the first run that ends above an offset.
func (x *abortedIndex) above(at base.Offset) int {
	return sort.Search(len(x.runs), func(i int) bool { return x.runs[i].to > at })
}

func (x *abortedIndex) end() base.Offset {
	if len(x.runs) == 0 {
		return x.from
	}
	return x.runs[len(x.runs)-1].to
}

// extend adds a run. It returns false if too few entries are left for one.
func (x *abortedIndex) extend(p *Partition, it *pebble.Iterator) (bool, error) {
	if len(x.runs) == abortedRunsMax {
		x.coarsen()
	}
	run := abortedRun{first: math.MaxInt64}
	var e layout.Aborted
	n := 0
	for ok := it.SeekGE(keys.Entry(keys.KindAborted, p.id, x.end())); ok; ok = it.Next() {
		if err := p.decodeAborted(it, &e); err != nil {
			return false, err
		}
		run = run.join(abortedRun{to: e.Marker + 1, first: e.First, stable: e.Stable})
		if n++; n == x.entries {
			x.runs = append(x.runs, run)
			return true, nil
		}
	}
	return false, it.Error()
}

// coarsen joins the runs in pairs. An odd last run is dropped, and built again when it is needed.
func (x *abortedIndex) coarsen() {
	half := len(x.runs) / 2
	for i := range half {
		x.runs[i] = x.runs[2*i].join(x.runs[2*i+1])
	}
	x.runs, x.entries = x.runs[:half], 2*x.entries
}
