package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/kafka"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// loadedPartitions records the leadership under which this node's coordinators loaded each
// partition of __consumer_offsets and __transaction_state.
type loadedPartitions struct {
	mu sync.Mutex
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
	engine.OffsetsLog
	c     *Node
	part  *Partition
	at    routing.Leadership
	since time.Time
	// elsewhere is the coordinator's ErrNotCoordinator.
	elsewhere error
}

// GroupLog returns the log of a __consumer_offsets partition, which this node must lead, for the
// local coordinator. The log includes all previously acknowledged writes.
func (c *Node) GroupLog(ctx context.Context, number int32) (coordinator.Log, error) {
	l, err := c.leadLog(ctx, coordinatorPartition{engine.OffsetsTopic, number}, coordinator.ErrNotCoordinator)
	if err != nil {
		return nil, err
	}
	return &groupLog{*l}, nil
}

// leadLog returns the log of a coordinator partition, including all previously acknowledged writes.
// If this node is not the leader, the error wraps elsewhere.
func (c *Node) leadLog(ctx context.Context, b coordinatorPartition, elsewhere error) (*ledLog, error) {
	t := c.topic(b.topic)
	if t == nil || t.partition(b.number) == nil {
		return nil, engine.WithTopic(b.topic, engine.ErrUnknownTopic)
	}
	p := t.partition(b.number)
	at := c.leaderOf(p)
	l := &ledLog{c: c, part: p, at: at, elsewhere: elsewhere}
	reject := func(err error) error {
		return fmt.Errorf("%w: node %d leads partition %d of %s: %v", elsewhere, c.leaderOf(p).Node, b.number, b.topic, err)
	}
	if at.Node != c.self {
		return nil, reject(c.notLeader(at.Shard))
	}
	sh := c.shards.get(at.Shard)
	if sh == nil {
		return nil, reject(c.notLeader(at.Shard))
	}
	// Fence the previous coordinator, so that its in-flight appends cannot land after the log is
	// replayed.
	if err := sh.raft.Fence(ctx, at.Epoch()); err != nil {
		return nil, reject(err)
	}
	// With stale metadata, a new topic would look deleted, and its committed offsets would be
	// removed.
	if c.metaShard() == nil {
		return nil, reject(c.notLeader(at.Shard))
	}
	if err := c.catchUp(ctx); err != nil {
		return nil, err
	}
	// Record the leadership before rechecking it, so that takeOutdated catches a change in between.
	c.loaded.mu.Lock()
	if c.loaded.by == nil {
		c.loaded.by = make(map[coordinatorPartition]routing.Leadership)
	}
	c.loaded.by[b] = at
	c.loaded.mu.Unlock()
	l.since = c.leaders.LedSince(at)
	stored := c.stored(p)
	if now := c.leaderOf(p); now != at || stored == nil {
		return nil, reject(c.notLeader(at.Shard))
	}
	l.OffsetsLog = engine.OffsetsLog{Stored: stored, Clock: c.clock}
	return l, nil
}

// catchUp waits until this node knows all topics created before the call.
func (c *Node) catchUp(ctx context.Context) error {
	meta := c.metaShard()
	if meta == nil {
		return c.notLeader(raftmeta.MetadataShard)
	}
	if err := meta.ReadIndex(ctx); err != nil {
		return err
	}
	c.adoptTopics(c.machine.Image())
	return nil
}

// append appends records as one batch.
func (o *ledLog) append(ctx context.Context, records []eventloop.KV) error {
	batch, _, err := o.Encode(ctx, nil, records)
	if err != nil {
		return err
	}
	if err := o.c.store.AdmitInternal(len(batch)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, appendTimeout)
	defer cancel()
	p, err := o.c.proposeAppend(o.at.Shard, replication.AppendCommand{Partition: o.part.id, Epoch: o.at.Epoch(), Batch: batch})
	if err == nil {
		_, err = p.Wait(ctx)
	}
	return markLeaderChange(err)
}

