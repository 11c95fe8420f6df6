package store

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// batchRows is a batch for a partition with rows, validated by the caller of Append so that the commit
// leader is quick.
type batchRows struct {
	// records is at the first record. It is valid until the Decompressor that read it is used again.
	records recordbatch.Iterator
	bytes   int // of keys, headers and values
	count   int // of records
	err     error
}

// storedBytes is what the rows add to a commit at most.
func (r *batchRows) storedBytes() int { return r.bytes + r.count*(openRowKeyLen+rowHeadBytes) }

// readRows validates and measures the records of a batch, once. A nil d decompresses into a new buffer.
func (a *Append) readRows(d *recordbatch.Decompressor) *batchRows {
	if a.rows != nil {
		return a.rows
	}
	r := new(batchRows)
	a.rows = r
	if r.err = r.records.Reset(a.Batch, d); r.err != nil {
		return r
	}
	r.count = r.records.Left()
	var at recordbatch.Placement
	if a.Partition != nil {
		if set := a.Partition.placement.Load(); set != nil {
			at = *set
		}
	}
	it := r.records
	for it.Next() {
		x := it.Record()
		if x.Value != nil && !at.Holds(x.Key) {
			r.err = &recordbatch.InvalidRecordError{Record: int(x.Offset - it.Header().BaseOffset), Rule: at.Violation(x.Key)}
			return r
		}
		r.bytes += len(x.Key) + len(x.Value) + len(x.RawHeaders)
	}
	r.err = it.Err()
	return r
}

// prepareRows reads the batches that will be rows. A small request can hold many batches that each
// decompress to a lot, so the decompressed records are not kept: see rowRecords.
func (s *Store) prepareRows(appends []*Append) {
	for _, a := range appends {
		switch {
		case a.Partition.rows.Load() == nil || a.Header.IsControl():
		case a.Header.Codec() == recordbatch.None:
			a.readRows(nil)
		default:
			d := <-s.rows.decompressors
			a.readRows(d).records = recordbatch.Iterator{}
			s.rows.decompressors <- d
		}
	}
}

// rowRecords returns the records of a batch that rowsErr has accepted, valid until the next call. Only the
// commit leader calls it.
func (a *Append) rowRecords() (it recordbatch.Iterator, err error) {
	err = it.Reset(a.Batch, &a.Partition.store.rows.leaderDecompressor)
	return it, err
}

// rowsErr returns what is wrong with a batch whose records become rows.
func (a *Append) rowsErr() error {
	if a.Partition.rows.Load() == nil || a.Header.IsControl() {
		return nil
	}
	return a.readRows(&a.Partition.store.rows.leaderDecompressor).err
}

// rowBytes is what a batch adds to a commit beside itself. It is for the commit leader.
func (a *Append) rowBytes() int {
	if a.rows != nil {
		return a.rows.storedBytes()
	}
	if a.Header.IsControl() {
		return a.Partition.store.rows.open[a.Header.ProducerID]
	}
	return 0
}

// writeRows adds the rows of a batch to the commit, or what a marker makes of those that wait for it.
// It comes before the producer's transaction is changed.
func (p *Partition) writeRows(b *pebble.Batch, a *Append, kind txnKind) error {
	r := p.rows.Load()
	if r == nil || r.lost {
		return nil
	}
	l := &p.store.rows
	if kind.isMarker() {
		delete(l.open, a.Header.ProducerID)
		err := p.settleRows(r, b, a, kind == txnCommit)
		if errors.Is(err, ErrCorrupt) {
			return p.loseRows(r, b)
		}
		return err
	}
	l.bytes += a.rows.storedBytes()
	if kind != txnNone {
		if l.open == nil {
			l.open = make(map[int64]int)
		}
		l.open[a.Header.ProducerID] += a.rows.storedBytes()
	}
	row := storedRow{shown: a.BaseOffset}
	it, err := a.rowRecords()
	if err != nil {
		return err
	}
	for it.Next() {
		x := it.Record()
		if x.Key == nil {
			continue
		}
		row.offset = a.BaseOffset + x.Offset - it.Header().BaseOffset
		row.set(x)
		if a.Header.TimestampType() == recordbatch.LogAppendTime {
			row.timestamp = a.Header.MaxTimestamp // it may have changed since the batch was read
		}
		if kind == txnNone {
			l.key = appendRowKey(l.key[:0], p.id, x.Key)
			r.changed = a.BaseOffset + 1
		} else {
			l.key = appendOpenRowKey(l.key[:0], p.id, a.Header.ProducerID, x.Key)
			r.opened = l.present()
		}
		if err := p.putRow(b, l.key, &row); err != nil {
			return err
		}
	}
	return nil
}

// set takes what a record says, but for its offset.
func (r *storedRow) set(x *recordbatch.Record) {
	r.timestamp, r.deleted, r.value, r.numHeaders, r.headers = x.Timestamp, x.Value == nil, x.Value, x.NumHeaders, x.RawHeaders
	if r.deleted {
		r.numHeaders, r.headers = 0, nil
	}
}

