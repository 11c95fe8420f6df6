package store

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/producers"
)

// AppendCommand is the batch of a committed Raft entry.
type AppendCommand struct {
	Partition base.PartitionID
	// Position is the entry's Raft index.
	Position base.RaftIndex
	// Batch is the entry's payload as passed to SaveLog, and Header is its decoded header. Batch is
	// retained for readers and must never be modified.
	Batch  []byte
	Header recordbatch.Header
	// Epoch is the epoch of the proposing leader. The stored epoch is never lower than that of the
	// previous batch.
	Epoch base.LeaderEpoch
	// NowMillis is the leader's time in Unix milliseconds, used to expire producers.
	NowMillis int64
	// Transactional is set if the batch may be transactional or a marker; Ended and NewEpoch are
	// then as in Append. If it is unset, the batch is treated as non-transactional regardless of
	// its header, as commands proposed before transaction support require.
	Transactional bool
	Ended         base.Offset
	NewEpoch      bool
	// Update holds the read conditions of a transaction that read rows. If Batch is empty, Position
	// is still the entry's index, and Producer and ProducerEpoch identify the transaction.
	Update        *storetype.UpdateConditions
	Producer      int64
	ProducerEpoch int16
	// Refuse, if not nil, rejects the batch unconditionally. Append returns it.
	Refuse error
}

// keepProposedBytes is the smallest proposed batch whose memory is retained for readers. A smaller
// batch is copied, because it could pin a much larger message.
const keepProposedBytes = 4 << 10

// CreatePartition adds an empty partition to the shard, unless the shard already has it. It returns
// ErrPartitionExists if the id belongs to another shard or to an unreplicated partition. After any
// other error the Apply can only be discarded.
func (a *Apply) CreatePartition(id base.PartitionID) error {
	_, err := a.partition(id)
	if !errors.Is(err, ErrUnknownPartition) {
		return err
	}
	if a.touched[id] == nil { // otherwise this Apply dropped it, and the id is already the shard's
		if err := a.s.vacate(id); errors.Is(err, ErrPartitionExists) {
			return err
		} else if err != nil {
			return a.broken(err)
		}
	}
	p := &Partition{id: id, store: a.s, sh: a.sh, hidden: true}
	p.app.Shard, p.app.MaxTimestamp = a.sh.id, -1
	p.publishTotals(&p.app.PartitionState)
	a.s.mu.Lock()
	a.s.partitions[id] = p
	a.s.mu.Unlock()
	a.touch(p).created = true
	err = errors.Join(
		a.b.Set(keys.Partition(keys.KindState, id), p.app.Encode()),
		a.b.Set(keys.Member(a.sh.id, id), []byte{layout.MemberVersion}),
	)
	if err != nil {
		return a.broken(err)
	}
	return nil
}

// Append appends a batch to a partition and returns its base offset. For a retry of a stored batch
// it returns the original offset.
//
// A rejected batch has no visible effect, and its data is removed with its log entry. The
// rejections are a *SequenceError, a *TransactionError, ErrUnknownPartition,
// recordbatch.ErrInvalidRecord for invalid header fields, ErrNoRows for conditions on a partition
// without rows, ErrRowChanged for stale conditions, and in a table recordbatch.ErrTooLarge.
//
// After any other error, including ErrAppliedRegressed for an already applied position, the Apply
// can only be discarded.
func (a *Apply) Append(c AppendCommand) (at base.Offset, duplicate bool, err error) {
	if err := a.advance(c.Position); err != nil {
		return 0, false, err
	}
	if len(c.Batch) == 0 && c.Update != nil {
		return base.NoOffset, false, a.lockRows(&c)
	}
	at, duplicate, err = a.append(&c)
	// SaveLog stored the payload before anyone knew that the batch would be rejected, or is a duplicate. No index entry
	// will point to it, but a lagging follower may still need the entry. The payload is therefore deleted only when the
	// entry leaves the Raft log.
	if a.err == nil && (duplicate || err != nil) {
		if err := deferRemoval(a.b, a.sh.id, c.Position, c.Partition, keys.DeferredOne, int64(len(c.Batch))); err != nil {
			return 0, false, a.broken(err)
		}
	}
	return at, duplicate, err
}