// markLeaderChange marks the errors of an append that are routine when leadership moves.
func markLeaderChange(err error) error {
	if errors.Is(err, replication.ErrNotLeader) || errors.Is(err, replication.ErrDropped) || errors.Is(err, replication.ErrShardStopped) {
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
		return fmt.Errorf("%w: node %d may no longer lead partition %d of %s: %v", o.elsewhere, o.c.self, o.part.number, o.part.topic.name, err)
	}
	sh := o.c.shards.get(o.at.Shard)
	if sh == nil {
		return reject(o.c.notLeader(o.at.Shard))
	}
	if err := sh.raft.ReadIndex(ctx); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return reject(err)
	}
	// ReadIndex also succeeds through another leader.
	if leader, term, ok := sh.raft.Leader(); !ok || leader != sh.replica || term != o.at.Term {
		return reject(o.c.notLeader(o.at.Shard))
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

// AppendPending implements coordinator.Log. The batches stay in order because the leader proposes
// them sequentially.
func (o *groupLog) AppendPending(ctx context.Context, batches []*coordinator.PendingBatch) error {
	ctx, cancel := context.WithTimeout(ctx, appendTimeout)
	defer cancel()
	sent := make([]*replication.PendingAppend, len(batches))
	for i, b := range batches {
		if b.Payload != nil {
			b.Err = engine.ErrNoTransactions // Log.Update is rejected earlier
			continue
		}
		batch, _, err := o.Encode(ctx, &b.Producer, b.Records)
		if err == nil {
			sent[i], err = o.c.proposeAppend(o.at.Shard, replication.AppendCommand{Partition: o.part.id, Epoch: o.at.Epoch(), Batch: batch, Ended: b.Producer.Ended})
		}
		if err != nil {
			return markLeaderChange(err)
		}
	}
	var failed error
	for i, b := range batches {
		if sent[i] == nil {
			continue
		}
		r, err := sent[i].Wait(ctx)
		switch b.First = r.Offset; {
		case errors.Is(err, store.ErrInvalidProducerEpoch):
			b.Err = errors.Join(coordinator.ErrProducerEpoch, err)
		case errors.Is(err, store.ErrTransactionEnded):
			b.Err = errors.Join(coordinator.ErrTransactionEnded, err)
		case err != nil:
			failed = err
		}
	}
	return markLeaderChange(failed)
}

// unloadGroupsLoop unloads __consumer_offsets partitions whose leadership this node has lost, or
// lost and regained, until the node closes.
func (c *Node) unloadGroupsLoop() {
	for {
		changed := c.leaders.Next()
		if coord := c.host.ExistingCoordinator(); coord != nil {
			for _, n := range c.takeOutdated(engine.OffsetsTopic) {
				coord.Unload(n)
			}
		}
		select {
		case <-changed:
		case <-c.ctx.Done():
			return
		}
	}
}

// takeOutdated returns and forgets the partitions of topic that were loaded under a leadership that
// has ended.
func (c *Node) takeOutdated(topic string) (numbers []int32) {
	c.loaded.mu.Lock()
	defer c.loaded.mu.Unlock()
	for b, at := range c.loaded.by {
		if b.topic == topic && c.leaders.Get(at.Shard) != at {
			numbers = append(numbers, b.number)
			delete(c.loaded.by, b)
		}
	}
	return numbers
}

// groupPartition returns a group's __consumer_offsets partition, creating the topic if necessary.
func (c *Node) groupPartition(ctx context.Context, group string) (*Partition, error) {
	coord, err := c.host.Coordinator(ctx, true)
	if err != nil {
		return nil, err
	}
	t := c.topic(engine.OffsetsTopic)
	if t == nil {
		return nil, engine.WithTopic(engine.OffsetsTopic, engine.ErrUnknownTopic)
	}
	p := t.partition(coord.PartitionFor(group))
	if p == nil {
		return nil, engine.WithTopic(engine.OffsetsTopic, engine.ErrUnknownPartition)
	}
	return p, nil
}

// CoordinatorOf returns the node that coordinates a group.
func (c *Node) CoordinatorOf(ctx context.Context, group string) (int32, error) {
	p, err := c.groupPartition(ctx, group)
	if err != nil {
		return 0, errors.Join(kafka.ErrCoordinatorNotAvailable, err)
	}
	c.SettleLeaders(ctx)
	at := c.awaitAdvertisedLeader(ctx, p.shard)
	if at.Node == 0 {
		return 0, kafka.ErrCoordinatorNotAvailable
	}
	return int32(at.Node), nil
}

// coordinating is CoordinatorOf for local calls. It returns the leadership of the group's
// partition, whose Node is 0 while there is no coordinator.
func (c *Node) coordinating(ctx context.Context, group string) (routing.Leadership, error) {
	p, err := c.groupPartition(ctx, group)
	if err != nil {
		return routing.Leadership{}, err
	}
	return c.leaderOf(p), nil
}
