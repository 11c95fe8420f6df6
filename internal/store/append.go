package store

import (
	"fmt"
	"math"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// AppendHooks are called on the way of an Append; each may be nil and none may
// block.
type AppendHooks struct {
	// Enqueued is called exactly once, when the order of the batches against
	// later calls is settled, also if the call is refused.
	Enqueued func()
	// Applied is called when the batches have their offsets and are handed to the
	// write-ahead log, before they are durable or readable (acks=1). It is not
	// called if writing failed.
	Applied func()
	// Published is called when they are durable and readable, in the order of
	// all commits. It is not called if writing failed.
	Published func()
}

func (h *AppendHooks) enqueued() {
	if h.Enqueued != nil {
		h.Enqueued()
	}
}

// Append is one batch on its way into a partition.
type Append struct {
	Partition *Partition
	// Batch is sealed, and decoded in Header. It belongs to the store.
	Batch  []byte
	Header recordbatch.Header
	// Memory is what Batch lies in, if it can be used again; nil leaves it to the garbage
	// collector. The caller must hold it until Append has returned.
	Memory *Memory
	// Epoch is stamped as the batch's leader epoch.
	Epoch base.LeaderEpoch
	// AheadMax is for a batch with LogAppendTime: if the newest one has a later time, by this
	// many milliseconds at most, the batch gets that, so that times do not go back. What the
	// records have in the end, or have got when a retry was stored first, is in
	// Header.MaxTimestamp.
	AheadMax int64
	// Ended is for a batch of a transaction and for a marker, and means nothing for others: what
	// Partition.Transaction told before the transaction coordinator was asked, or decided. If a
	// transaction of the producer has ended since, the batch is refused: ErrTransactionEnded. So a
	// batch that comes late opens none that nobody would end, and a marker is written once.
	Ended base.Offset
	// NewEpoch says of the same batches that each transaction of the producer has an epoch of its own
	// (transaction.version 2). That of a marker is the next one, which the producer must not have had
	// here. The first batch of a producer that is not known has sequence 0: else one before it was
	// refused, and comes again.
	NewEpoch bool
	// Records marks a producer's batch, which is rejected while the disk is full: *DiskFullError.
	Records bool
	// With is how many of the batches behind this one, in the same call, are stored with it, or none
	// of them. Readers see all of them at once. They have no producer.
	With int
	// Reads and Ranges are rows that this batch and those that go With it were decided on. If one has
	// changed since, all are refused: ErrRowChanged. AsOf is RowView.AsOf of where they were read; 0
	// costs a look at the disk.
	Reads  []RowRead
	Ranges []RangeRead
	AsOf   uint64

	// Update is for a batch of a replicated partition, which the one who proposes it copies: see
	// UpdateConditions.
	Update *UpdateConditions

	// BaseOffset is what the first record got; for a retry of a batch that is
	// already stored, what it got then.
	BaseOffset base.Offset
	// Duplicate says that the batch was there already and was not stored again.
	Duplicate bool
	// Err says why this batch was refused: a *SequenceError, a *TransactionError,
	// ErrPartitionDropped, ErrReplicated or recordbatch.ErrInvalidRecord for numbers that
	// cannot be. The other batches of the call are not affected, but for those that go With it: they
	// have ErrRefusedWith.
	Err error

	unstable base.Offset // where the oldest open transaction begins now, or -1
	rows     *batchRows  // of a partition with rows
}

// Append stores batches, in order, and returns when they are durable. Batches
// that were refused carry their own Err; the returned error means that none of
// them may count as stored: ErrClosed or ErrFailed.
//
// Append may be called concurrently. Two calls for one partition are ordered
// as they enter; hooks.Enqueued tells when that is settled.
func (s *Store) Append(appends []*Append, hooks AppendHooks) error {
	if err := s.markTransactions(appends); err != nil {
		hooks.enqueued()
		return err
	}
	s.prepareRows(appends)
	t, ok := s.committer.spare.Get().(*task)
	if !ok {
		t = &task{wake: make(chan signal, 1)}
	}
	t.appends, t.hooks = appends, hooks
	err := s.commit(t)
	for _, a := range appends {
		a.rows = nil
		if a.Duplicate && a.Err == nil {
			a.Recall(a.Partition)
		}
	}
	wake := t.wake
	*t = task{wake: wake}
	s.committer.spare.Put(t)
	return err
}

// append adds one batch to the commit. Only the leader calls it.
func (p *Partition) append(b *pebble.Batch, a *Append, apart bool) error {
	app := &p.app
	h := &a.Header
	kind, marker, idempotent, err := a.inspect()
	if err != nil {
		a.Err = err
		return nil
	}
	span := h.LastOffsetDelta + 1
	if idempotent {
		retry, err := app.producers.check(p.id, h.ProducerID, h.ProducerEpoch, h.BaseSequence, span)
		if err != nil {
			a.Err = err
			return nil
		}
		if retry != nil {
			a.Duplicate, a.BaseOffset = true, retry.baseOffset
			return nil
		}
	}
	if kind != txnNone || (idempotent && app.producers.txns.isOpen(h.ProducerID)) {
		if a.Err = app.producers.admit(a, kind, marker); a.Err != nil {
			return nil
		}
	}
	a.BaseOffset = app.next
	if h.TimestampType() == recordbatch.LogAppendTime {
		if app.appendTime == 0 { // the first since the partition was opened
			app.appendTime = app.maxTimestamp
		}
		app.appendTime = a.KeepTime(app.appendTime)
	}
	a.Epoch = max(a.Epoch, app.epoch) // what was copied from a cluster has higher ones
	app.epoch = a.Epoch
	recordbatch.SetBaseOffset(a.Batch, a.BaseOffset)
	recordbatch.SetLeaderEpoch(a.Batch, a.Epoch)
	if err := p.store.setData(b, p.id, a.BaseOffset, a.Batch, apart); err != nil {
		return err
	}
	e := app.extend(h, len(a.Batch), idempotent)
	e.ofTransaction(kind, h, marker)
	if err := p.writeRows(b, a, kind); err != nil {
		return err
	}
	// Not the records' time: those of an import may be old.
	now := p.store.opts.Clock.Now().UnixMilli()
	a.unstable, err = p.enterWithTransaction(b, a.BaseOffset, &e, now, p.store.opts.ProducerIDExpiration)
	return err
}

// inspect tells what a batch is, or why none like it can be appended. Only the commit leader calls it.
func (a *Append) inspect() (kind txnKind, m recordbatch.Marker, idempotent bool, err error) {
	if a.Partition.app.dropped {
		return kind, m, false, ErrPartitionDropped
	}
	if a.Partition.sh != nil {
		return kind, m, false, ErrReplicated
	}
	if kind, m, err = a.transactional(); err == nil {
		idempotent, err = checkNumbers(&a.Header, a.Epoch, kind)
	}
	if err == nil {
		err = a.rowsErr()
	}
	return kind, m, idempotent, err
}

// extend gives a batch the next offsets, and returns what the index says of it.
func (a *appendState) extend(h *recordbatch.Header, size int, idempotent bool) indexEntry {
	at := a.next
	a.next += base.Offset(h.LastOffsetDelta) + 1
	a.reach(at, h.MaxTimestamp)
	a.bytesTotal += uint64(size)
	a.recordsTotal += uint64(h.NumRecords)
	e := indexEntry{
		lastOffsetDelta: h.LastOffsetDelta,
		records:         h.NumRecords,
		size:            int32(size),
		epoch:           a.epoch,
		maxTimestamp:    a.maxTimestamp,
		bytesTotal:      a.bytesTotal,
		recordsTotal:    a.recordsTotal,
		producerID:      recordbatch.NoProducerID,
		baseSequence:    recordbatch.NoSequence,
	}
	if idempotent {
		e.producerID, e.producerEpoch, e.baseSequence = h.ProducerID, h.ProducerEpoch, h.BaseSequence
	}
	return e
}

// enter writes the index entry of a new batch, whose producer is heard of now, in ms. From time
// to time it writes down what is known of all producers but those that have been silent for long.
func (p *Partition) enter(b *pebble.Batch, at base.Offset, e *indexEntry, now int64, long time.Duration) error {
	if err := p.setIndex(b, at, e); err != nil {
		return err
	}
	app := &p.app
	app.producers.enter(at, e, now)
	if app.sinceSnapshot++; app.sinceSnapshot < producerSnapshotEvery {
		return nil
	}
	app.producers.expire(now - long.Milliseconds())
	return p.snapshotProducers(b)
}

// checkNumbers refuses a batch with numbers that cannot be, and tells whether it
// is idempotent: a marker of a transaction has a producer and no sequence (KIP-98), and so
// have offsets of a group that are committed in a transaction.
func checkNumbers(h *recordbatch.Header, epoch base.LeaderEpoch, kind txnKind) (idempotent bool, err error) {
	idempotent = h.ProducerID >= 0 && !h.IsControl() && kind != txnPlain
	if h.LastOffsetDelta < 0 || h.LastOffsetDelta == math.MaxInt32 || epoch < -1 ||
		(idempotent && (h.ProducerEpoch < 0 || h.BaseSequence < 0)) {
		return false, fmt.Errorf("%w: last offset delta %d, leader epoch %d, producer %d with epoch %d and sequence %d",
			recordbatch.ErrInvalidRecord, h.LastOffsetDelta, epoch, h.ProducerID, h.ProducerEpoch, h.BaseSequence)
	}
	return idempotent, nil
}

func (p *Partition) setIndex(b *pebble.Batch, at base.Offset, e *indexEntry) error {
	var buf [128]byte
	v := e.appendTo(buf[:0])
	op := b.SetDeferred(entryKeyLen, len(v))
	putEntryKey(op.Key, kindIndex, p.id, at)
	copy(op.Value, v)
	return op.Finish()
}

// snapshotProducers writes the idempotence state down, so that no index entry
// that exists now is needed to make it again. Only the commit leader calls it.
func (p *Partition) snapshotProducers(b *pebble.Batch) error {
	p.app.sinceSnapshot = 0
	return b.Set(partitionKey(kindProducers, p.id), p.app.producers.encode(p.app.next), nil)
}

func (p *Partition) publish(a *Append) {
	last := a.BaseOffset + base.Offset(a.Header.LastOffsetDelta)
	a.Memory.Hold()
	p.setUnstable(a.unstable)
	p.publishBatch(tailBatch{base: a.BaseOffset, last: last, bytes: a.Batch, memory: a.Memory}, &a.Header)
}

// publishBatch lets readers see a batch.
func (p *Partition) publishBatch(b tailBatch, h *recordbatch.Header) {
	p.mu.Lock()
	p.tail.push(b)
	p.hw.Store(int64(b.last) + 1)
	p.latest.append(h.MaxTimestamp)
	p.wakeLocked()
	p.mu.Unlock()
	p.bytes.Add(int64(len(b.bytes)))
	p.records.Add(int64(h.NumRecords))
	p.store.counters.tailBytes.Store(p.store.tail.added(p, b))
	p.store.counters.appendedBatches.Add(1)
	p.store.counters.appendedRecords.Add(int64(h.NumRecords))
	p.store.counters.appendedBytes.Add(int64(len(b.bytes)))
}
