package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/engine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/peer"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/kafka"
)

// remoteTimeout bounds what is asked of another node without a context of the caller's.
const remoteTimeout = 5 * time.Second

// asking bounds a question to other nodes: by remoteTimeout if ctx has no end, and by the
// closing of the Log, which waits for calls.
func (c *Node) asking(ctx context.Context) (context.Context, context.CancelFunc) {
	var cancel context.CancelFunc
	if _, ends := ctx.Deadline(); ends || ctx.Done() != nil {
		ctx, cancel = context.WithCancel(ctx)
	} else {
		ctx, cancel = context.WithTimeout(ctx, remoteTimeout)
	}
	stop := context.AfterFunc(c.changing, cancel)
	return ctx, func() { stop(); cancel() }
}

// askLeaderOf asks the leader of a partition: here if it is this node, which then is sure
// to show all that was acknowledged, or there. What passes is tried again until ctx ends.
func (c *Node) askLeaderOf(ctx context.Context, p *Partition, here func() error, there func(ctx context.Context, node base.NodeID) error) error {
	ctx, cancel := c.asking(ctx)
	defer cancel()
	pause := engine.NewBackoff(c.clock, engine.LeaderBackoffMin, engine.LeaderBackoffMax)
	for {
		changed := c.leaders.Next()
		at := c.leaderOf(p)
		err := c.askOnce(ctx, p, at, here, there)
		switch {
		case err == nil:
			return nil
		case c.changing.Err() != nil:
			return engine.ErrClosed
		case p.topic.deleted.Load():
			return engine.TopicError(p.topic.name, engine.ErrTopicDeleted)
		case ctx.Err() == nil && !engine.IsRetriable(err) && !isInterruption(err) && !errors.Is(err, kafka.ErrNotLeader):
			return err
		}
		if ended := pause.Wait(ctx, changed); ended != nil {
			return c.orClosed(&engine.LeaderError{Topic: p.topic.name, Partition: p.number, Rule: "has no leader that answered in time", Err: errors.Join(ended, err)})
		}
	}
}

func (c *Node) askOnce(ctx context.Context, p *Partition, at leadership, here func() error, there func(ctx context.Context, node base.NodeID) error) error {
	switch at.Node {
	case 0:
		return &engine.LeaderError{Topic: p.topic.name, Partition: p.number, Rule: "has no leader now"}
	case c.self:
		if err := c.barrier(ctx, at.Shard); err != nil {
			return err
		}
		return here()
	}
	attempt, gone := context.WithCancel(ctx)
	defer gone()
	defer c.leaders.attend(at, gone)()
	err := there(attempt, at.Node)
	c.leaderRefused(at, err)
	return err
}

// isInterruption tells the end of an attempt whose leader was replaced.
func isInterruption(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// bounds asks the leader of a partition for the log start and the high watermark.
func (c *Node) bounds(ctx context.Context, p *Partition) (low, end base.Offset, err error) {
	err = c.askLeaderOf(ctx, p, func() error {
		r := c.stored(p)
		if r == nil {
			return c.notLeader(p.shard)
		}
		low, end = r.LogStart(), r.HighWatermark()
		return nil
	}, func(ctx context.Context, node base.NodeID) (err error) {
		if low, _, err = c.listOffset(ctx, node, p, peer.OffsetEarliest); err == nil {
			end, _, err = c.listOffset(ctx, node, p, peer.OffsetLatest)
		}
		return err
	})
	return low, end, err
}

// offsetForTime asks the leader of a partition for the first record of a time or later, as
// Partition.OffsetForTime does.
func (c *Node) offsetForTime(ctx context.Context, p *Partition, ms int64) (at base.Offset, t time.Time, err error) {
	err = c.askLeaderOf(ctx, p, func() (err error) {
		r := c.stored(p)
		if r == nil {
			return c.notLeader(p.shard)
		}
		at, t, err = engine.OffsetForTime(r, recordbatch.NewDecompressor(engine.MaxDecompressedBytes), ms)
		return err
	}, func(ctx context.Context, node base.NodeID) error {
		// The end comes first, so that no record is between the two answers.
		end, _, err := c.listOffset(ctx, node, p, peer.OffsetLatest)
		if err != nil {
			return err
		}
		found, timestamp, err := c.listOffset(ctx, node, p, max(0, ms)) // below are special times
		if err == nil && ms < 0 {                                       // what comes before 1970 cannot be asked for: nothing is left out
			var start base.Offset
			if start, _, err = c.listOffset(ctx, node, p, peer.OffsetEarliest); start < end && (found < 0 || start < found) {
				found, timestamp = start, -1
			}
		}
		if at, t = found, time.UnixMilli(timestamp); found < 0 {
			at, t = end, time.Time{}
		}
		return err
	})
	return at, t, err
}

// listOffset asks a node for an offset (ListOffsets): by time in ms, or one of peer's
// special times.
func (c *Node) listOffset(ctx context.Context, node base.NodeID, p *Partition, ms int64) (base.Offset, int64, error) {
	got, err := c.peers.ListOffsets(ctx, node, []peer.ListOffsetsPartition{{TopicPartition: c.peerName(p), Timestamp: ms, LeaderEpoch: -1}})
	if err == nil {
		err = got[0].Err
	}
	if err != nil {
		return 0, 0, err
	}
	return got[0].Offset, got[0].Timestamp, nil
}

// nearest returns the node to read a partition from that this one has not: one with a
// replica in this node's rack unless only the leader will do, else the leader, else any
// that lives; 0 for none.
func (c *Node) nearest(p *Partition, leaderOnly bool) base.NodeID {
	img := c.machine.Image()
	s := img.Shard(p.shard)
	if s == nil {
		return 0
	}
	leader := c.leaderOf(p).Node
	if leader == c.self {
		leader = 0
	}
	if leaderOnly && leader != 0 {
		return leader
	}
	var any base.NodeID
	for _, rep := range s.Replicas {
		b := img.Broker(rep.Node)
		if rep.Node == c.self || b == nil || !b.Live() || !rep.State.Stays() {
			continue
		}
		if c.cfg.Rack != "" && b.Rack == c.cfg.Rack {
			return rep.Node
		}
		any = rep.Node
	}
	if leader != 0 {
		return leader
	}
	return any
}

func (c *Node) peerName(p *Partition) peer.TopicPartition {
	return peer.TopicPartition{Topic: p.topic.name, TopicID: [16]byte(p.topic.id), Partition: p.number}
}
