package store

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
)

// rowViewMax is for how long a RowView can be read. The database keeps what is overwritten and removed
// meanwhile.
const rowViewMax = 5 * time.Minute

// ErrRowViewOld is returned by a RowView that was not closed for rowViewMax.
var ErrRowViewOld = fmt.Errorf("the rows are read as they were more than %v ago, which are not kept: begin anew, and do less between two reads", rowViewMax)

// RowView is all rows of all partitions at one moment, never with half of a commit. It may be ahead of
// what is durable, see Durable. It must be closed soon. Its methods may be called concurrently; after
// Close of it or of the Store they return ErrClosed.
type RowView struct {
	s     *Store
	clock uint64
	until time.Time

	mu       sync.Mutex
	snapshot *pebble.Snapshot           // nil once it is closed
	old      bool                       // closed by its age
	ahead    map[*Partition]base.Offset // what of that was seen that was not durable, up to where
	has      map[*Partition]struct{}    // replicated ones whose rows are in the snapshot
}

// rowViews are those that are open.
type rowViews struct {
	mu   sync.Mutex
	open map[*RowView]struct{}
}

// RowView returns a RowView as of now.
func (s *Store) RowView() *RowView {
	v := &RowView{s: s}
	if s.beginRead() != nil {
		return v
	}
	defer s.endRead()
	v.until = s.opts.Clock.Now().Add(rowViewMax)
	// The clock first: the view has all that it tells of, and maybe more.
	v.clock = s.rows.clock.Load()
	v.snapshot = s.db.NewSnapshot()
	s.rowViews.mu.Lock()
	defer s.rowViews.mu.Unlock()
	if s.rowViews.open == nil {
		s.rowViews.open = make(map[*RowView]struct{})
	}
	s.rowViews.open[v] = struct{}{}
	return v
}

// Close ends the RowView. The second call does nothing.
func (v *RowView) Close() (err error) {
	if v.s.beginRead() != nil {
		return nil // the store closed it
	}
	defer v.s.endRead()
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.closeLocked()
}

func (v *RowView) closeLocked() (err error) {
	if v.snapshot == nil {
		return nil
	}
	defer v.s.caught("closing a view of rows", &err)
	v.s.rowViews.mu.Lock()
	delete(v.s.rowViews.open, v)
	v.s.rowViews.mu.Unlock()
	snapshot := v.snapshot
	v.snapshot = nil
	return snapshot.Close()
}

// closeOld closes the views that nobody closed in time, or all.
func (r *rowViews) closeOld(now time.Time, all bool) (err error) {
	r.mu.Lock()
	var old []*RowView
	for v := range r.open {
		if all || now.After(v.until) {
			old = append(old, v)
		}
	}
	r.mu.Unlock()
	for _, v := range old {
		v.mu.Lock()
		v.old = true
		err = errors.Join(err, v.closeLocked())
		v.mu.Unlock()
	}
	return err
}

// read calls fn with the partition's rows there.
func (v *RowView) read(p *Partition, fn func() error) (err error) {
	if err := v.s.beginRead(); err != nil {
		return err
	}
	defer v.s.endRead()
	defer p.caught(&err)
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.snapshot != nil && v.s.opts.Clock.Now().After(v.until) {
		v.old = true
		if err := v.closeLocked(); err != nil {
			return err
		}
	}
	switch {
	case v.old:
		return ErrRowViewOld
	case v.snapshot == nil:
		return ErrClosed
	case p.isDropped():
		return ErrPartitionDropped
	}
	if err := p.rowsSince(v.clock); err != nil {
		return err
	}
	if p.sh != nil {
		if err := v.look(p); err != nil {
			return err
		}
	}
	return fn()
}

// look tells whether the rows of a replicated partition are in the snapshot: it may be of before there were
// any, or of amid an import.
func (v *RowView) look(p *Partition) error {
	if _, ok := v.has[p]; ok {
		return nil
	}
	_, ok, err := v.s.getFrom(v.snapshot, partitionKey(kindRows, p.id))
	if err != nil {
		return err
	}
	if !ok {
		var rec shardRecord
		if b, _, err := v.s.getFrom(v.snapshot, shardKey(kindShard, p.sh.id)); err != nil {
			return err
		} else if rec.decode(b) == nil && rec.importing {
			return ErrShardImporting
		}
		return ErrNoRows
	}
	if v.has == nil {
		v.has = make(map[*Partition]struct{})
	}
	v.has[p] = struct{}{}
	return nil
}

