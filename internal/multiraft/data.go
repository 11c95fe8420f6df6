package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// DataShard is a Shard that replicates partitions. Reads go directly to the store.
type DataShard struct{ *Shard }

// ErrOtherReplica is returned by StartData if the store holds partitions of the shard that belong
// to another replica. Remove them first with RemoveReplicaData and the store's RemoveShard.
var ErrOtherReplica = errors.New("local shard data belongs to another replica")

// StartData starts a replica of a data shard. It returns store.ErrReplicaLost for a replica that has lost more than
// applied batches. Such a replica must be replaced, and the store lists its shard as damaged.
func (n *Node) StartData(c ShardConfig) (*DataShard, error) {
	lost := n.cfg.Store.CheckReplica(c.Shard, c.Replica)
	applied, err := n.cfg.Store.AppliedIndex(c.Shard) // also for a lost replica, because that lists its shard as damaged
	if err = cmp.Or(lost, err); err == nil {
		err = n.checkUnapplied(c, applied)
	}
	if err != nil {
		return nil, fmt.Errorf("replication: start shard %d: %w", c.Shard, err)
	}
	if applied > 0 {
		// The store has applied entries of this shard. If this replica has never saved a Raft state, an earlier replica
		// on this node has applied them, and this one would start with data that its own log does not account for.
		_, hasState, err := n.cfg.Store.LogState(c.Shard, c.Replica)
		if err != nil {
			return nil, fmt.Errorf("replication: start shard %d: %w", c.Shard, err)
		}
		if !hasState {
			return nil, fmt.Errorf("replication: start shard %d, replica %d: %w", c.Shard, c.Replica, ErrOtherReplica)
		}
	}
	_, snapshot, _, err := n.cfg.Store.LogSnapshot(c.Shard, c.Replica)
	if err != nil {
		return nil, fmt.Errorf("replication: start shard %d: %w", c.Shard, err)
	}
	machine := &dataMachine{store: n.cfg.Store, shard: c.Shard, opened: applied, fault: n.fault, outgoing: n.outgoing, partitions: n.cfg.OnPartitions, rowsAtOnce: applyRowBytes, log: n.newLogCompactor(c.Shard, applied)}
	s, err := n.start(c, partitionShard, func(members map[uint64]dragonboat.Target, rc config.Config) error {
		rc.SnapshotEntries, rc.CompactionOverhead = 0, math.MaxUint64 // see logCompactor
		return n.host.StartOnDiskReplica(members, c.Join, func(shard, replica uint64) statemachine.IOnDiskStateMachine {
			n.logs.beginReplay(shard, replica, applied) // not earlier, since the replica may already be running
			return machine
		}, rc)
	})
	if err != nil {
		return nil, err
	}
	n.followers.add(c.Shard, c.Replica, snapshot)
	s.markObsolete(below(snapshot, n.cfg.LogTailEntries))
	return &DataShard{s}, nil
}

// checkUnapplied returns store.ErrReplicaLost if a damaged replica cannot read an entry that it has yet to apply. The
// replica would otherwise fail its node at every start.
func (n *Node) checkUnapplied(c ShardConfig, applied base.RaftIndex) error {
	s := n.cfg.Store
	if !s.KnownCorrupt(c.Shard) {
		return nil
	}
	first, last, err := s.LogBounds(c.Shard, c.Replica)
	if err != nil {
		return err
	}
	err = s.LogEntries(c.Shard, c.Replica, max(first, applied+1), last+1, math.MaxUint64, func(store.LogEntry) (bool, error) { return true, nil })
	if errors.Is(err, storetype.ErrCorrupt) && s.Failure() == nil {
		return fmt.Errorf("%w: %w", store.ErrReplicaLost, err)
	}
	return err
}

// Applied returns the Raft index that the local partitions have applied.
func (s *DataShard) Applied() (base.RaftIndex, error) { return s.node.cfg.Store.AppliedIndex(s.id) }

// AppendCommand is a record batch to append to a partition of the shard.
type AppendCommand struct {
	Partition base.PartitionID
	// Epoch is the batch's leader epoch. The stored epoch is never lower than that of the previous
	// batch.
	Epoch base.LeaderEpoch
	// NowMillis is the leader's time in Unix milliseconds, used to expire producer ids.
	NowMillis int64
	// Batch is a complete, validated record batch, stored verbatim. Append does not retain the
	// slice.
	Batch []byte
	// Ended and NewEpoch are as in storetype.Append. They are ignored unless Batch is transactional or
	// a marker.
	Ended    base.Offset
	NewEpoch bool
	// Update holds the read conditions of a transaction that read rows of the partition. If Batch
	// is empty, the transaction only read the partition: Producer and ProducerEpoch then identify
	// the transaction, and the resulting offset is base.NoOffset.
	//
	// Update can instead carry a whole one-phase commit, whose result is its receipt in the store.
	// AppendResult.Duplicate then reports that this copy of the commit had no effect.
	Update        *storetype.UpdateConditions
	Producer      int64
	ProducerEpoch int16
}

