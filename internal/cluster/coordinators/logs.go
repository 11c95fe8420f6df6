package coordinators

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
)

// loadedLogs records the leadership under which a local coordinator loaded each partition of
// its topic.
type loadedLogs struct {
	core *core.Core

	sync.Mutex
	by map[coordinatorPartition]routing.Leadership
}

// coordinatorPartition names a partition that stores coordinator state.
type coordinatorPartition struct {
	topic  string
	number int32
}

// ledLog is a coordinator partition that this node leads. Its appends succeed only in the term in
// which it was loaded.
type ledLog struct {
	local.OffsetsLog
	core  *core.Core
	part  *core.Partition
	at    routing.Leadership
	since time.Time
	// elsewhere is the coordinator's ErrNotCoordinator.
	elsewhere error
}

// GroupLog returns the log of a __consumer_offsets partition, which this node must lead, for the
// local coordinator. The log includes all previously acknowledged writes.
func (g *Groups) GroupLog(ctx context.Context, number int32) (coordinator.Log, error) {
	l, err := g.Logs.leadLog(ctx, coordinatorPartition{engine.OffsetsTopic, number}, coordinator.ErrNotCoordinator)
	if err != nil {
		return nil, err
	}
	return &groupLog{*l}, nil
}

// leadLog returns the log of a coordinator partition, including all previously acknowledged writes.
// If this node is not the leader, the error wraps elsewhere.
func (ll *loadedLogs) leadLog(ctx context.Context, b coordinatorPartition, elsewhere error) (*ledLog, error) {
	t := ll.core.Topic(b.topic)
	if t == nil || t.Partition(b.number) == nil {
		return nil, engine.WithTopic(b.topic, engine.ErrUnknownTopic)
	}
	p := t.Partition(b.number)
	at := p.Leader()
	l := &ledLog{core: ll.core, part: p, at: at, elsewhere: elsewhere}
	reject := func(err error) error {
		return fmt.Errorf("%w: node %d leads partition %d of %s: %v", elsewhere, p.Leader().Node, b.number, b.topic, err)
	}
	if at.Node != ll.core.Self {
		return nil, reject(ll.core.NotLeader(at.Shard))
	}
	sh := ll.core.Shards.Get(at.Shard)
	if sh == nil {
		return nil, reject(ll.core.NotLeader(at.Shard))
	}
	if !ll.settled(b, at) {
		// Fence the previous coordinator, so that its in-flight appends cannot land after the log is
		// replayed.
		if err := sh.Raft.Fence(ctx, at.Epoch()); err != nil {
			return nil, reject(err)
		}
		// With stale metadata, a new topic would look deleted, and its committed offsets would be
		// removed.
		if ll.core.MetaShard() == nil {
			return nil, reject(ll.core.NotLeader(at.Shard))
		}
		if err := ll.core.CatchUp(ctx); err != nil {
			return nil, err
		}
	}
	// Record the leadership before rechecking it, so that takeOutdated catches a change in between.
	ll.Lock()
	if ll.by == nil {
		ll.by = make(map[coordinatorPartition]routing.Leadership)
	}
	ll.by[b] = at
	ll.Unlock()
	l.since = ll.core.Leaders.LedSince(at)
	stored := p.Here()
	if p.Leader() != at || stored == nil {
		return nil, reject(ll.core.NotLeader(at.Shard))
	}
	l.OffsetsLog = local.OffsetsLog{Stored: stored, Clock: ll.core.Clock}
	return l, nil
}

// settled reports whether a __transaction_state partition was loaded in this term, and every append since then has been
// applied; see transactionLoader.loadAgain. Loading it again then needs no write. That matters because an empty
// partition is unloaded after each request, and so is loaded twice for its first transactional id.
func (ll *loadedLogs) settled(b coordinatorPartition, at routing.Leadership) bool {
	ll.Lock()
	defer ll.Unlock()
	return b.topic == engine.TransactionsTopic && ll.by[b] == at
}

// append appends records as one batch.
func (o *ledLog) append(ctx context.Context, records []eventloop.KV) error {
	batch, _, err := o.Encode(ctx, nil, records)
	if err != nil {
		return err
	}
	if err := o.core.Store.AdmitInternal(len(batch)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, o.core.AppendTimeout())
	defer cancel()
	p, err := o.core.ProposeAppend(o.at.Shard, multiraft.AppendCommand{Partition: o.part.ID(), Epoch: o.at.Epoch(), Batch: batch})
	if err == nil {
		_, err = p.Wait(ctx)
	}
	return markLeaderChange(err)
}

// markLeaderChange marks the errors of an append that are routine when leadership moves.
func markLeaderChange(err error) error {
	if errors.Is(err, multiraft.ErrNotLeader) || errors.Is(err, multiraft.ErrDropped) || errors.Is(err, multiraft.ErrShardStopped) {
		return fmt.Errorf("%w: %w", eventloop.ErrLeaderChange, err)
	}
	return err
}

// Since implements coordinator.Log.
func (o *ledLog) Since() time.Time { return o.since }