// Row returns the row of a key. ok is false if there is none, or if the key's newest record has no
// value.
func (v *RowView) Row(p *Partition, key []byte) (r Row, ok bool, err error) {
	err = v.read(p, func() error {
		b, found, err := v.find(p, key)
		if err != nil || !found {
			return p.readRowsError(err)
		}
		var at storedRow
		if err := at.decode(b); err != nil {
			return p.readRowsError(rowError(err))
		}
		if ok = v.see(p, &at); ok {
			r, err = at.row(append(make([]byte, 0, len(key)), key...))
		}
		return rowError(err)
	})
	return r, ok && err == nil, err
}

// find returns what is stored of a row.
func (v *RowView) find(p *Partition, key []byte) (b []byte, ok bool, err error) {
	var room [rowKeyLen + 64]byte
	own := appendRowKey(room[:0], p.id, key)
	if p.sh != nil {
		return v.s.getFrom(v.snapshot, own)
	}
	if b, ok := v.s.rows.cache.get(nil, own, v.clock, p.cached()); ok {
		return b, len(b) > 0, nil
	}
	if b, ok, err = v.s.getFrom(v.snapshot, own); err == nil {
		v.s.rows.cache.add(own, b, v.clock)
	}
	return b, ok, err
}

// cached notes that somebody looks for a row, and returns what rowCache.get needs.
func (p *Partition) cached() (whole uint64) {
	r := p.rows.Load()
	if r == nil {
		return 0
	}
	if !r.asked.Load() {
		r.asked.Store(true)
	}
	return r.whole.Load()
}

// see tells whether a row that was read is there, and notes whether that may change in a crash.
func (v *RowView) see(p *Partition, r *storedRow) bool {
	if r.shown >= p.HighWatermark() {
		if v.ahead == nil {
			v.ahead = make(map[*Partition]base.Offset)
		}
		v.ahead[p] = max(v.ahead[p], r.shown)
	}
	return !r.deleted && r.offset >= p.LogStart()
}

// Durable returns once all that was read is durable and can be read in the partitions, too. The error
// is ErrFailed if it never will be.
func (v *RowView) Durable() error {
	v.mu.Lock()
	ahead := len(v.ahead) > 0
	v.mu.Unlock()
	if !ahead {
		return nil
	}
	v.s.committer.awaitApplied()
	v.mu.Lock()
	defer v.mu.Unlock()
	for p, at := range v.ahead {
		if p.sh != nil {
			p.sh.awaitApplied()
		}
		if p.HighWatermark() > at {
			delete(v.ahead, p)
		} else if err := v.s.usableDisk(); err != nil {
			return err
		}
	}
	return nil
}

// awaitApplied returns once all that was applied is durable and published, or the store has failed.
func (c *committer) awaitApplied() {
	c.mu.Lock()
	done := c.lastDone
	c.mu.Unlock()
	if done != nil {
		<-done
	}
}

// rowRoom is for the value of a short row behind its key.
const rowRoom = 200

// Row returns the row of a key as it is now, once that is durable, as a RowView would for less: it looks at
// nothing else. ok is false if there is none.
func (p *Partition) Row(key []byte) (r Row, ok bool, err error) {
	s := p.store
	if err := s.beginRead(); err != nil {
		return Row{}, false, err
	}
	defer s.endRead()
	defer p.caught(&err)
	if p.isDropped() {
		return Row{}, false, ErrPartitionDropped
	}
	if err := p.rowsSince(0); err != nil {
		return Row{}, false, err
	}
	own := appendRowKey(make([]byte, 0, rowKeyLen+len(key)+rowRoom), p.id, key)
	v, ok, err := p.newestRow(own)
	if err != nil || !ok {
		return Row{}, false, err
	}
	var at storedRow
	if err := at.decode(v); err != nil {
		return Row{}, false, p.readRowsError(rowError(err))
	}
	if at.shown >= p.HighWatermark() {
		if p.sh != nil {
			p.sh.awaitApplied()
		} else {
			s.committer.awaitApplied()
		}
		if err := s.usableDisk(); err != nil && at.shown >= p.HighWatermark() {
			return Row{}, false, err
		}
	}
	if at.deleted || at.offset < p.LogStart() {
		return Row{}, false, nil
	}
	r, err = at.row(own[rowKeyLen:len(own):len(own)])
	return r, err == nil, rowError(err)
}

