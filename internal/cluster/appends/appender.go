package appends

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/health"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// Appender hands batches to their partition leaders, and proposes those of the partitions that this
// node leads.
type Appender struct {
	core   *core.Core
	health *health.Monitor
	disks  *health.Disks
	admit  AdmitFunc
}

// New returns an Appender.
func New(c *core.Core, health *health.Monitor, disks *health.Disks, admit AdmitFunc) *Appender {
	return &Appender{core: c, health: health, disks: disks, admit: admit}
}

// AdmitFunc is a leader's check of a batch from a node before it proposes the batch. in is nil until the
// replica exists, and reads is nil unless the batch is an update of a table.
type AdmitFunc func(from base.NodeID, in *store.Partition, reads *storetype.UpdateConditions, batch []byte) error

var _ engine.Appender = (*Appender)(nil)

// AppendTransactional makes one attempt to store the batch of a transactional id at a leader.
func (ap *Appender) AppendTransactional(ctx context.Context, at routing.Leadership, id string, a *engine.Append) error {
	s := sentAppend{a: a, to: core.PartitionOf(a.To), at: at, transaction: id}
	if err := ap.send(ctx, &s); err != nil {
		return err
	}
	ap.await(ctx, &s)
	return a.Err
}

// appendGroupWait is how long the batches of one Append wait for each other. It is well above the latency
// of a shard that has a quorum.
const appendGroupWait = 250 * time.Millisecond

// sentAppend is a batch that was handed to its partition leader. It is acknowledged once a quorum
// has fsynced it and the leader has applied it. acks=1 behaves like acks=all, so Enqueued is the
// only hook called.
type sentAppend struct {
	a       *engine.Append
	to      *core.Partition
	at      routing.Leadership
	pending *multiraft.PendingAppend
	remote  *peer.ProduceCall
	// transaction is the transactional id of the batch's producer, or empty.
	transaction string
}

// RetainsBatches implements engine.Appender: a batch is copied when it is proposed or sent.
func (ap *Appender) RetainsBatches() bool { return false }

// Append implements engine.Appender. Batches of one partition stay in order: the leader proposes
// them sequentially, and forwarded batches share one connection. Batches not acknowledged within
// appendGroupWait are left to engine.Append.Wait.
func (ap *Appender) Append(appends []*engine.Append, hooks storetype.AppendHooks) error {
	ctx, cancel := context.WithTimeout(ap.core.Host.Draining(), appendGroupWait)
	defer cancel()
	sent := make([]sentAppend, 0, len(appends))
	for _, a := range appends {
		to := core.PartitionOf(a.To)
		s := sentAppend{a: a, to: to, at: to.Leader()}
		if ap.core.Host.Draining().Err() != nil {
			a.Err = engine.ErrClosed
			continue
		}
		a.Err = ap.send(ctx, &s)
		if a.Err == nil {
			sent = append(sent, s)
		}
	}
	if hooks.Enqueued != nil {
		hooks.Enqueued()
	}
	for i := range sent {
		s := &sent[i]
		ap.await(ctx, s)
		if s.a.Err != nil && ctx.Err() != nil {
			s.a.Wait = func() { ap.await(ap.core.Host.Draining(), s) }
		}
	}
	return nil
}

// send hands a batch to the leader of its partition.
func (ap *Appender) send(ctx context.Context, s *sentAppend) (err error) {
	to := s.to
	if s.a.AcksAll {
		if err := ap.health.CheckInSync(to); err != nil {
			return err
		}
	}
	switch s.at.Node {
	case 0:
		return &engine.LeaderError{Topic: to.Topic.Name, Partition: to.Number, Rule: "has no leader"}
	case ap.core.Self:
		if stored := to.Here(); stored != nil {
			s.a.Partition = stored
		}
		if err = ap.admit(ap.core.Self, store.PartitionOf(s.a.Partition), s.a.Update, s.a.Batch); err == nil {
			s.pending, err = ap.ProposeBatch(ctx, s.at.Shard, to.ID(), s.at.Epoch(), &s.a.Append)
		}
	default:
		var conditions []byte
		if s.a.Update != nil {
			conditions = s.a.Update.AppendTo(nil)
		}
		s.remote, err = ap.core.Peers.StartProduce(ctx, s.at.Node, peer.ProduceRequest{Conditions: conditions, PartitionRef: to.Ref(), Batch: s.a.Batch, Timeout: ap.core.AppendTimeout(), Leader: !s.a.AcksAll, TransactionalID: s.transaction})
	}
	return ap.appendError(s, err)
}

// ProposeBatch is ProposeAppend for a producer's batch. a.Partition is the local replica, if it exists.
func (ap *Appender) ProposeBatch(ctx context.Context, shard base.ShardID, to base.PartitionID, epoch base.LeaderEpoch, a *storetype.Append) (*multiraft.PendingAppend, error) {
	return ap.propose(ctx, shard, epoch, []*storetype.Append{a}, a.Update.KeyBytes(), func() (*multiraft.PendingAppend, error) {
		return ap.core.ProposeAppend(shard, multiraft.AppendCommand{Partition: to, Epoch: epoch, Batch: a.Batch, Ended: a.Ended, NewEpoch: a.NewEpoch, Update: a.Update})
	})
}

