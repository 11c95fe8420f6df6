package updates

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/tx/turn"
)

// Nodes take turns for contended rows at the leaders of the rows' shards. A leader keeps the turns in
// memory, and rejects the updates of other nodes that would overtake one before it proposes them.

const (
	// turnPoll is how long a leader holds a request for a turn. The node then asks again, and so notices
	// a new leader.
	turnPoll = 100 * time.Millisecond
	// turnTimeout is how much longer a node waits for a response, and how long a leader keeps the place
	// of a node that has not asked again.
	turnTimeout = time.Second
	// turnPollsMax bounds a node's concurrent requests for turns, so that they leave room for its other
	// calls.
	turnPollsMax = 32
)

// turnID identifies a turn at a leader.
type turnID struct {
	Node   base.NodeID `json:"node"`
	Number uint64      `json:"number"`
}

// turnRequest asks a leader for a turn, or for whether it has begun. Without a claim it ends the turn.
type turnRequest struct {
	ID    turnID        `json:"id"`
	Claim turn.Claim    `json:"claim"`
	Lease time.Duration `json:"lease"`
}

type turnReply struct {
	Granted bool `json:"granted"`
}

// LocksReads implements engine.Committer.
func (cm *Committer) LocksReads() bool { return true }

// Stretch implements engine.Committer.
func (cm *Committer) Stretch(timeout time.Duration) time.Duration {
	return cm.core.Pace().Stretch(timeout)
}

// TakeTurn implements engine.Committer. All nodes visit the shards in the same order, so their waits
// form no cycle.
func (cm *Committer) TakeTurn(ctx context.Context, r turn.Request) (release func(), ok bool) {
	if release, ok := cm.kept.Reuse(r); ok {
		return release, true
	}
	asked := make(map[turnID]base.NodeID)
	release = func() {
		for id, leader := range asked {
			// Close waits for this call, since on failure the other nodes wait until the turn expires.
			cm.tasks.Go(func() { _, _ = cm.askTurn(context.WithoutCancel(cm.core.Ctx), leader, turnRequest{ID: id}) })
		}
	}
	byShard := cm.splitByShard(r.Claim)
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		req := turnRequest{Claim: byShard[shard], Lease: r.Lease}
		for granted := false; !granted; {
			leader := cm.core.Leading(shard).Node
			// A turn whose grant arrives after turnTimeout would block its rows, unused, for the whole lease.
			tooFar := leader != cm.core.Self && cm.core.Pace().RoundTrip >= turnTimeout
			if leader == 0 || tooFar || cm.core.Host.Draining().Err() != nil {
				release()
				return nil, false
			}
			if asked[req.ID] != leader { // the first request, or a new leader, which knows nothing of the old one's queue
				req.ID = turnID{cm.core.Self, rand.Uint64()}
				asked[req.ID] = leader
			}
			var err error
			granted, err = cm.pollTurn(ctx, leader, req)
			if err != nil {
				release()
				return nil, false
			}
		}
	}
	return cm.kept.Add(r, release), true
}

// extendTurn keeps this node's idle turn for rows that the batches write, if it has one, until release
// is called.
func (cm *Committer) extendTurn(batches []*engine.Append) (release func(), err error) {
	if cm.kept.Empty() {
		return func() {}, nil
	}
	claim, err := updateWrites(batches)
	if err != nil {
		return nil, err
	}
	return cm.kept.Extend(claim), nil
}

// splitByShard groups a claim's spans by shard. It omits those of deleted partitions.
func (cm *Committer) splitByShard(claim turn.Claim) map[base.ShardID]turn.Claim {
	img, by := cm.core.Machine.Image(), make(map[base.ShardID]turn.Claim)
	for s := range img.Shards() {
		for _, span := range claim {
			if _, ok := img.PartitionIn(s.ID, span.Partition); ok {
				by[s.ID] = append(by[s.ID], span)
			}
		}
	}
	return by
}

// pollTurn is askTurn within turnPollsMax.
func (cm *Committer) pollTurn(ctx context.Context, leader base.NodeID, req turnRequest) (granted bool, err error) {
	if leader != cm.core.Self {
		select {
		case cm.polls <- struct{}{}:
			defer func() { <-cm.polls }()
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	reply, err := cm.askTurn(ctx, leader, req)
	return reply.Granted, err
}

func (cm *Committer) askTurn(ctx context.Context, leader base.NodeID, req turnRequest) (turnReply, error) {
	if leader == cm.core.Self {
		return cm.admission.serveTurn(ctx, req)
	}
	ctx, cancel := context.WithTimeout(ctx, turnPoll+turnTimeout)
	defer cancel()
	return rpc.Ask[turnReply](ctx, cm.core.Transport, cm.core.RaftAddr(leader), rpc.KindTurn, req)
}

// writesOf returns the rows that a batch writes. The batch may be nil.
func writesOf(in base.PartitionID, batch []byte) (claim turn.Claim, err error) {
	if batch == nil {
		return nil, nil
	}
	var it recordbatch.Iterator
	if err := it.Reset(batch, nil); err != nil {
		return nil, err
	}
	for it.Next() {
		claim = append(claim, turn.Row(in, it.Record().Key, true))
	}
	return claim, it.Err()
}

// updateWrites returns the rows that an update's batches write, once conditionsOf has seen them.
func updateWrites(batches []*engine.Append) (claim turn.Claim, err error) {
	for _, a := range batches {
		if a.Update != nil {
			writes, err := writesOf(a.To.ID(), a.Batch)
			if err != nil {
				return nil, err
			}
			claim = append(claim, writes...)
		}
	}
	return claim, nil
}

// awaitWriteTurn waits before the next attempt of an update that read nothing and found a row locked.
// The caller must call release after that attempt.
func (cm *Committer) awaitWriteTurn(ctx context.Context, batches []*engine.Append, tries int) (release func(), err error) {
	claim, err := updateWrites(batches)
	if err != nil {
		return nil, err
	}
	if turn.BacksOff(tries) {
		if err := cm.AwaitRetry(ctx, tries); err != nil {
			return nil, err
		}
	}
	if release, ok := cm.TakeTurn(ctx, turn.Request{Claim: claim.Merge(nil), Lease: turn.Lease(0), Calls: 1}); ok {
		return release, nil
	}
	return func() {}, cm.AwaitRetry(ctx, tries)
}

// Bounds of the backoff before an update is retried. yieldMin is a fraction of an update's latency.
const (
	yieldMin = 4 * time.Millisecond
	yieldMax = 250 * time.Millisecond
)

// AwaitRetry implements engine.Committer. The delay is random, because two conflicting updates would
// conflict again if they retried together.
func (cm *Committer) AwaitRetry(ctx context.Context, tries int) error {
	most := min(yieldMin<<min(tries, 10), yieldMax)
	timer := cm.core.Clock.NewTimer(rand.N(most))
	defer timer.Stop()
	select {
	case <-timer.C():
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-cm.core.Host.Draining().Done():
		return engine.ErrClosed
	}
}