// command returns the command to propose.
func (c *AppendCommand) command() command {
	out := command{kind: kindAppend, partition: c.Partition, epoch: c.Epoch, nowMillis: c.NowMillis, batch: c.Batch}
	if c.Update != nil && c.Update.Whole != nil {
		out.kind, out.commit = kindCommit, c.Update.Whole
		return out
	}
	if c.Update != nil {
		out.kind, out.ended, out.newEpoch = kindUpdate, c.Ended, c.NewEpoch
		out.producer, out.producerEpoch, out.conditions = c.Producer, c.ProducerEpoch, c.Update.AppendTo(nil)
		out.lastRecord = c.Update.Last != nil
		return out
	}
	// A batch that cannot be parsed is rejected when it is applied.
	if h, err := recordbatch.ParseHeader(c.Batch); err == nil && (h.IsTransactional() || h.IsControl()) {
		out.kind, out.ended, out.newEpoch = kindTransaction, c.Ended, c.NewEpoch
	}
	return out
}

// AppendResult is the position of an appended batch.
type AppendResult struct {
	// Offset is the offset of the first record.
	Offset base.Offset
	// Duplicate reports that the batch is a producer's retry of a batch that was already stored.
	Duplicate bool
}

// PendingAppend is an in-flight append. It is not safe for concurrent use.
type PendingAppend struct {
	pending *pending
	joined  bool // pending is an earlier proposal of the batch
}

// Append proposes a batch without waiting for it to commit. Only the leader can propose. Batches
// appended by one goroutine are applied in call order. An idempotent producer's retry joins the batch's
// earlier proposal, if no caller has seen its outcome.
//
// Append returns ErrBusy if too many proposals are pending, ErrTooLarge if the batch does not fit
// in a transport frame, and store.ErrNoTransactions if the batch is transactional and some node
// does not support transactions.
func (s *DataShard) Append(c AppendCommand) (*PendingAppend, error) {
	if len(c.Batch) == 0 && c.Update == nil {
		return nil, fmt.Errorf("shard %d: partition %d: empty batch", s.id, c.Partition)
	}
	cmd := c.command()
	if cmd.kind != kindAppend && !s.transacts() {
		return nil, store.ErrNoTransactions
	}
	_, term, _ := s.Leader()
	key := keyOf(&c, term)
	// A producer has timed out and sent its batch again, while the first proposal is still waiting for a slow disk or
	// link. A second proposal would lengthen the backlog that caused the timeout.
	if earlier := s.retries.find(key); earlier != nil {
		return &PendingAppend{pending: earlier, joined: true}, nil
	}
	buf := s.node.commands.Get()
	defer s.node.commands.Put(buf)
	*buf = cmd.appendTo((*buf)[:0])
	p, err := s.propose(*buf, key)
	if cap(*buf) > maxSpareCommandBytes {
		*buf = nil
	}
	if err != nil {
		return nil, err
	}
	return &PendingAppend{pending: p}, nil
}

// transacts reports whether all nodes support transactions and tables.
func (s *DataShard) transacts() bool { return s.node.cfg.Transacts != nil && s.node.cfg.Transacts() }

// maxSpareCommandBytes limits the capacity of a pooled command buffer. It leaves room for the header
// of a 1 MiB batch, and for the growth of append.
const maxSpareCommandBytes = 2 << 20

// Wait blocks until the batch is durable on a quorum and readable on this node, and returns its
// position. If ctx ends first, Wait returns an error that matches ErrTimeout and may be called
// again.
//
// The partition rejects a batch with store.ErrUnknownPartition, a *storetype.SequenceError, a
// *storetype.TransactionError or recordbatch.ErrInvalidRecord. Stale conditions return
// storetype.ErrRowChanged, a table may return recordbatch.ErrTooLarge, and a partition that is not a table returns
// storetype.ErrNoRows for read conditions. Replication errors are those of this package; after
// ErrTimeout or ErrShardStopped the outcome is unknown.
func (p *PendingAppend) Wait(ctx context.Context) (AppendResult, error) {
	if err := p.pending.wait(ctx); err != nil {
		return AppendResult{Offset: base.NoOffset}, err
	}
	p.pending.shard.retries.remove(p.pending)
	r, err := p.pending.appendResult()
	if p.joined && err != nil {
		// This retry has joined an earlier proposal, and that was rejected. The reason, such as a gap in the sequence,
		// may no longer hold, so the producer gets a retriable error. Its next retry is proposed again, and finds out.
		return r, fmt.Errorf("shard %d: %w: an earlier attempt was rejected: %v", p.pending.shard.id, ErrTimeout, err)
	}
	r.Duplicate = r.Duplicate || p.joined
	return r, err
}

