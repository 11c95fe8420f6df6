package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keymap"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/producers"
)

// rowLocks tracks the row locks of a replicated partition: the pending writes of all open
// transactions, and the read sets of updates. It is derived from the RowOpen and RowReads keys, so
// it is the same on every replica.
//
// Invariants: writers and readers count the holders that have a key in rows and reads,
// respectively; written and ranges are totals over all holders.
type rowLocks struct {
	holders map[int64]*rowHolder
	writers map[keymap.Hash]int
	readers map[keymap.Hash]int
	written int // pending rows
	ranges  int // holders that have locked the whole partition
}

// rowHolder holds the locks of one producer's open transaction.
type rowHolder struct {
	rowReadsRecord
	rows    map[keymap.Hash]int // stored size of each pending row
	bytes   int                 // total size of rows and reads
	pending pendingRows
}

// rowReadsRecord is the stored read set of an update. It needs only the keys, because the
// conditions were validated and the locks keep them valid until the transaction ends.
type rowReadsRecord struct {
	epoch  int16 // producer epoch, or -1 if nothing was read
	ranges bool
	reads  map[keymap.Hash]struct{}
}

const (
	rowReadsVersion = 1
	rowReadsRanges  = 1 << 0
)

var errRowReads = errors.New("malformed update read set")

// encode returns a deterministic encoding.
func (r *rowReadsRecord) encode() []byte {
	flags := byte(0)
	if r.ranges {
		flags |= rowReadsRanges
	}
	b := make([]byte, 0, 4+len(r.reads)*len(keymap.Hash{}))
	b = binary.BigEndian.AppendUint16(append(b, rowReadsVersion, flags), uint16(r.epoch))
	for _, k := range slices.SortedFunc(maps.Keys(r.reads), compareHashes) {
		b = append(b, k[:]...)
	}
	return b
}

func compareHashes(a, b keymap.Hash) int { return bytes.Compare(a[:], b[:]) }

func (r *rowReadsRecord) decode(b []byte) error {
	const head = 4
	if len(b) < head || b[0] != rowReadsVersion || b[1]&^rowReadsRanges != 0 || (len(b)-head)%len(keymap.Hash{}) != 0 {
		return errRowReads
	}
	*r = rowReadsRecord{epoch: int16(binary.BigEndian.Uint16(b[2:])), ranges: b[1]&rowReadsRanges != 0}
	r.reads = make(map[keymap.Hash]struct{}, (len(b)-head)/len(keymap.Hash{}))
	var last keymap.Hash
	for at := head; at < len(b); at += len(last) {
		k := keymap.Hash(b[at:])
		if at > head && compareHashes(k, last) <= 0 {
			return errRowReads
		}
		r.reads[k], last = struct{}{}, k
	}
	if r.epoch < 0 || !r.ranges && len(r.reads) == 0 {
		return errRowReads
	}
	return nil
}

func newRowLocks() *rowLocks {
	return &rowLocks{holders: make(map[int64]*rowHolder), writers: make(map[keymap.Hash]int), readers: make(map[keymap.Hash]int)}
}

// holder returns a producer's rowHolder, creating it if necessary.
func (l *rowLocks) holder(producer int64) *rowHolder {
	h := l.holders[producer]
	if h == nil {
		h = &rowHolder{rowReadsRecord: rowReadsRecord{epoch: -1, reads: make(map[keymap.Hash]struct{})}, rows: make(map[keymap.Hash]int)}
		l.holders[producer] = h
	}
	return h
}

// write records a pending row with its stored value.
func (l *rowLocks) write(h *rowHolder, rowKey, value []byte) {
	h.pending.add(rowKey, value)
	key, size := keymap.HashKey(rowKey), len(rowKey)+len(value)
	was, ok := h.rows[key]
	if !ok {
		l.writers[key]++
		l.written++
	}
	h.rows[key] = size
	h.bytes += size - was
}

// read records a row that an update read.
func (l *rowLocks) read(h *rowHolder, key keymap.Hash) {
	if _, ok := h.reads[key]; !ok {
		h.reads[key] = struct{}{}
		l.readers[key]++
		h.bytes += len(key)
	}
}

// readAll records that an update depends on all rows.
func (l *rowLocks) readAll(h *rowHolder) {
	if !h.ranges {
		h.ranges = true
		l.ranges++
	}
}

