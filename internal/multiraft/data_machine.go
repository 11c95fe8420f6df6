package multiraft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// dataMachine applies a shard's commands to its partitions in the store. It is deterministic: the
// result of a command depends only on earlier commands.
//
// dragonboat panics on errors, so an error fails the node instead, as in logDB.
type dataMachine struct {
	store    *store.Store
	shard    base.ShardID
	opened   base.RaftIndex // applied index at startup
	fault    *fault
	outgoing *outgoing
	// fence is the lowest leader epoch whose appends are accepted, stored as fenceSetting. Only the
	// apply goroutine uses it.
	fence base.LeaderEpoch
	// partitions, if not nil, is called when partitions are added or removed.
	partitions func(base.ShardID)
	rowsAtOnce int // applyRowBytes, except in tests
	log        *logCompactor
}

// applyRowBytes is the size of pending rows at which the store batch is committed before more
// entries are applied.
const applyRowBytes = 64 << 20

// fenceSetting is the shard setting that stores the fence, as a u32.
const fenceSetting = "leader-epoch-fence"

func (m *dataMachine) loadFence() error {
	v, ok, err := m.store.ShardSetting(m.shard, fenceSetting)
	m.fence = 0
	if err != nil || !ok {
		return err
	}
	d := newDecoder(v)
	m.fence = base.LeaderEpoch(d.Uint32())
	return d.Finish()
}

var _ statemachine.IOnDiskStateMachine = (*dataMachine)(nil)

// Open returns the applied index.
func (m *dataMachine) Open(<-chan struct{}) (uint64, error) {
	applied, err := m.store.AppliedIndex(m.shard)
	if err != nil {
		m.fail("open", err)
		return uint64(m.opened), nil
	}
	if err := m.loadFence(); err != nil {
		m.fail("open", err)
		return uint64(m.opened), nil
	}
	return uint64(applied), nil
}

// fail fails the node and blocks until it is closed.
func (m *dataMachine) fail(what string, err error) {
	m.fault.fail(fmt.Errorf("shard %d: %s: %w", m.shard, what, err))
	m.fault.wait()
}

// Update applies entries in one store batch, or in several if their rows exceed rowsAtOnce.
func (m *dataMachine) Update(entries []statemachine.Entry) ([]statemachine.Entry, error) {
	if m.fault.err() != nil { // the entries may never have been written
		m.fault.wait()
		return entries, nil
	}
	if err := m.apply(entries); err != nil {
		m.fail("apply", err)
	}
	return entries, nil
}

func (m *dataMachine) apply(entries []statemachine.Entry) error {
	a, err := m.store.BeginApply(m.shard)
	if err != nil {
		return err
	}
	changed := false
	for i := range entries {
		e := &entries[i]
		var kind commandKind
		e.Result, kind, err = m.applyOne(a, e)
		if err != nil {
			err = fmt.Errorf("entry %d: %w", e.Index, err)
			return errors.Join(err, a.Discard())
		}
		changed = changed || kind == kindCreatePartition || kind == kindCreateTable || kind == kindDropPartition
		// One marker can write hundreds of megabytes of rows, and a Pebble batch is limited to 4 GiB. The entries so
		// far are therefore committed, and the rest get a new Apply.
		if i < len(entries)-1 && a.RowBytes() >= m.rowsAtOnce {
			if err := a.Commit(base.RaftIndex(e.Index)); err != nil {
				return err
			}
			a, err = m.store.BeginApply(m.shard)
			if err != nil {
				return err
			}
		}
	}
	last := base.RaftIndex(entries[len(entries)-1].Index)
	if err := a.Commit(last); err != nil {
		return err
	}
	m.log.applied(last)
	if changed {
		m.partitionsChanged()
	}
	return nil
}

func (m *dataMachine) partitionsChanged() {
	if m.partitions != nil {
		m.partitions(m.shard)
	}
}

// applyOne returns a command's result and kind. A rejection is part of the result; the error is
// fatal.
func (m *dataMachine) applyOne(a *store.Apply, e *statemachine.Entry) (statemachine.Result, commandKind, error) {
	c, err := decodeCommand(e.Cmd)
	// A newer version has proposed the command. If this replica rejected it while the others applied it, their states
	// would differ, so the node fails instead.
	if errors.Is(err, ErrUnknownCommand) {
		return statemachine.Result{}, c.kind, err
	}
	var at base.Offset
	var duplicate bool
	if err == nil {
		switch c.kind {
		case kindAppend, kindTransaction, kindUpdate:
			at, duplicate, err = m.append(a, &c, base.RaftIndex(e.Index))
		case kindCreatePartition:
			err = a.CreatePartition(c.partition)
		case kindCreateTable:
			err = a.CreateTable(c.partition)
		case kindDropPartition:
			err = a.DropPartition(c.partition, base.RaftIndex(e.Index))
		case kindTrim:
			at, err = a.Trim(c.partition, c.offset)
		case kindShare:
			err = errFenced
			if c.epoch >= m.fence {
				err = a.Step(c.partition, c.step)
			}
		case kindCommit:
			commit := store.CommitCommand{Encoded: c.encodedCommit, Position: base.RaftIndex(e.Index), Epoch: c.epoch, NowMillis: c.nowMillis}
			if c.epoch < m.fence {
				commit.Refuse = errFenced
			}
			duplicate, err = a.Update(commit)
		case kindFence:
			if c.epoch > m.fence {
				m.fence = c.epoch
				err = a.Set(fenceSetting, binary.BigEndian.AppendUint32(nil, uint32(c.epoch)))
			}
		}
	}
	// A rejection, such as a wrong sequence, is the same on every replica, and goes back to the proposer. An error that
	// has no encoding is a failure of this replica.
	r, ok := encodeResult(at, duplicate, err)
	if !ok {
		return r, c.kind, err
	}
	return r, c.kind, nil
}

