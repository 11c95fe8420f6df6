package fetch

import (
	"context"
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/raftmeta"
)

// A hole is a batch that a replica cannot read. A node that meets one asks the other replicas in turn, for its consumers
// and for its Kafka clients. A node never asks on behalf of another node, to which it responds with CORRUPT_MESSAGE.

// errNoCopy is the cause of the error for a hole that no other replica can fill.
var errNoCopy = errors.New("no running node has an intact copy")

// holders returns the live nodes that have a complete replica of a partition, other than this one and those in except.
func (x *Fetcher) holders(p *core.Partition, except []base.NodeID) (nodes []base.NodeID) {
	img := x.core.Machine.Image()
	s := img.Shard(p.Shard)
	if s == nil {
		return nil
	}
	for _, r := range s.Replicas {
		b := img.Broker(r.Node)
		isComplete := r.State.Runs() && r.State != raftmeta.ReplicaAdding && r.State != raftmeta.ReplicaAddingObserver
		if isComplete && b != nil && b.Live() && r.Node != x.core.Self && !slices.Contains(except, r.Node) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// readFailed handles damage in a read of the local replica.
func (r *reader) readFailed(f *storetype.Fetch, from base.Offset, err error) error {
	if failure := r.fetcher.core.StoreFailure(); failure != nil { // the damage is no hole
		f.Batches, f.Bytes = f.Batches[:0], 0
		return failure
	}
	if len(f.Batches) > 0 {
		return nil // the next read begins at the hole
	}
	if len(r.fetcher.holders(r.part, nil)) == 0 {
		return err
	}
	r.hole.Store(new(from))
	r.wakeConsumer()
	f.Bytes, f.HighWatermark, f.LastStable = 0, from, from
	return nil
}

// leaveHole returns to the local replica once the reader is at another offset. The other nodes may have holes there.
func (r *reader) leaveHole(at base.Offset) {
	if hole := r.hole.Load(); hole != nil && *hole != at {
		r.hole.Store(nil)
	}
}

// isAtHoleLocked reports whether some replica could not read the offset that r wants. It needs Fetcher.mu.
func (r *reader) isAtHoleLocked() bool {
	hole := r.hole.Load()
	return len(r.remote.holes) > 0 || hole != nil && *hole == r.remote.at
}

// nodeForLocked returns the node that r's next fetch goes to, or 0 if there is none.
func (x *Fetcher) nodeForLocked(r *reader) base.NodeID {
	if !r.isAtHoleLocked() {
		return x.nearest(r.part, r.remote.leaderOnly)
	}
	nodes := x.holders(r.part, r.remote.holes)
	if len(nodes) == 0 {
		return 0
	}
	return nodes[r.remote.tries%len(nodes)]
}

// giveUpLocked fails a queued read, because no live node is left to ask.
func (x *Fetcher) giveUpLocked(r *reader) {
	s := &r.remote
	s.queued, s.holes = false, nil
	s.has, s.err = true, &storetype.CorruptBatchError{Partition: r.part.ID(), Offset: s.at, Cause: errNoCopy}
	r.wakeConsumer()
}

// ReadHole completes a read of the local replica that has failed at from, with the batches of another replica. f has the
// bounds of the failed read. ReadHole blocks while it asks each live node once, and reports whether one had the batch.
func (x *Fetcher) ReadHole(ctx context.Context, p *core.Partition, f *storetype.Fetch, from base.Offset, maxBytes int) bool {
	req := peer.FetchRequest{MinBytes: 1, MaxBytes: max(1, maxBytes), ReadCommitted: f.Committed, Raw: f.Raw,
		Partitions: []peer.FetchPartition{{PartitionRef: p.Ref(), Offset: from, LeaderEpoch: -1}}}
	end := f.HighWatermark
	if f.Committed {
		end = f.LastStable
	}
	for _, node := range x.holders(p, nil) {
		attempt, cancel := context.WithTimeout(ctx, core.RemoteTimeout)
		got, err := x.core.Peers.Fetch(attempt, node, req)
		cancel()
		if err == nil {
			err = got[0].Err
		}
		if err != nil {
			x.core.Logger.Debug("reading a corrupt batch from another node failed", "peer", node, "partition", p.ID(), "offset", from, "err", err)
			continue
		}
		for _, b := range got[0].Batches {
			if h, err := recordbatch.Verify(b); err != nil || h.BaseOffset >= end { // the other replica may be ahead
				break
			}
			f.Batches, f.Bytes = append(f.Batches, b), f.Bytes+len(b)
		}
		if len(f.Batches) > 0 {
			f.Aborted = abortedIn(&got[0])
			return true
		}
	}
	return false
}