// release releases the locks of a producer's transaction.
func (l *rowLocks) release(producer int64) {
	h := l.holders[producer]
	if h == nil {
		return
	}
	for k := range h.rows {
		decrementCount(l.writers, k)
	}
	for k := range h.reads {
		decrementCount(l.readers, k)
	}
	l.written -= len(h.rows)
	if h.ranges {
		l.ranges--
	}
	delete(l.holders, producer)
}

func decrementCount(counts map[keymap.Hash]int, k keymap.Hash) {
	counts[k]--
	if counts[k] == 0 {
		delete(counts, k)
	}
}

// heldByOthers reports whether another producer's transaction has any lock.
func (l *rowLocks) heldByOthers(producer int64) bool {
	return len(l.holders) > 1 || len(l.holders) == 1 && l.holders[producer] == nil
}

// writtenByOthers reports whether another producer's transaction has a pending write to the row.
func (l *rowLocks) writtenByOthers(producer int64, key keymap.Hash) bool {
	n := l.writers[key]
	if h := l.holders[producer]; n > 0 && h != nil {
		if _, ok := h.rows[key]; ok {
			n--
		}
	}
	return n > 0
}

// readByOthers reports whether another producer's update has read the row.
func (l *rowLocks) readByOthers(producer int64, key keymap.Hash) bool {
	n := l.readers[key] + l.ranges
	if h := l.holders[producer]; n > 0 && h != nil {
		if _, ok := h.reads[key]; ok {
			n--
		}
		if h.ranges {
			n--
		}
	}
	return n > 0
}

// othersWrite reports whether another producer's transaction has any pending write.
func (l *rowLocks) othersWrite(producer int64) bool {
	n := l.written
	if h := l.holders[producer]; h != nil {
		n -= len(h.rows)
	}
	return n > 0
}

// RowLockedError rejects an update that overlaps with the uncommitted writes
// of an open transaction. It matches ErrRowChanged, but retries fail until the transaction ends.
type RowLockedError struct {
	partition *Partition
	txn       producers.OpenTransaction
}

// Error implements error.
func (e *RowLockedError) Error() string {
	return fmt.Sprintf("row is locked by the open transaction of producer %d", e.txn.ProducerID)
}

// Unwrap returns ErrRowChanged.
func (e *RowLockedError) Unwrap() error { return storetype.ErrRowChanged }

// Producer returns the producer ID of the transaction.
func (e *RowLockedError) Producer() int64 { return e.txn.ProducerID }

// Wait blocks until the transaction has ended, its partition is dropped, or ctx ends.
func (e *RowLockedError) Wait(ctx context.Context) {
	p, wake := e.partition, make(chan struct{}, 1)
	p.Watch(wake)
	defer p.Unwatch(wake)
	for !p.Leaving() {
		if first, _ := p.Transaction(e.txn.ProducerID); first != e.txn.First {
			return
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return
		}
	}
}

// checkPendingWrites returns a *RowLockedError if an open transaction has written a row that an update
// reads or writes. The newest offset of a key wins, so the update would otherwise replace a value that
// it never saw. Batches that depend on no read are ordered by their offsets, like any producer's.
// Only the commit leader calls it.
func (s *Store) checkPendingWrites(first *storetype.Append, group []*storetype.Append) error {
	if len(first.Reads)+len(first.Ranges)+len(first.Lasts) == 0 {
		return nil
	}
	for _, r := range first.Ranges {
		if err := PartitionOf(r.Partition).checkPendingRanges(&r.RangeCondition, recordbatch.NoProducerID); err != nil {
			return err
		}
	}
	for _, r := range first.Reads {
		if err := PartitionOf(r.Partition).checkUnlocked(r.Key); err != nil {
			return err
		}
	}
	for _, a := range group {
		if PartitionOf(a.Partition).rows.Load() == nil || len(PartitionOf(a.Partition).app.producers.OpenTransactions()) == 0 {
			continue
		}
		it, err := rowRecords(a)
		if err != nil {
			return err
		}
		for it.Next() {
			if err := PartitionOf(a.Partition).checkUnlocked(it.Record().Key); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkUnlocked returns a *RowLockedError if an open transaction has written the key.
func (p *Partition) checkUnlocked(key []byte) error {
	l := &p.store.rows
	for _, txn := range p.app.producers.OpenTransactions() {
		l.key = keys.AppendOpenRow(l.key[:0], p.id, txn.ProducerID, key)
		pending, err := p.store.rowNow(p.id, l.key, 0, noRow)
		if err != nil {
			return err
		}
		if pending.offset >= txn.First {
			return &RowLockedError{p, txn}
		}
	}
	return nil
}