// appendResult returns the outcome of a settled append.
func (p *pending) appendResult() (AppendResult, error) {
	if p.err != nil {
		return AppendResult{Offset: base.NoOffset}, p.err
	}
	at, duplicate, err := decodeResult(p.result)
	if errors.Is(err, errFenced) {
		err = &NotLeaderError{Shard: p.shard.id}
	}
	if err != nil {
		return AppendResult{Offset: base.NoOffset}, err
	}
	return AppendResult{Offset: at, Duplicate: duplicate}, nil
}

// CreatePartition creates an empty partition. It does nothing if the shard already has the
// partition, and returns store.ErrPartitionExists if the id is in use outside the shard.
func (s *DataShard) CreatePartition(ctx context.Context, id base.PartitionID) error {
	_, err := s.run(ctx, &command{kind: kindCreatePartition, partition: id})
	return err
}

// CreateTable is like CreatePartition for a partition of a table, which maintains rows from its
// first record. It returns store.ErrNoTransactions if some node does not support tables.
func (s *DataShard) CreateTable(ctx context.Context, id base.PartitionID) error {
	if !s.transacts() {
		return store.ErrNoTransactions
	}
	_, err := s.run(ctx, &command{kind: kindCreateTable, partition: id})
	return err
}

// DropPartition deletes a partition and its data. The id is never reused. Dropping a partition that
// does not exist is not an error.
func (s *DataShard) DropPartition(ctx context.Context, id base.PartitionID) error {
	_, err := s.run(ctx, &command{kind: kindDropPartition, partition: id})
	if errors.Is(err, store.ErrUnknownPartition) {
		return nil
	}
	return err
}

// Trim advances a partition's log start offset to the given offset and returns the resulting log
// start offset, which may be higher. An offset beyond the end of the partition returns a
// *storetype.OffsetOutOfRangeError.
func (s *DataShard) Trim(ctx context.Context, id base.PartitionID, to base.Offset) (logStart base.Offset, err error) {
	return s.run(ctx, &command{kind: kindTrim, partition: id, offset: to})
}

// WriteShare stores a step of a share group in a partition, and blocks until it is durable on a quorum
// and readable on this node. The step must have operations, and all nodes must support share groups.
// The rejections are queue.ErrStale, store.ErrUnknownPartition and, for a fenced epoch, ErrNotLeader.
func (s *DataShard) WriteShare(ctx context.Context, id base.PartitionID, epoch base.LeaderEpoch, group string, w queue.Write) error {
	for _, part := range store.EncodeStep(group, w) {
		_, err := s.run(ctx, &command{kind: kindShare, partition: id, epoch: epoch, step: part})
		if errors.Is(err, errFenced) {
			return &NotLeaderError{Shard: s.id}
		} else if err != nil {
			return err
		}
	}
	return nil
}

// Fence makes the shard reject later appends and steps with a lower leader epoch with ErrNotLeader, so
// that a former leader's in-flight proposals have no effect. Fence also acts as a Barrier.
func (s *DataShard) Fence(ctx context.Context, epoch base.LeaderEpoch) error {
	_, err := s.run(ctx, &command{kind: kindFence, epoch: epoch})
	return err
}

// Barrier proposes a no-op and waits until it is applied. At that point every earlier proposal has
// an outcome.
func (s *DataShard) Barrier(ctx context.Context) error {
	_, err := s.run(ctx, &command{kind: kindBarrier})
	return err
}

// ForgetFirst removes the first entry of the shard's Raft log, if still present, so that an empty
// replica is sent a Raft snapshot. With a complete log the replica would instead be sent every
// entry, unthrottled and through the write-ahead logs. Replicas that have data still catch up from
// the log. The entry is kept if the shard has applied nothing else.
func (s *DataShard) ForgetFirst(ctx context.Context) error {
	ctx, cancel := s.node.withTimeout(ctx)
	defer cancel()
	for {
		first, last, err := s.node.cfg.Store.LogBounds(s.id, s.replica)
		if err != nil || first > 1 || last < 2 {
			return err
		}
		// A snapshot is recorded only if an entry was applied since the last snapshot.
		if err := s.Barrier(ctx); err != nil {
			return err
		}
		err = s.request(ctx, func(timeout time.Duration) (*dragonboat.RequestState, error) {
			return s.node.host.RequestSnapshot(uint64(s.id), dragonboat.SnapshotOption{
				OverrideCompactionOverhead: true,
				CompactionIndex:            1,
			}, timeout)
		})
		if err != nil && !errors.Is(err, ErrRejected) {
			return err
		}
		// The entry is removed asynchronously.
		if err := s.node.pause(ctx); err != nil {
			return err
		}
	}
}

func (s *DataShard) run(ctx context.Context, c *command) (base.Offset, error) {
	p, err := s.propose(c.appendTo(nil), batchKey{})
	if err != nil {
		return 0, err
	}
	if err := p.wait(ctx); err != nil {
		return 0, err
	}
	at, _, err := decodeResult(p.result)
	return at, err
}