// advance begins the entry at a position, which may have batches.
func (a *Apply) advance(position base.RaftIndex) error {
	if a.err == nil && position <= a.last {
		return a.broken(a.regressed(position))
	}
	a.last = position
	return a.err
}

func (a *Apply) append(c *AppendCommand) (at base.Offset, duplicate bool, err error) {
	if c.Refuse != nil {
		return 0, false, c.Refuse
	}
	t, err := a.partition(c.Partition)
	if err != nil {
		return 0, false, err
	}
	p, h := t.p, &c.Header
	app := &p.app
	is, err := c.inspect()
	if err != nil {
		return 0, false, err
	}
	kind, idempotent := is.kind, is.idempotent
	// All replicas must agree on whether the producer has expired, or one would store a batch that another takes for a
	// duplicate. So the time comes from the command, not from the local clock. It never goes back, even if a new
	// leader's clock is behind.
	now := max(app.AppendedAt, c.NowMillis)
	if idempotent || kind != layout.TxnNone {
		app.producers.ForgetExpired(h.ProducerID, now)
	}
	original, duplicate, err := app.producers.Admit(producers.Batch{
		Partition: p.id, Header: h, Kind: kind, Idempotent: idempotent,
		CoordinatorEpoch: is.marker.CoordinatorEpoch, Ended: c.Ended, NewEpoch: c.NewEpoch,
	})
	if err != nil {
		return 0, false, a.reject(p, h.ProducerID, now, err)
	}
	if duplicate {
		return original, true, nil
	}
	if kind != layout.TxnNone {
		if err := a.markTransactions(); err != nil {
			return 0, false, err
		}
	}
	rows, err := a.admitRows(p, c, kind)
	if err == nil && c.Update != nil && c.Update.Last != nil {
		err = p.checkLastRecord(*c.Update.Last, h.ProducerID)
	}
	if err != nil {
		if idempotent || kind != layout.TxnNone {
			err = a.reject(p, h.ProducerID, now, err)
		}
		return 0, false, err
	}
	at, err = a.store(t, c, is, rows)
	if err != nil {
		return 0, false, a.broken(err)
	}
	return at, false, nil
}

// store appends a batch that has been admitted, and returns its base offset. An error is a failure of the store.
func (a *Apply) store(t *touched, c *AppendCommand, is batchKind, rows *batchRows) (at base.Offset, err error) {
	p, app, h := t.p, &t.p.app, &c.Header
	if err := a.beginTracking(p, c); err != nil {
		return 0, err
	}
	at, now := app.Next, max(app.AppendedAt, c.NowMillis)
	app.Epoch = max(app.Epoch, c.Epoch)
	app.AppendedAt = now
	e := app.extend(h, len(c.Batch), is.idempotent)
	e.SetTransaction(is.kind, h, is.marker)
	e.Position, e.AppendedAt = c.Position, now
	if err := a.writeRows(t, c, is.kind, at, rows); err != nil {
		return 0, err
	}
	// The transaction may have acknowledged jobs of this partition. Its marker commits or aborts those holds too.
	if is.kind.IsMarker() {
		if err := a.resolveHolds(p, h, is.kind == layout.TxnCommit); err != nil {
			return 0, err
		}
	}
	unstable, err := p.indexTxnBatch(a.b, at, &e, now, producers.ReplicatedExpiration)
	if err != nil {
		return 0, err
	}
	// Clip the capacity, because the memory after the batch belongs to other data.
	tail := tailBatch{base: at, last: at + base.Offset(h.LastOffsetDelta), bytes: c.Batch[:len(c.Batch):len(c.Batch)], proposed: true, epoch: app.Epoch}
	if len(c.Batch) < keepProposedBytes {
		tail = tail.stamped()
	}
	a.batches = append(a.batches, applied{t: t, tail: tail, header: *h, position: c.Position, unstable: unstable})
	return at, nil
}

