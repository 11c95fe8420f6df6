package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/kafka"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// loadedBooks is in which leadership the partitions were loaded that this node's coordinators have,
// of __consumer_offsets and __transaction_state.
type loadedBooks struct {
	mu sync.Mutex
	by map[book]leadership
	// failed has room for one: a partition of transactions is to be loaded anew.
	failed chan struct{}
}

// book is a partition that a coordinator lives in.
type book struct {
	topic  string
	number int32
}

// ledLog is a book that this node leads. What it appends counts only in the term in which it was
// loaded.
type ledLog struct {
	engine.OffsetsLog
	c     *Node
	part  *Partition
	at    leadership
	since time.Time
	// elsewhere is the coordinator's error for what another node coordinates.
	elsewhere error
}

// GroupLog returns the log of a partition of __consumer_offsets for this node's
// coordinator, which must lead it: with all that was acknowledged before.
func (c *Node) GroupLog(ctx context.Context, number int32) (coordinator.Log, error) {
	l, err := c.leadLog(ctx, book{engine.OffsetsTopic, number}, coordinator.ErrNotCoordinator)
	if err != nil {
		return nil, err
	}
	return &groupLog{*l}, nil
}

// leadLog returns a book with all that was acknowledged before. Another node's is an error that wraps
// elsewhere.
func (c *Node) leadLog(ctx context.Context, b book, elsewhere error) (*ledLog, error) {
	t := c.topic(b.topic)
	if t == nil || t.partition(b.number) == nil {
		return nil, engine.TopicError(b.topic, engine.ErrUnknownTopic)
	}
	p := t.partition(b.number)
	at := c.leaderOf(p)
	l := &ledLog{c: c, part: p, at: at, elsewhere: elsewhere}
	refuse := func(err error) error {
		return fmt.Errorf("%w: node %d leads partition %d of %s: %v", elsewhere, c.leaderOf(p).Node, b.number, b.topic, err)
	}
	if at.Node != c.self {
		return nil, refuse(c.notLeader(at.Shard))
	}
	sh := c.shards.get(at.Shard)
	if sh == nil {
		return nil, refuse(c.notLeader(at.Shard))
	}
	// What a coordinator before this one has still on its way must not come behind what
	// is read now.
	if err := sh.raft.Fence(ctx, at.epoch()); err != nil {
		return nil, refuse(err)
	}
	// A topic that this node has not heard of yet would be taken for one that was deleted,
	// and what groups have committed for it would be removed.
	if c.metaShard() == nil {
		return nil, refuse(c.notLeader(at.Shard))
	}
	if err := c.catchUp(ctx); err != nil {
		return nil, err
	}
	// First the note, then the look: outdatedBooks finds what ends in between.
	c.loaded.mu.Lock()
	if c.loaded.by == nil {
		c.loaded.by = make(map[book]leadership)
	}
	c.loaded.by[b] = at
	c.loaded.mu.Unlock()
	l.since = c.leaders.ledSince(at)
	stored := c.stored(p)
	if now := c.leaderOf(p); now != at || stored == nil {
		return nil, refuse(c.notLeader(at.Shard))
	}
	l.OffsetsLog = engine.OffsetsLog{Stored: stored, Clock: c.clock}
	return l, nil
}

// catchUp returns when this node knows all topics that were made before.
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
	p, err := o.c.proposeAppend(o.at.Shard, replication.AppendCommand{Partition: o.part.id, Epoch: o.at.epoch(), Batch: batch})
	if err != nil {
		return err
	}
	_, err = p.Wait(ctx)
	return err
}

// Since implements coordinator.Log.
func (o *ledLog) Since() time.Time { return o.since }

// Confirm implements coordinator.Log: this node leads on in the term in which the partition
// was loaded. One whose disk has failed, or that is cut off, hears of no other leader.
func (o *ledLog) Confirm(ctx context.Context) error {
	refuse := func(err error) error {
		return fmt.Errorf("%w: node %d may not lead partition %d of %s any more: %v", o.elsewhere, o.c.self, o.part.number, o.part.topic.name, err)
	}
	sh := o.c.shards.get(o.at.Shard)
	if sh == nil {
		return refuse(o.c.notLeader(o.at.Shard))
	}
	if err := sh.raft.ReadIndex(ctx); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return refuse(err)
	}
	// Another leader would have answered too.
	if leader, term, ok := sh.raft.Leader(); !ok || leader != sh.replica || term != o.at.Term {
		return refuse(o.c.notLeader(o.at.Shard))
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

// AppendPending implements coordinator.Log. The batches keep their order, as the leader proposes them
// one after the other.
func (o *groupLog) AppendPending(ctx context.Context, batches []*coordinator.PendingBatch) error {
	ctx, cancel := context.WithTimeout(ctx, appendTimeout)
	defer cancel()
	sent := make([]*replication.PendingAppend, len(batches))
	for i, b := range batches {
		if b.Beside != nil {
			b.Err = engine.ErrNoTransactions // Log.Update is refused before
			continue
		}
		batch, _, err := o.Encode(ctx, &b.Producer, b.Records)
		if err == nil {
			sent[i], err = o.c.proposeAppend(o.at.Shard, replication.AppendCommand{Partition: o.part.id, Epoch: o.at.epoch(), Batch: batch, Ended: b.Producer.Ended})
		}
		if err != nil {
			return err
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
	return failed
}

// keepGroups gives up the partitions of __consumer_offsets that this node does not lead
// any more, or leads anew after others may have, until the node closes.
func (c *Node) keepGroups() {
	for {
		changed := c.leaders.Next()
		if coord := c.host.MadeCoordinator(); coord != nil {
			for _, n := range c.outdatedBooks(engine.OffsetsTopic) {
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

// outdatedBooks returns, and forgets, the partitions of a topic that were loaded in a leadership
// that has ended.
func (c *Node) outdatedBooks(topic string) (numbers []int32) {
	c.loaded.mu.Lock()
	defer c.loaded.mu.Unlock()
	for b, at := range c.loaded.by {
		if b.topic == topic && c.leaders.get(at.Shard) != at {
			numbers = append(numbers, b.number)
			delete(c.loaded.by, b)
		}
	}
	return numbers
}

// groupPartition returns the partition of __consumer_offsets that a group lives in,
// which is made if there are no groups yet.
func (c *Node) groupPartition(ctx context.Context, group string) (*Partition, error) {
	coord, err := c.host.Coordinator(ctx, true)
	if err != nil {
		return nil, err
	}
	t := c.topic(engine.OffsetsTopic)
	if t == nil {
		return nil, engine.TopicError(engine.OffsetsTopic, engine.ErrUnknownTopic)
	}
	p := t.partition(coord.PartitionFor(group))
	if p == nil {
		return nil, engine.TopicError(engine.OffsetsTopic, engine.ErrUnknownPartition)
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
	at := c.awaitTold(ctx, p.shard)
	if at.Node == 0 {
		return 0, kafka.ErrCoordinatorNotAvailable
	}
	return int32(at.Node), nil
}

// coordinating is coordinatorOf for this node's own calls, with the leadership that makes
// the node the coordinator; the node is 0 while there is none.
func (c *Node) coordinating(ctx context.Context, group string) (leadership, error) {
	p, err := c.groupPartition(ctx, group)
	if err != nil {
		return leadership{}, err
	}
	return c.leaderOf(p), nil
}