// newestRow returns what is stored under the key of a row now. It may use what is behind the key.
func (p *Partition) newestRow(key []byte) (v []byte, ok bool, err error) {
	s := p.store
	clock := s.rows.clock.Load()
	if v, ok = s.rows.cache.get(key[len(key):], key, clock, p.cached()); ok {
		return v, len(v) > 0, nil
	}
	imports := p.imports()
	found, closer, err := s.db.Get(key)
	if imports%2 == 1 || p.imports() != imports { // what is there now may be of neither
		if err == nil {
			err = closer.Close()
		}
		return nil, false, errors.Join(ErrShardImporting, err)
	}
	if err == nil {
		v = append(v, found...)
		err = closer.Close()
	}
	if err != nil && !errors.Is(err, pebble.ErrNotFound) {
		return nil, false, p.readRowsError(s.readError("a row", err))
	}
	if p.sh == nil {
		s.rows.cache.add(key, v, clock)
	}
	return v, err == nil, nil
}

// Rows reads so many rows at a time, or so many bytes, or passes over so many that are deleted: so who
// is slow keeps nothing open but the RowView.
const (
	rowsPage        = 256
	rowsPageBytes   = 256 << 10
	rowsPageDeleted = 1 << 14
)

// Rows returns the rows of a partition with from <= key < to, in the order of keys. A nil to is no
// bound. It ends with the first error.
func (v *RowView) Rows(p *Partition, from, to []byte) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		next := appendRowKey(nil, p.id, from)
		end := append(partitionKey(kindRows, p.id), rowCommitted+1)
		if to != nil {
			end = appendRowKey(nil, p.id, to)
		}
		var page []Row
		for next != nil {
			err := v.read(p, func() (err error) {
				page, next, err = v.page(p, page[:0], next, end)
				return p.readRowsError(err)
			})
			for _, r := range page {
				if !yield(r, nil) {
					return
				}
			}
			if err != nil {
				yield(Row{}, err)
				return
			}
		}
	}
}

// page reads the next rows of [from, end), and returns where to go on, or nil.
func (v *RowView) page(p *Partition, page []Row, from, end []byte) (_ []Row, next []byte, err error) {
	it, err := v.snapshot.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: end})
	if err != nil {
		return page, nil, p.store.readError("rows", err)
	}
	defer func() { err = errors.Join(err, p.store.readError("rows", it.Close())) }()
	bytes, deleted := 0, 0
	for ok := it.First(); ok; ok = it.Next() {
		b, err := it.ValueAndErr()
		if err != nil {
			return page, nil, p.store.readError("rows", err)
		}
		if len(page) == rowsPage || len(page) > 0 && bytes+len(it.Key())+len(b) > rowsPageBytes || deleted == rowsPageDeleted {
			return page, append([]byte(nil), it.Key()...), nil
		}
		var at storedRow
		if err := at.decode(b); err != nil {
			return page, nil, rowError(err)
		}
		if !v.see(p, &at) {
			deleted++
			continue
		}
		// One piece of memory for each.
		own := append(append(make([]byte, 0, len(it.Key())-rowKeyLen+len(b)), it.Key()[rowKeyLen:]...), b...)
		key := own[: len(own)-len(b) : len(own)-len(b)]
		if err := at.decode(own[len(key):]); err != nil {
			return page, nil, rowError(err)
		}
		r, err := at.row(key)
		if err != nil {
			return page, nil, rowError(err)
		}
		page, bytes = append(page, r), bytes+len(own)
	}
	return page, nil, nil
}

// Newest returns where the partition ended, for a RangeRead: -1 if it had no record.
func (v *RowView) Newest(p *Partition) (at base.Offset, err error) {
	err = v.read(p, func() error {
		at, err = v.newest(p)
		return err
	})
	return at, err
}

func (v *RowView) newest(p *Partition) (at base.Offset, err error) {
	var st partitionState
	if b, ok, err := v.s.getFrom(v.snapshot, partitionKey(kindState, p.id)); err != nil {
		return 0, err
	} else if ok {
		if err := st.decode(b); err != nil {
			return 0, rowError(err)
		}
	}
	it, err := v.snapshot.NewIter(p.bounds(kindIndex, 0, math.MaxInt64))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	at = st.next - 1
	if it.Last() {
		var e indexEntry
		if err := p.decodeIndex(it, &e); err != nil {
			return 0, err
		}
		at = max(at, e.lastOffset(entryOffset(it.Key())))
	}
	return at, it.Error()
}

// AsOf is for Append.AsOf.
func (v *RowView) AsOf() uint64 { return v.clock }