// batchKind classifies a batch. The zero value is a batch without a producer.
type batchKind struct {
	kind       layout.TxnKind
	marker     recordbatch.Marker
	idempotent bool
}

// inspect classifies the batch, or returns an error if it is invalid.
func (c *AppendCommand) inspect() (is batchKind, err error) {
	if len(c.Batch) != c.Header.Size() {
		return is, fmt.Errorf("%w: batch has %d bytes, but its header says %d", recordbatch.ErrInvalidRecord, len(c.Batch), c.Header.Size())
	}
	if c.Transactional {
		x := storetype.Append{Batch: c.Batch, Header: c.Header}
		is.kind, is.marker, err = transactionOf(&x)
		if err != nil { // always the batch's fault, never a store failure
			return is, fmt.Errorf("%w: %w", recordbatch.ErrInvalidRecord, err)
		}
	}
	is.idempotent, err = checkNumbers(&c.Header, c.Epoch, is.kind)
	return is, err
}

// reject returns err for a producer's command, after storing the time if the producer is unknown.
func (a *Apply) reject(p *Partition, producer, now int64, err error) error {
	if _, known := p.app.producers.State(producer); a.err == nil && !known {
		err = cmp.Or(a.storeAppendTime(p, now), err)
	}
	return err
}

// storeAppendTime stores the time of a rejected command whose producer is unknown, possibly because
// it just expired. A replica that reloads the partition from disk then expires the producer too. A
// replica that expired the producer earlier stores the same time.
func (a *Apply) storeAppendTime(p *Partition, now int64) error {
	p.app.AppendedAt = now
	if err := a.b.Set(keys.Partition(keys.KindState, p.id), p.app.Encode()); err != nil {
		return a.broken(err)
	}
	return nil
}

// transactionsSetting marks a shard that has had a transaction. Versions without transaction
// support cannot read its Raft snapshots.
const transactionsSetting = layout.TransactionsSetting

// markTransactions records in the directory's format version and the shard's settings that
// transactions are in use.
func (a *Apply) markTransactions() error {
	if a.transacts {
		return nil
	}
	a.transacts = true
	if err := a.s.RaiseFormat(db.FormatTransactions); err != nil {
		return a.broken(err)
	}
	return a.Set(transactionsSetting, nil)
}

// Trim advances a partition's log start offset and returns the result; the offset never moves back.
// Batches entirely below it are removed, and their data is deleted once their entries have left the
// Raft log.
//
// Trim rejects the command with ErrUnknownPartition, or with an *OffsetOutOfRangeError if to is
// beyond the end of the partition. After any other error the Apply can only be discarded.
func (a *Apply) Trim(id base.PartitionID, to base.Offset) (logStart base.Offset, err error) {
	t, err := a.partition(id)
	if err != nil {
		return 0, err
	}
	app := &t.p.app
	if to <= app.LogStart {
		return app.LogStart, nil
	}
	if to > app.Next {
		return 0, &storetype.OffsetOutOfRangeError{Partition: id, Offset: to, LogStart: app.LogStart, HighWatermark: app.Next}
	}
	if err := a.trim(t, to); err != nil {
		return 0, a.broken(err)
	}
	return to, nil
}

