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
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/recordbatch"
)

// AskLeader is ReachLeader for a request that must see all earlier writes. It first waits for the shard's Abandoned
// commits. It then calls here, after a read barrier, if this node leads, and there otherwise.
func (p *Partition) AskLeader(ctx context.Context, here func() error, there func(ctx context.Context, node base.NodeID) error) error {
	ctx, cancel := p.c.RequestContext(ctx, Request{})
	defer cancel()
	if err := p.c.Abandoned.Wait(ctx, p.Shard); err != nil {
		return p.NoResponseError(err, err)
	}
	return p.reachLeader(ctx, Request{}, func(ctx context.Context, at routing.Leadership) error {
		if at.Node != p.c.Self {
			return there(ctx, at.Node)
		}
		if err := p.c.Barrier(ctx, p.Shard); err != nil {
			return err
		}
		return here()
	})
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
		low, _, err = p.ListOffset(ctx, node, peer.OffsetEarliest)
		if err != nil {
			return err
		}
		end, _, err = p.ListOffset(ctx, node, peer.OffsetLatest)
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
		at, t, err = local.AwaitOffsetForTime(ctx, r, recordbatch.NewDecompressor(engine.MaxDecompressedBytes), ms)
		return err
	}, func(ctx context.Context, node base.NodeID) error {
		// Fetch the end first, so that no record falls between the two responses.
		end, _, err := p.ListOffset(ctx, node, peer.OffsetLatest)
		if err != nil {
			return err
		}
		// Negative timestamps are special values in ListOffsets, so a time before 1970 cannot be requested. The
		// result is then the log start offset, which skips no record.
		found, timestamp, err := p.ListOffset(ctx, node, max(0, ms))
		if err == nil && ms < 0 {
			var start base.Offset
			start, _, err = p.ListOffset(ctx, node, peer.OffsetEarliest)
			skipsRecords := start < end && (found < 0 || start < found)
			if skipsRecords {
				found, timestamp = start, -1
			}
		}
		at, t = found, time.UnixMilli(timestamp)
		if found < 0 { // every record is older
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
	var remote *multiraft.RemoteError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &remote) && remote.Code == rpc.CodeChanged:
		return fmt.Errorf("topic %q partition %d: %w", p.Topic.Name, p.Number, storetype.ErrRowChanged)
	case remote != nil && remote.Code != rpc.CodeRetry, rpc.IsPermanentRejection(err), errors.Is(err, multiraft.ErrTooLarge):
		return err
	}
	return &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "has a leader that did not respond", Err: err}
}
