package store

import (
	"errors"
	"math"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/rowfilter"
)

// A lookup that finds no row reads a block from each level of the database. That is the cost of every idempotency key, and
// of every new row of an aggregate. A partition with many such misses therefore gets a filter of its keys, in memory.
//
// One rule decides when: a partition gets a new filter once its misses have read as many blocks as its rows have. The scan
// that fills the filter then costs less than those misses did. As a table grows, more absent keys pass its filter.
// They are misses again, so the same rule replaces the filter with a larger one.

const (
	// missBytes is what a miss reads at least: one block.
	missBytes = 4 << 10
	// missesPerCheck is how often the misses are compared with the size of the rows.
	missesPerCheck = 1 << 10
	// noRoomPatience multiplies the misses that a partition needs for its next attempt, if its filter did not fit.
	noRoomPatience = 16
	// latestRows takes the place of a view's serial in a read of the current rows.
	latestRows = math.MaxUint64
)

// rowFilter has the key of every committed row of a partition, once it is complete.
type rowFilter struct {
	*rowfilter.Filter
	// after is the serial of the last view that was opened before the filter was complete. Such a view can show a row
	// that compaction removed before the scan. It is latestRows during the scan, so that no read uses the filter.
	after   atomic.Uint64
	used    atomic.Bool // since the last releaseIdle
	release func()      // returns the memory to the block cache
}

// rowFilters holds the filters of a store.
type rowFilters struct {
	building atomic.Bool // a store builds one filter at a time

	mu     sync.Mutex
	spare  int64 // the memory for further filters
	owners map[*partitionRows]struct{}
}

func (x *rowFilters) init(bytesMax int64) {
	x.spare = bytesMax
	x.owners = make(map[*partitionRows]struct{})
}

// readRow returns the encoded committed row under a Pebble key. from is the snapshot of the view with that serial, or has
// the latest rows. into must be empty, and may lend its capacity. The result is empty if there is no row.
func (p *Partition) readRow(into []byte, from kv.Reader, serial uint64, key []byte) ([]byte, error) {
	// In this order: an import replaces the stored rows, then p.rows, and then ends.
	importing := p.imports()%2 == 1
	r := p.rows.Load()
	if importing || r == nil {
		row, _, err := p.store.AppendValue(into, from, key)
		return row, err
	}
	if f := r.filter.Load(); f != nil && serial > f.after.Load() && !f.MayContain(key) {
		if !f.used.Load() {
			f.used.Store(true)
		}
		return into, nil
	}
	row, found, err := p.store.AppendValue(into, from, key)
	if err == nil && !found && r.misses.Add(1)%missesPerCheck == 0 {
		p.startRowFilter(r)
	}
	return row, err
}

// startRowFilter builds a filter in the background if one is due. Close waits for that.
func (p *Partition) startRowFilter(r *partitionRows) {
	s := p.store
	if !s.rowFilters.building.CompareAndSwap(false, true) {
		return
	}
	if s.BeginRead() != nil {
		return // the store serves no further read
	}
	go func() {
		defer s.EndRead()
		defer s.rowFilters.building.Store(false)
		err := p.buildRowFilter(r)
		if err == nil {
			return
		}
		s.rowFilters.remove(r)
		if !errors.Is(err, storetype.ErrClosed) && !errors.Is(err, storetype.ErrShardImporting) {
			s.opts.Logger.Warn("building the filter of a table's keys failed", "dir", s.opts.Dir, "partition_id", p.id, "err", err)
		}
	}()
}

// buildRowFilter replaces the filter of the rows, if they have had enough misses and the memory allows it.
func (p *Partition) buildRowFilter(r *partitionRows) (err error) {
	s := p.store
	defer s.RecoverPanic("reading the keys of rows", &err)
	all := storedRange(storetype.KeyRange{}, p.id)
	stored, err := s.KV().EstimateDiskUsage(all.From, all.To)
	if err != nil {
		return s.ReadError("the size of rows", err)
	}
	blocks := int64(stored / missBytes)
	if r.misses.Load() < blocks {
		return nil
	}
	r.misses.Store(0)

	// The old filter stays in use during the count, and for ever if the table has outgrown the memory.
	room := s.rowFilters.roomFor(r)
	var count int64
	err = s.VisitKeys(all.From, all.To, func(*kv.Iterator) bool {
		count++
		return count <= rowfilter.MaxKeys(room)
	})
	if err != nil {
		return err
	}
	empty := rowfilter.New(count, room)
	if empty == nil {
		r.misses.Store(-noRoomPatience * max(blocks, missesPerCheck))
		return nil
	}

	// From here on, setRow adds each key that is written. A commit that has called setRow earlier may not be applied yet,
	// so the scan would miss its rows too. changeRows returns only after all such commits.
	f := &rowFilter{Filter: empty, release: s.ReserveCache(int(empty.Bytes()))}
	f.after.Store(latestRows)
	s.rowFilters.set(r, f)
	if err := p.changeRows(func(*kv.Batch) error { return nil }); err != nil {
		return err
	}
	err = s.VisitKeys(all.From, all.To, func(it *kv.Iterator) bool {
		f.Add(it.Key())
		return true
	})
	if err != nil {
		return err
	}
	_, last := s.rowViews.serials()
	f.used.Store(true)
	f.after.Store(last)
	r.misses.Store(0)
	return nil
}

// addToFilter must be called before the commit that writes a key of keys.KindRows is applied.
func (r *partitionRows) addToFilter(key []byte) {
	if f := r.filter.Load(); f != nil && keys.IsRow(key) {
		f.Add(key)
	}
}

// roomFor returns the memory for a filter that replaces that of r.
func (x *rowFilters) roomFor(r *partitionRows) int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if old := r.filter.Load(); old != nil {
		return x.spare + old.Bytes()
	}
	return x.spare
}

// set replaces the filter of r.
func (x *rowFilters) set(r *partitionRows, f *rowFilter) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.removeLocked(r)
	r.filter.Store(f)
	x.owners[r] = struct{}{}
	x.spare -= f.Bytes()
}

// remove frees the filter of r, if it has one.
func (x *rowFilters) remove(r *partitionRows) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.removeLocked(r)
}

func (x *rowFilters) removeLocked(r *partitionRows) {
	if f := r.filter.Swap(nil); f != nil {
		delete(x.owners, r)
		x.spare += f.Bytes()
		f.release()
	}
}

// releaseIdle frees the complete filters that have saved no read since its last call, and returns their size.
// Those of deleted tables end that way too.
func (x *rowFilters) releaseIdle() (bytes int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for r := range x.owners {
		if f := r.filter.Load(); f.after.Load() != latestRows && !f.used.Swap(false) {
			bytes += f.Bytes()
			x.removeLocked(r)
		}
	}
	return bytes
}
