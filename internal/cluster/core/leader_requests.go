package core

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/kafka"
	"github.com/leatlog/leat/replication"
)

// RemoteTimeout bounds a request to another node when the caller's context does not.
const RemoteTimeout = 5 * time.Second

// RequestContext derives a context for requests to other nodes. It ends when the Log begins to
// close, since Close waits for calls, and after RemoteTimeout if ctx can never end.
func (c *Core) RequestContext(ctx context.Context) (context.Context, context.CancelFunc) {
	var cancel context.CancelFunc
	if _, ends := ctx.Deadline(); ends || !engine.IsEndless(ctx) {
		ctx, cancel = context.WithCancel(ctx)
	} else {
		ctx, cancel = context.WithTimeout(ctx, c.Vitals.Stretch(RemoteTimeout))
	}
	stop := context.AfterFunc(c.Changing, cancel)
	return ctx, func() { stop(); cancel() }
}

// AskLeader runs a request on a partition's leader. It calls here, after a read barrier, if this
// node leads, and there otherwise. It first waits for the shard's Abandoned commits, and retries
// transient errors until ctx ends.
func (p *Partition) AskLeader(ctx context.Context, here func() error, there func(ctx context.Context, node base.NodeID) error) error {
	ctx, cancel := p.c.RequestContext(ctx)
	defer cancel()
	if err := p.c.Abandoned.Wait(ctx, p.Shard); err != nil {
		return p.NoResponseError(err, err)
	}
	return p.ReachLeader(ctx, func(ctx context.Context) error {
		if err := p.c.Barrier(ctx, p.Shard); err != nil {
			return err
		}
		return here()
	}, there)
}

// ReachLeader is AskLeader without the read barrier, for requests that confirm the leadership.
func (p *Partition) ReachLeader(ctx context.Context, here func(context.Context) error, there func(ctx context.Context, node base.NodeID) error) error {
	ctx, cancel := p.c.RequestContext(ctx)
	defer cancel()
	var err error
	for range p.c.Attempts(ctx) {
		err = p.askOnce(ctx, p.Leader(), here, there)
		switch {
		case err == nil:
			return nil
		case p.c.Changing.Err() != nil:
			return engine.ErrClosed
		case p.Topic.Deleted():
			return engine.WithTopic(p.Topic.Name, engine.ErrTopicDeleted)
		case ctx.Err() == nil && !engine.IsRetriable(err) && !IsInterruption(err) && !errors.Is(err, kafka.ErrNotLeader):
			return err
		}
	}
	return p.NoResponseError(context.Cause(ctx), err)
}

// NoResponseError returns the error of a request whose context ended, after an attempt that failed with last.
func (p *Partition) NoResponseError(ended, last error) error {
	rule := "has no leader that responded in time"
	if errors.Is(ended, context.Canceled) {
		rule = "had not responded when the call was canceled"
	}
	return p.c.OrClosed(&engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: rule, Err: engine.Interrupted(ended, last)})
}

func (p *Partition) askOnce(ctx context.Context, at routing.Leadership, here func(context.Context) error, there func(ctx context.Context, node base.NodeID) error) error {
	switch at.Node {
	case 0:
		return &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "has no leader"}
	case p.c.Self:
		return here(ctx)
	}
	attempt, gone := context.WithCancel(ctx)
	defer gone()
	defer p.c.Leaders.OnLeaderChange(at, gone)()
	// The leader may have to write before it responds, and the records of an abandoned response stay locked.
	err := there(rpc.WithAttemptTimeout(attempt, p.c.Vitals.Stretch(rpc.Timeout)), at.Node)
	p.c.NoteLeaderError(at, err)
	return err
}

// IsInterruption reports whether err is a context error, as when an attempt's leader was replaced.
func IsInterruption(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// LeaderBounds implements engine.Partition. It returns the leader's log start offset and high watermark.
func (p *Partition) LeaderBounds(ctx context.Context) (low, end base.Offset, err error) {
	err = p.AskLeader(ctx, func() error {
		r := p.Here()
		if r == nil {
			return p.c.NotLeader(p.Shard)
		}
		low, end = r.LogStart(), r.HighWatermark()
		return nil
	}, func(ctx context.Context, node base.NodeID) (err error) {
		if low, _, err = p.ListOffset(ctx, node, peer.OffsetEarliest); err == nil {
			end, _, err = p.ListOffset(ctx, node, peer.OffsetLatest)
		}
		return err
	})
	return low, end, err
}

// leaderOffsetForTime asks the partition leader for the first record at or after a time, like
// Partition.OffsetForTime.
func (p *Partition) leaderOffsetForTime(ctx context.Context, ms int64) (at base.Offset, t time.Time, err error) {
	err = p.AskLeader(ctx, func() (err error) {
		r := p.Here()
		if r == nil {
			return p.c.NotLeader(p.Shard)
		}
		at, t, err = engine.AwaitOffsetForTime(ctx, r, recordbatch.NewDecompressor(engine.MaxDecompressedBytes), ms)
		return err
	}, func(ctx context.Context, node base.NodeID) error {
		// Fetch the end first, so that no record falls between the two responses.
		end, _, err := p.ListOffset(ctx, node, peer.OffsetLatest)
		if err != nil {
			return err
		}
		found, timestamp, err := p.ListOffset(ctx, node, max(0, ms)) // negative timestamps are special values
		if err == nil && ms < 0 {                                    // times before 1970 cannot be requested, so skip no record
			var start base.Offset
			if start, _, err = p.ListOffset(ctx, node, peer.OffsetEarliest); start < end && (found < 0 || start < found) {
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

// ListOffset sends a ListOffsets request for a timestamp in ms, or for one of package peer's
// special values.
func (p *Partition) ListOffset(ctx context.Context, node base.NodeID, ms int64) (base.Offset, int64, error) {
	got, err := p.c.Peers.ListOffsets(ctx, node, []peer.ListOffsetsPartition{{PartitionRef: p.Ref(), Timestamp: ms, LeaderEpoch: -1}})
	if err == nil {
		err = got[0].Err
	}
	if err != nil {
		return 0, 0, err
	}
	return got[0].Offset, got[0].Timestamp, nil
}

// Ref names the partition in a request to another node.
func (p *Partition) Ref() peer.PartitionRef {
	return peer.PartitionRef{Topic: p.Topic.Name, TopicID: [16]byte(p.Topic.ID), Partition: p.Number}
}

// CallError translates the error of an RPC to the partition leader.
func (p *Partition) CallError(err error) error {
	var remote *replication.RemoteError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &remote) && remote.Code == rpc.CodeChanged:
		return fmt.Errorf("topic %q partition %d: %w", p.Topic.Name, p.Number, store.ErrRowChanged)
	case remote != nil && remote.Code != rpc.CodeRetry, rpc.IsPermanentRejection(err), errors.Is(err, replication.ErrTooLarge):
		return err
	}
	return &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "has a leader that did not respond", Err: err}
}