// settleRows ends what a producer's transaction has in the partition: its rows become rows, unless
// there are newer ones, or go.
func (p *Partition) settleRows(r *partitionRows, b *pebble.Batch, a *Append, commit bool) (err error) {
	first := p.app.producers.txns.of(a.Header.ProducerID).first
	if first < 0 {
		return nil
	}
	from := appendOpenRowKey(nil, p.id, a.Header.ProducerID, nil)
	settle := func(key, value []byte) error {
		var row storedRow
		if err := row.decode(value); err != nil {
			return rowError(err)
		}
		if row.offset < first {
			return nil // of the transaction before, which ended in this commit
		}
		if err := p.removeRow(b, key); err != nil || !commit || row.offset < p.app.logStart {
			return err
		}
		key = appendRowKey(nil, p.id, key[len(from):])
		if now, err := p.store.rowNow(p.id, key, 0, noRow); err != nil || now.offset > row.offset {
			return err
		}
		row.shown, r.changed = a.BaseOffset, a.BaseOffset+1
		return p.putRow(b, key, &row)
	}
	own := b.Reader()
	it, err := p.store.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: appendOpenRowKey(nil, p.id, a.Header.ProducerID+1, nil)})
	if err != nil {
		return p.store.readError("rows of a transaction", err)
	}
	defer func() { err = errors.Join(err, p.store.readError("rows of a transaction", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return p.store.readError("rows of a transaction", err)
		}
		if err := settle(it.Key(), v); err != nil {
			return err
		}
	}
	if r.opened != p.store.rows.present() {
		return nil
	}
	// Some are in the commit that the marker is in.
	for {
		kind, key, value, ok, err := own.Next()
		if err != nil || !ok {
			return err
		}
		if kind == pebble.InternalKeyKindSet && bytes.HasPrefix(key, from) {
			if err := settle(key, value); err != nil {
				return err
			}
		}
	}
}

// loseRows notes that the rows cannot be right any more, and have to be built anew.
func (p *Partition) loseRows(r *partitionRows, b *pebble.Batch) error {
	r.rowsState = rowsState{lost: true}
	r.from.Store(rowsLost)
	return b.Set(partitionKey(kindRows, p.id), r.encode(), nil)
}

// readRowsError is for what who reads rows has met. Damage is noted, so that they are made anew when the log
// is opened the next time.
func (p *Partition) readRowsError(err error) error {
	if !errors.Is(err, ErrCorrupt) || p.sh != nil { // a replica is built anew as a whole
		return err
	}
	return errors.Join(err, p.commitLostRows())
}

func (p *Partition) commitLostRows() error {
	return p.store.commit(&task{wake: make(chan signal, 1), build: func(b *pebble.Batch) error {
		if r := p.rows.Load(); !p.app.dropped && r != nil && !r.lost {
			return p.loseRows(r, b)
		}
		return nil
	}})
}

// RowRead is a row that a commit was decided on. The offset is that of the row, -1 if there was none.
type RowRead struct {
	Partition *Partition
	Key       []byte
	Offset    base.Offset
}

// RangeRead says that a commit was decided on a partition's rows as a whole, or of a range. Newest is
// what RowView.Newest returned.
type RangeRead struct {
	Partition *Partition
	Newest    base.Offset
}

// admitRows reports whether what a group of batches was decided on is as it was, and their rows are not
// too many. If not, it refuses them. Only the commit leader calls it.
func (s *Store) admitRows(group []*Append) bool {
	err := s.roomForRows(group)
	if err == nil {
		err = s.checkReads(group[0])
	}
	if err == nil {
		err = s.checkPendingWrites(group)
	}
	if err == nil {
		return true
	}
	for _, a := range group {
		a.Err = ErrRefusedWith
	}
	group[0].Err = err
	return false
}

func (s *Store) roomForRows(group []*Append) error {
	bytes := s.rows.bytes
	for _, a := range group {
		if a.rows == nil {
			continue
		}
		if bytes += a.rows.storedBytes(); bytes > s.rows.bytesMax {
			return fmt.Errorf("%w: the batches that were sent at once would make more than %d bytes of rows in tables: send fewer", recordbatch.ErrTooLarge, s.rows.bytesMax)
		}
		if a.Header.IsTransactional() && s.rows.open[a.Header.ProducerID]+a.rows.storedBytes() > s.rows.bytesMax {
			return fmt.Errorf("%w: a transaction may make %d bytes of rows in tables: end it earlier", recordbatch.ErrTooLarge, s.rows.bytesMax)
		}
	}
	return nil
}

// checkReads returns ErrRowChanged, or why it cannot be known whether a row has changed.
func (s *Store) checkReads(a *Append) error {
	for i := range a.Reads {
		c := &a.Reads[i]
		if err := c.Partition.hasRows(); err != nil {
			return err
		}
		s.rows.key = appendRowKey(s.rows.key[:0], c.Partition.id, c.Key)
		now, err := s.rowNow(c.Partition.id, s.rows.key, a.AsOf, rowAt{offset: c.Offset})
		if err != nil {
			return err
		}
		if now.differs(c.Offset, c.Partition.app.logStart) {
			return ErrRowChanged
		}
	}
	for _, c := range a.Ranges {
		if err := c.Partition.hasRows(); err != nil {
			return err
		}
		if c.Partition.rows.Load().changed > c.Newest+1 {
			return ErrRowChanged
		}
	}
	return nil
}

// hasRows is for the commit leader.
func (p *Partition) hasRows() error {
	if p.sh != nil {
		return ErrReplicated
	}
	if p.app.dropped {
		return ErrPartitionDropped
	}
	return p.rowsSince(0)
}

// rowsSince returns what keeps a RowView of a clock from the partition's rows. 0 stands for now.
func (p *Partition) rowsSince(clock uint64) error {
	r := p.rows.Load()
	if r == nil {
		return ErrNoRows
	}
	switch from := r.from.Load(); {
	case from == rowsLost:
		return ErrRowsLost
	case from == 0, clock > 0 && clock < from:
		return ErrNoRows
	}
	return nil
}