func (a *Apply) trim(t *touched, to base.Offset) error {
	p, app := t.p, &t.p.app
	x := trimCount{to: to, cut: to, firstLogged: a.s.firstLogged(a.sh.id)}
	// The database does not have the writes of this Apply yet. If an earlier command of the Apply was a trim too, its
	// batches are still in the index, so the count starts at the log start offset.
	if !t.created { // otherwise the index on disk belongs to a dropped partition
		if err := x.addStored(p, &app.PartitionState, app.LogStart); err != nil {
			return err
		}
		markers, err := p.markersBelow(to)
		if err != nil {
			return err
		}
		if err := p.storeDeletedMarkers(a.b, markers); err != nil {
			return err
		}
	}
	// Likewise, the index lacks the batches that this Apply has appended, and the trim may remove those too.
	for i := range a.batches {
		if b := &a.batches[i]; b.t == t && b.tail.last >= app.LogStart {
			x.add(b.tail.base, &layout.IndexEntry{
				LastOffsetDelta: b.header.LastOffsetDelta, Records: b.header.NumRecords, Size: int32(len(b.tail.bytes)), Position: b.position,
			})
		}
	}
	if p.abortedTo.Load() > 0 {
		if err := a.b.DeleteRange(keys.Entry(keys.KindAborted, p.id, 0), keys.Entry(keys.KindAborted, p.id, x.cut)); err != nil {
			return err
		}
	}
	app.LogStart = to
	app.BytesRemoved += x.bytes
	app.RecordsRemoved += x.records
	app.CompactedTo = max(app.CompactedTo, to)
	t.trimmed = true
	t.bytesRemoved += x.bytes
	t.recordsRemoved += x.records
	t.garbage += x.bytes - x.logged
	t.garbageTo = max(t.garbageTo, to, base.Offset(x.position)+1)
	if to == app.Next { // otherwise reads skip the trimmed rows until compaction removes them
		if err := a.removeRows(t, false); err != nil {
			return err
		}
	}
	return errors.Join(
		a.b.DeleteRange(keys.Entry(keys.KindIndex, p.id, 0), keys.Entry(keys.KindIndex, p.id, x.cut)),
		a.removeData(p.id, x.position, x.firstLogged, int64(x.logged)),
		// A restart rebuilds the producer state from the last snapshot and the index entries after it. Without a new
		// snapshot, this replica would forget producers that the others remember.
		p.snapshotProducers(a.b),
		p.storeTombstonesTo(a.b, &app.PartitionState),
		setStateAndCopy(a.b, p.id, &app.PartitionState),
	)
}

// DropPartition deletes a partition and its data, for the entry at position. A partition created
// later with the same id is new and empty. DropPartition rejects the command with
// ErrUnknownPartition; after any other error the Apply can only be discarded.
func (a *Apply) DropPartition(id base.PartitionID, position base.RaftIndex) error {
	t, err := a.partition(id)
	if err != nil {
		return err
	}
	t.dropped = true
	t.p.app.dropped = true
	// SaveLog stores payloads before their entries are applied, so later entries may already have data under this id.
	// Only the data up to position is removed.
	size, first := t.p.app.StoredBytes(), a.s.firstLogged(a.sh.id)
	if position < first {
		t.garbage = uint64(max(0, size))
	}
	err = errors.Join(a.removeData(id, position, first, size), a.s.removeKeys(a.b, id, false), a.removeRows(t, true), a.removeShares(id))
	if err = errors.Join(err, a.b.Delete(keys.Member(a.sh.id, id))); err != nil {
		return a.broken(err)
	}
	return nil
}

// removeData deletes a partition's data up to position upTo. The Raft log starts at first; deletion
// of the data that it still refers to, late bytes in total, is deferred.
func (a *Apply) removeData(id base.PartitionID, upTo, first base.RaftIndex, late int64) error {
	if upTo == 0 { // no data, or only the first batch of an adopted partition
		return a.b.Delete(keys.Position(id, 0))
	}
	err := a.b.DeleteRange(keys.Position(id, 0), keys.Position(id, min(upTo+1, first)))
	if upTo >= first {
		err = errors.Join(err, deferRemoval(a.b, a.sh.id, upTo, id, keys.DeferredAll, late))
	}
	return err
}

// Set writes a shard setting. Settings are included in the shard's Raft snapshots.
func (a *Apply) Set(name string, value []byte) error {
	if a.err == nil {
		a.err = a.b.Set(keys.ShardSetting(a.sh.id, name), value)
	}
	return a.err
}

// Delete removes a shard setting.
func (a *Apply) Delete(name string) error {
	if a.err == nil {
		a.err = a.b.Delete(keys.ShardSetting(a.sh.id, name))
	}
	return a.err
}
