package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// copyDir is where the tables are that a Copier has not handed to the database yet, below
	// stagedRoot: the next Open removes them.
	copyDir = "copy" + unfinishedSuffix
	// copyPieceBytes is after how many bytes of batches what was copied becomes durable, and is not
	// copied again if the copy breaks off.
	copyPieceBytes = 512 << 20
)

// copiedKinds are the keys that a Copier writes, each kind in tables of its own.
var copiedKinds = [...]byte{kindState, kindProducers, kindData, kindValue, kindIndex, kindAborted}

// Copier writes partitions into a store as they are elsewhere: batches at the offsets that they have.
// Large ones go to the value log, the rest to tables that the database takes as they are; nothing goes
// through the write-ahead log. Nobody else uses the store meanwhile but for Copied. It is used by one
// goroutine at a time.
//
// The partitions come in the order of their ids, each once: Begin, then Add for each batch, then End.
type Copier struct {
	s      *Store
	dir    string
	tables [len(copiedKinds)]tableSequence
	taken  [len(copiedKinds)]int // tables that the database has

	p     *Partition // that is being written, nil between two
	heard int64      // when its last batch came, as far as that can be known, ms
	buf   []byte
	bytes int // of batches since the last Flush
}

// NewCopier returns a Copier, which must be closed.
func (s *Store) NewCopier() (*Copier, error) {
	if err := s.beginRead(); err != nil {
		return nil, err
	}
	defer s.endRead()
	if err := s.raiseFormat(formatTransactions); err != nil {
		return nil, err
	}
	s.values.inBulk()
	c := &Copier{s: s, dir: s.fs.PathJoin(s.opts.Dir, stagedRoot, copyDir)}
	if err := errors.Join(s.fs.RemoveAll(c.dir), makeDir(s.fs, c.dir)); err != nil {
		return nil, err
	}
	for i, kind := range copiedKinds {
		c.tables[i] = tableSequence{s: s, dir: c.dir, kind: kind}
	}
	return c, nil
}

// CopiedPartition is what a store has of a partition that a Copier wrote.
type CopiedPartition struct {
	// LogStart and End are where it begins and ends.
	LogStart, End base.Offset
	// Last is its last batch, nil if it has none.
	Last []byte

	p *Partition
}

// Copied tells what there is of a partition. It may be called concurrently, and beside a Copier's work on
// other partitions.
func (s *Store) Copied(id base.PartitionID) (_ *CopiedPartition, err error) {
	if err := s.beginRead(); err != nil {
		return nil, err
	}
	defer s.endRead()
	p := &Partition{id: id, store: s}
	defer p.caught(&err)
	if err := p.load(); err != nil {
		return nil, err
	}
	c := &CopiedPartition{LogStart: p.LogStart(), End: p.HighWatermark(), p: p}
	it, err := s.db.NewIter(p.bounds(kindIndex, 0, c.End))
	if err != nil {
		return nil, err
	}
	last := base.Offset(-1)
	if it.Last() {
		last = entryOffset(it.Key())
	}
	if err := it.Close(); err != nil || last < 0 {
		return c, err
	}
	var f Fetch
	if err := p.Read(&f, max(last, c.LogStart), 1); err != nil {
		return nil, err
	}
	if len(f.Batches) > 0 {
		c.Last = f.Batches[0]
	}
	return c, nil
}

// DropCopied removes a partition that a Copier wrote, so that it can be written anew.
func (s *Store) DropCopied(id base.PartitionID) error {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	s.garbage.lookAgain()
	return s.writeDirectly(true, func(b *pebble.Batch) error { return s.removeKeys(b, id, true) })
}

// TrimCopied moves the log start of a partition that a Copier wrote, see Partition.TrimTo.
func (s *Store) TrimCopied(id base.PartitionID, to base.Offset) error {
	p, err := s.Partition(id)
	if err != nil {
		return err
	}
	defer s.Forget(p) // what is in memory would be old once a Copier has been there
	return p.TrimTo(to)
}

// Begin makes a partition the one that batches are added to. What it has stays. Records below the log
// start, which is not below that it has, cannot be read.
func (c *Copier) Begin(have *CopiedPartition, logStart base.Offset) {
	c.p, c.heard = have.p, 0
	st := &c.p.app.partitionState
	st.logStart = max(st.logStart, logStart)
	for _, e := range c.p.app.producers.entries {
		c.heard = max(c.heard, e.lastTimestamp)
	}
}