// Confirm implements coordinator.Log. It verifies that this node still leads in the term in which
// the partition was loaded. A node that is partitioned or has a failed disk never learns of its
// successor.
func (o *ledLog) Confirm(ctx context.Context) error {
	reject := func(err error) error {
		return fmt.Errorf("%w: node %d may no longer lead partition %d of %s: %v", o.elsewhere, o.core.Self, o.part.Number, o.part.Topic.Name, err)
	}
	sh := o.core.Shards.Get(o.at.Shard)
	if sh == nil {
		return reject(o.core.NotLeader(o.at.Shard))
	}
	if err := sh.Raft.ReadIndex(ctx); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return reject(err)
	}
	// ReadIndex also succeeds through another leader.
	leader, term, ok := sh.Raft.Leader()
	stillLeads := ok && leader == sh.Replica && term == o.at.Term
	if !stillLeads {
		return reject(o.core.NotLeader(o.at.Shard))
	}
	return nil
}

// groupLog is a partition of __consumer_offsets.
type groupLog struct{ ledLog }

var _ coordinator.Log = (*groupLog)(nil)

// Append implements coordinator.Log.
func (o *groupLog) Append(ctx context.Context, records []coordinator.KV) error {
	return o.append(ctx, records)
}

// Payload is the coordinator.CommitRequest.Payload of a cluster: a one-phase commit that takes a group's offsets along.
type Payload interface {
	// Propose proposes the commit with a batch of offsets, which may be nil. After an error nothing is stored.
	Propose(ctx context.Context, at routing.Leadership, in base.PartitionID, offsets []byte) error
	// Wait returns the base offset of that batch, or why it was rejected. After err the outcome is unknown.
	Wait(ctx context.Context) (first base.Offset, rejected, err error)
}

// AppendPending implements coordinator.Log. The batches stay in order because the leader proposes
// them sequentially.
func (o *groupLog) AppendPending(ctx context.Context, batches []*coordinator.PendingBatch) error {
	ctx, cancel := context.WithTimeout(ctx, o.core.AppendTimeout())
	defer cancel()
	sent := make([]*multiraft.PendingAppend, len(batches))
	for i, b := range batches {
		if with, ok := b.Payload.(Payload); ok {
			b.Err = o.proposeWith(ctx, with, b.Records)
			continue
		}
		batch, _, err := o.Encode(ctx, &b.Producer, b.Records)
		if err == nil {
			sent[i], err = o.core.ProposeAppend(o.at.Shard, multiraft.AppendCommand{Partition: o.part.ID(), Epoch: o.at.Epoch(), Batch: batch, Ended: b.Producer.Ended})
		}
		if err != nil {
			return markLeaderChange(err)
		}
	}
	var failed error
	for i, b := range batches {
		var err error
		if with, ok := b.Payload.(Payload); !ok {
			b.First, b.Err, err = awaitOffsets(ctx, sent[i])
		} else if b.Err == nil {
			b.First, b.Err, err = with.Wait(ctx)
		}
		failed = cmp.Or(err, failed)
	}
	return markLeaderChange(failed)
}

// proposeWith has a Payload propose its commit with records.
func (o *groupLog) proposeWith(ctx context.Context, with Payload, records []coordinator.KV) (err error) {
	var batch []byte
	if len(records) > 0 {
		batch, _, err = o.Encode(ctx, nil, records)
		if err != nil {
			return err
		}
	}
	if err := o.core.Store.AdmitInternal(len(batch)); err != nil {
		return err
	}
	return with.Propose(ctx, o.at, o.part.ID(), batch)
}

// awaitOffsets is Payload.Wait for the offsets of a Kafka transaction.
func awaitOffsets(ctx context.Context, sent *multiraft.PendingAppend) (first base.Offset, rejected, err error) {
	r, err := sent.Wait(ctx)
	switch {
	case errors.Is(err, storetype.ErrInvalidProducerEpoch):
		return r.Offset, errors.Join(coordinator.ErrProducerEpoch, err), nil
	case errors.Is(err, storetype.ErrTransactionEnded):
		return r.Offset, errors.Join(coordinator.ErrTransactionEnded, err), nil
	}
	return r.Offset, nil, err
}

// unloadGroupsLoop unloads __consumer_offsets partitions whose leadership this node has lost, or
// lost and regained, until the node closes.
func (g *Groups) unloadGroupsLoop() {
	for {
		changed := g.core.Leaders.Next()
		if coord := g.core.Host.ExistingCoordinator(); coord != nil {
			for _, n := range g.Logs.takeOutdated(engine.OffsetsTopic) {
				coord.Unload(n)
			}
		}
		select {
		case <-changed:
		case <-g.core.Ctx.Done():
			return
		}
	}
}

// takeOutdated returns and forgets the partitions of topic that were loaded under a leadership that
// has ended.
func (ll *loadedLogs) takeOutdated(topic string) (numbers []int32) {
	ll.Lock()
	defer ll.Unlock()
	for b, at := range ll.by {
		if b.topic == topic && ll.core.Leaders.Get(at.Shard) != at {
			numbers = append(numbers, b.number)
			delete(ll.by, b)
		}
	}
	return numbers
}