func (m *dataMachine) append(a *store.Apply, c *command, index base.RaftIndex) (base.Offset, bool, error) {
	if c.kind == kindUpdate && len(c.batch) == 0 {
		return m.lockRows(a, c, index)
	}
	// The batch was proposed in an earlier leader epoch, and has reached the log after the fence. It is still passed to
	// the store, which has saved its payload and must schedule the removal. The same goes for the rejections below.
	if c.epoch < m.fence {
		return a.Append(store.AppendCommand{Partition: c.partition, Position: index, Refuse: errFenced})
	}
	h, err := recordbatch.ParseHeader(c.batch)
	if err == nil && h.Size() != len(c.batch) {
		err = fmt.Errorf("batch of %d bytes in a payload of %d", h.Size(), len(c.batch))
	}
	if err != nil { // fails identically on every replica
		err = fmt.Errorf("%w: %w", recordbatch.ErrInvalidRecord, err)
		return a.Append(store.AppendCommand{Partition: c.partition, Position: index, Refuse: err})
	}
	var update *storetype.UpdateConditions
	if c.kind == kindUpdate {
		update, err = storetype.DecodeUpdateConditions(c.conditions)
		if err != nil {
			return a.Append(store.AppendCommand{Partition: c.partition, Position: index, Refuse: err})
		}
	}
	// The store retains the batch. dragonboat does not document that this is safe, but it never
	// reuses a command's memory.
	return a.Append(store.AppendCommand{
		Partition:     c.partition,
		Position:      index,
		Batch:         c.batch,
		Header:        h,
		Epoch:         c.epoch,
		NowMillis:     c.nowMillis,
		Transactional: c.kind != kindAppend,
		Ended:         c.ended,
		NewEpoch:      c.newEpoch,
		Update:        update,
	})
}

// lockRows applies an append without a batch, which only validates and locks the rows that a
// transaction read.
func (m *dataMachine) lockRows(a *store.Apply, c *command, index base.RaftIndex) (base.Offset, bool, error) {
	if c.epoch < m.fence {
		return 0, false, errFenced
	}
	update, err := storetype.DecodeUpdateConditions(c.conditions)
	if err != nil {
		return 0, false, err
	}
	return a.Append(store.AppendCommand{
		Partition:     c.partition,
		Position:      index,
		NowMillis:     c.nowMillis,
		Ended:         c.ended,
		NewEpoch:      c.newEpoch,
		Update:        update,
		Producer:      c.producer,
		ProducerEpoch: c.producerEpoch,
	})
}

// Lookup is unused; reads go directly to the store.
func (m *dataMachine) Lookup(any) (any, error) { return nil, nil }

// Sync makes the applied state durable.
func (m *dataMachine) Sync() error {
	if m.fault.err() == nil {
		if err := m.store.SyncApplied(); err != nil {
			m.fail("sync", err)
		}
	}
	return nil
}

// PrepareSnapshot pins the current state of the partitions, and SaveSnapshot hands it on.
func (m *dataMachine) PrepareSnapshot() (any, error) {
	v, err := m.store.View(m.shard)
	if err != nil {
		m.fail("open view for Raft snapshot", err)
		return (*store.View)(nil), nil
	}
	return v, nil
}

// SaveSnapshot writes only a snapshot reference. The connection that dragonboat opens for the
// reference sends the partitions.
func (m *dataMachine) SaveSnapshot(prepared any, w io.Writer, _ <-chan struct{}) error {
	v, _ := prepared.(*store.View)
	if v == nil {
		return statemachine.ErrSnapshotStopped
	}
	t, err := m.outgoing.add(v)
	if err != nil {
		return statemachine.ErrSnapshotStopped
	}
	if _, err := w.Write(t.append(nil)); err != nil {
		if v := m.outgoing.claim(t); v != nil {
			_ = v.Close() // nothing was read from the view
		}
		return statemachine.ErrSnapshotStreaming // the receiver disconnected
	}
	return nil
}

// maxSnapshotRefFileBytes limits how much of a Raft snapshot file is read.
const maxSnapshotRefFileBytes = 64 << 10

// RecoverFromSnapshot replaces all partitions with the staged ones.
func (m *dataMachine) RecoverFromSnapshot(r io.Reader, _ <-chan struct{}) error {
	if m.fault.err() != nil {
		m.fault.wait()
		return statemachine.ErrSnapshotStopped
	}
	if err := m.install(r); err != nil {
		m.fail("install Raft snapshot", err)
		return statemachine.ErrSnapshotStopped
	}
	m.partitionsChanged()
	return nil
}

func (m *dataMachine) install(r io.Reader) error {
	b, err := io.ReadAll(io.LimitReader(r, maxSnapshotRefFileBytes))
	if err != nil {
		return err
	}
	t, err := decodeSnapshotRef(b)
	if err != nil {
		return err
	}
	if t.shard != m.shard {
		return fmt.Errorf("%w: snapshot belongs to shard %d", storetype.ErrCorrupt, t.shard)
	}
	if err := m.store.InstallShard(t.shard, t.applied); err != nil {
		return err
	}
	return m.loadFence()
}

// Close leaves the store open.
func (m *dataMachine) Close() error { return nil }