// ProposeCommit is ProposeBatch for a one-phase commit. batches are those of its parts that have users' records.
// Only an abort is proposed after ctx has ended.
func (ap *Appender) ProposeCommit(ctx context.Context, at routing.Leadership, c *storetype.ShardCommit, batches []*storetype.Append) (*multiraft.PendingAppend, error) {
	keyBytes := 0
	for _, part := range c.Parts {
		keyBytes += part.Conditions.KeyBytes()
	}
	return ap.propose(ctx, at.Shard, at.Epoch(), batches, keyBytes, func() (*multiraft.PendingAppend, error) {
		if err := ctx.Err(); err != nil && !c.Abort {
			return nil, err
		}
		return ap.core.ProposeCommit(at, c)
	})
}

// propose checks that batches and the keys of their conditions fit on the disks, and calls send. With LogAppendTime, a
// partition's timestamps never decrease. The timestamp is part of the command, so applying it reads no clock.
func (ap *Appender) propose(ctx context.Context, shard base.ShardID, epoch base.LeaderEpoch, batches []*storetype.Append, keyBytes int, send func() (*multiraft.PendingAppend, error)) (*multiraft.PendingAppend, error) {
	if err := ap.disks.AdmitRecords(shard, batches, keyBytes); err != nil {
		return nil, err
	}
	var stamped []*storetype.Append
	for _, a := range batches {
		if a.Header.TimestampType() == recordbatch.LogAppendTime && store.PartitionOf(a.Partition) != nil {
			stamped = append(stamped, a)
		}
	}
	slices.SortFunc(stamped, func(a, b *storetype.Append) int { return cmp.Compare(a.Partition.ID(), b.Partition.ID()) }) // the lock order
	for _, a := range stamped {
		p := store.PartitionOf(a.Partition)
		p.Times.Lock()
		defer p.Times.Unlock()
		if err := ap.loadLastTime(ctx, shard, epoch, p); err != nil {
			return nil, err
		}
		a.KeepTime(p.Times.Last)
	}
	pending, err := send()
	if err != nil {
		return nil, err
	}
	for _, a := range stamped {
		store.PartitionOf(a.Partition).Times.Last = a.Header.MaxTimestamp
	}
	return pending, nil
}

// loadLastTime makes p.Times, which the caller has locked, valid in an epoch.
func (ap *Appender) loadLastTime(ctx context.Context, shard base.ShardID, epoch base.LeaderEpoch, p *store.Partition) (err error) {
	clock := &p.Times
	if clock.Epoch == epoch {
		return nil
	}
	// Another node may have led since: apply its writes first.
	sh := ap.core.Shards.Get(shard)
	if sh == nil {
		return &multiraft.NotLeaderError{Shard: shard}
	}
	if err := sh.Raft.ReadIndex(ctx); err != nil {
		return err
	}
	clock.Last = -1
	if end := p.HighWatermark(); end > p.LogStart() {
		clock.Last, err = p.BatchTime(end - 1)
		if err != nil {
			return err
		}
	}
	clock.Epoch = epoch
	return nil
}

// Await waits for a proposed batch and stores the result in a.
func Await(ctx context.Context, p *multiraft.PendingAppend, a *storetype.Append) error {
	r, err := p.Wait(ctx)
	a.BaseOffset, a.Duplicate = r.Offset, r.Duplicate
	if err == nil && a.Duplicate && store.PartitionOf(a.Partition) != nil {
		store.PartitionOf(a.Partition).Recall(a)
	}
	return err
}

// await waits for a sent batch and stores the result in s.a. It may be called again after ctx ends.
func (ap *Appender) await(ctx context.Context, s *sentAppend) {
	a := s.a
	limit := ap.core.AppendTimeout()
	if a.Timeout > 0 && (a.Timeout < limit || s.remote != nil) {
		// A remote leader starts the limit once it has the batch, and the pool ends a call that makes no progress.
		limit = a.Timeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	defer ap.core.Leaders.OnLeaderChange(s.at, cancel)()
	if s.remote != nil {
		r, err := s.remote.Wait(ctx)
		a.BaseOffset, a.Err = r.BaseOffset, ap.appendError(s, err)
		if err == nil && a.Header.TimestampType() == recordbatch.LogAppendTime {
			a.Header.MaxTimestamp = r.LogAppendTime
		}
		return
	}
	a.Err = ap.appendError(s, Await(ctx, s.pending, &a.Append))
}

// appendError translates an attempt's error for the producer, and updates the leader table if the
// leader was wrong.
func (ap *Appender) appendError(s *sentAppend, err error) error {
	if err == nil {
		return nil
	}
	to := s.to
	if errors.Is(err, store.ErrUnknownPartition) {
		// The leader has not created the partition yet, or has dropped it.
		if to.Topic.Deleted() {
			return storetype.ErrPartitionDropped
		}
		return &engine.LeaderError{Topic: to.Topic.Name, Partition: to.Number, Rule: "is being created", Err: err}
	}
	if response, ok := errors.AsType[*peer.Error](err); ok && response.DiskFull != nil {
		return (*storetype.DiskFullError)(response.DiskFull)
	}
	ap.core.NoteLeaderError(s.at, err)
	switch { // same errors as with a local leader
	case errors.Is(err, kerr.OutOfOrderSequenceNumber):
		return fmt.Errorf("%w: %w", storetype.ErrOutOfOrderSequence, err)
	case errors.Is(err, kerr.InvalidTimestamp):
		return engine.LeaderTimestampError(to.Topic.Name, s.at.Node, err)
	case errors.Is(err, kerr.InvalidProducerEpoch):
		return fmt.Errorf("%w: %w", storetype.ErrInvalidProducerEpoch, err)
	}
	if multiraft.Retriable(err) || engine.IsRetriable(err) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return &engine.LeaderError{Topic: to.Topic.Name, Partition: to.Number, Rule: fmt.Sprintf("got no acknowledgement from node %d", s.at.Node), Err: err}
	}
	return err
}