// Add writes the next batch of the partition, and checks it: damage is ErrCorrupt, and so is a batch that
// begins before the end of the one before. The bytes are not kept.
func (c *Copier) Add(batch []byte) (err error) {
	if err := c.s.beginRead(); err != nil {
		return err
	}
	defer c.s.endRead()
	defer c.s.caught("copying a batch", &err)
	h, err := recordbatch.Verify(batch)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	app, at := &c.p.app, h.BaseOffset
	if at < app.next {
		return &CorruptBatchError{c.p.id, at, fmt.Errorf("the one before ends at %d", app.next)}
	}
	a := Append{Batch: batch, Header: h, Partition: c.p}
	kind, marker, err := a.transactional()
	if h.IsControl() && h.NumRecords == 0 { // compaction has emptied it, with all that it was for
		kind, err = txnCommit, nil
	}
	marker.CoordinatorEpoch = 0 // the coordinators of a Log without a cluster have no higher one
	idempotent := false
	if err == nil {
		idempotent, err = checkNumbers(&h, h.LeaderEpoch, kind)
	}
	if err != nil {
		return &CorruptBatchError{c.p.id, at, err}
	}
	if err := c.data(at, batch); err != nil {
		return err
	}
	app.next, app.epoch = at, h.LeaderEpoch
	e := app.extend(&h, len(batch), idempotent)
	e.ofTransaction(kind, &h, marker)
	c.buf = e.appendTo(c.buf[:0])
	if err := c.table(kindIndex).set(entryKey(kindIndex, c.p.id, at), c.buf); err != nil {
		return err
	}
	first := app.producers.txns.of(h.ProducerID).first
	// When the batch came is not known: not before those before it, and not after now.
	c.heard = max(c.heard, min(h.MaxTimestamp, c.s.opts.Clock.Now().UnixMilli()))
	app.producers.enter(at, &e, c.heard)
	if kind == txnAbort && first >= 0 {
		x := abortedEntry{marker: at, producer: h.ProducerID, first: first, stable: app.next}
		if open := app.producers.txns.unstable(); open >= 0 {
			x.stable = open
		}
		if err := c.table(kindAborted).set(entryKey(kindAborted, c.p.id, at), x.encode()); err != nil {
			return err
		}
	}
	if c.bytes += len(batch); c.bytes < copyPieceBytes {
		return nil
	}
	return c.Flush()
}

// data writes the bytes of a batch.
func (c *Copier) data(at base.Offset, batch []byte) error {
	if len(batch) < minApartBytes {
		return c.table(kindData).set(entryKey(kindData, c.p.id, at), batch)
	}
	ref, err := c.s.values.write(batch)
	if err != nil {
		return c.s.fail(err)
	}
	var v [valueRefLen]byte
	ref.put(v[:])
	return errors.Join(
		c.table(kindData).set(entryKey(kindData, c.p.id, at), v[:]),
		c.table(kindValue).set(valueKey(ref.file, c.p.id, at), nil),
	)
}

// CopiedEnd is what is known of a partition at its end.
type CopiedEnd struct {
	Open              bool             // a transaction is
	HighestProducerID int64            // of those that are remembered, 0 for none
	LeaderEpoch       base.LeaderEpoch // of the last batch
}

// End ends the partition, at an offset that is not below its last batch.
func (c *Copier) End(end base.Offset) (e CopiedEnd, err error) {
	app := &c.p.app
	app.next = max(app.next, end)
	err = c.state()
	c.p = nil
	e.Open, e.LeaderEpoch = len(app.producers.txns.open) > 0, app.epoch
	for id := range app.producers.entries {
		e.HighestProducerID = max(e.HighestProducerID, id)
	}
	return e, err
}

// state writes what is known of the partition beside its batches.
func (c *Copier) state() error {
	app := &c.p.app
	return errors.Join(
		c.table(kindState).set(partitionKey(kindState, c.p.id), app.partitionState.encode()),
		c.table(kindProducers).set(partitionKey(kindProducers, c.p.id), app.producers.encode(app.next)),
	)
}

func (c *Copier) table(kind byte) *tableSequence {
	for i := range copiedKinds {
		if copiedKinds[i] == kind {
			return &c.tables[i]
		}
	}
	return nil
}

// Flush makes durable what was written, also of a partition that has not ended.
func (c *Copier) Flush() error {
	if err := c.s.beginRead(); err != nil {
		return err
	}
	defer c.s.endRead()
	if c.p != nil {
		if err := c.state(); err != nil {
			return err
		}
	}
	if err := c.s.syncValues(); err != nil {
		return err
	}
	var paths []string
	for i := range c.tables {
		t := &c.tables[i]
		if err := t.finish(); err != nil {
			return err
		}
		for ; c.taken[i] < t.tables; c.taken[i]++ {
			paths = append(paths, c.s.fs.PathJoin(c.dir, tableName(t.kind, c.taken[i])))
		}
	}
	c.bytes = 0
	if len(paths) == 0 {
		return nil
	}
	return c.s.ingest(paths)
}

// Close lets go of what was not flushed.
func (c *Copier) Close() error {
	for i := range c.tables {
		c.tables[i].abort()
	}
	return c.s.fs.RemoveAll(c.dir)
}
