package cluster

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/turn"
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

// errTurnHeld rejects an update that would overtake another node's turn.
var errTurnHeld = fmt.Errorf("%w: another node has the turn for the row", store.ErrRowChanged)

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
func (c *Node) LocksReads() bool { return true }

// TakeTurn implements engine.Committer. All nodes visit the shards in the same order, so their waits
// form no cycle.
func (c *Node) TakeTurn(ctx context.Context, r turn.Request) (release func(), ok bool) {
	if release, ok := c.updates.kept.Reuse(r); ok {
		return release, true
	}
	asked := make(map[turnID]base.NodeID)
	release = func() {
		for id, leader := range asked {
			// Close waits for this call, since on failure the other nodes wait until the turn expires.
			c.wg.Go(func() { _, _ = c.askTurn(context.WithoutCancel(c.ctx), leader, turnRequest{ID: id}) })
		}
	}
	byShard := c.splitByShard(r.Claim)
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		req := turnRequest{Claim: byShard[shard], Lease: r.Lease}
		for granted := false; !granted; {
			leader := c.leading(shard).Node
			if leader == 0 || c.host.Draining().Err() != nil {
				release()
				return nil, false
			}
			if asked[req.ID] != leader {
				req.ID = turnID{c.self, rand.Uint64()}
				asked[req.ID] = leader
			}
			var err error
			if granted, err = c.pollTurn(ctx, leader, req); err != nil {
				release()
				return nil, false
			}
		}
	}
	return c.updates.kept.Add(r, release), true
}

// extendTurn keeps this node's idle turn for rows that the batches write, if it has one, until release
// is called.
func (c *Node) extendTurn(batches []*engine.Append) (release func(), err error) {
	if c.updates.kept.Empty() {
		return func() {}, nil
	}
	claim, err := updateWrites(batches)
	if err != nil {
		return nil, err
	}
	return c.updates.kept.Extend(claim), nil
}

// splitByShard groups a claim's spans by shard. It omits those of deleted partitions.
func (c *Node) splitByShard(claim turn.Claim) map[base.ShardID]turn.Claim {
	img, by := c.machine.Image(), make(map[base.ShardID]turn.Claim)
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
func (c *Node) pollTurn(ctx context.Context, leader base.NodeID, req turnRequest) (granted bool, err error) {
	if leader != c.self {
		select {
		case c.updates.polls <- struct{}{}:
			defer func() { <-c.updates.polls }()
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	reply, err := c.askTurn(ctx, leader, req)
	return reply.Granted, err
}

func (c *Node) askTurn(ctx context.Context, leader base.NodeID, req turnRequest) (turnReply, error) {
	if leader == c.self {
		return c.serveTurn(ctx, req)
	}
	ctx, cancel := context.WithTimeout(ctx, turnPoll+turnTimeout)
	defer cancel()
	return askJSON[turnReply](ctx, c.transport, c.raftAddr(leader), callTurn, req)
}

// serveTurn does not confirm that this node leads: the turns of a former leader only have no effect.
func (c *Node) serveTurn(ctx context.Context, req turnRequest) (turnReply, error) {
	t := c.updates.turns.Find(func(id turnID) bool { return id == req.ID })
	if len(req.Claim) == 0 {
		if t != nil {
			t.Leave()
		}
		return turnReply{}, nil
	}
	if t == nil {
		if t = c.updates.turns.Enter(req.Claim.Merge(nil), req.ID); t == nil {
			return turnReply{}, fmt.Errorf("turn queue of node %d is full", c.self)
		}
	}
	t.ExpireIn(turnPoll + turnTimeout)
	poll := time.NewTimer(turnPoll)
	defer poll.Stop()
	select {
	case <-t.Granted():
		t.ExpireIn(min(req.Lease, turn.LeaseMax))
		return turnReply{Granted: true}, nil
	case <-poll.C:
		return turnReply{}, nil
	case <-ctx.Done():
		return turnReply{}, ctx.Err()
	}
}

// checkTurn returns errTurnHeld if an update from a node touches a row for which another node has the
// turn. batch is nil if the update only reads.
func (c *Node) checkTurn(from base.NodeID, in base.PartitionID, reads *store.UpdateConditions, batch []byte) error {
	if c.updates.turns.Empty() {
		return nil
	}
	claim, err := writesOf(in, batch)
	if err != nil {
		return err
	}
	for _, r := range reads.Rows {
		claim = append(claim, turn.Row(in, r.Key, false))
	}
	if reads.Ranges {
		claim = append(claim, turn.Span{Partition: in})
	}
	if c.updates.turns.Held(claim, func(id turnID) bool { return id.Node == from }) {
		return errTurnHeld
	}
	return nil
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
func (c *Node) awaitWriteTurn(ctx context.Context, batches []*engine.Append, tries int) (release func(), err error) {
	claim, err := updateWrites(batches)
	if err != nil {
		return nil, err
	}
	if turn.BacksOff(tries) {
		if err := c.AwaitRetry(ctx, tries); err != nil {
			return nil, err
		}
	}
	if release, ok := c.TakeTurn(ctx, turn.Request{Claim: claim.Merge(nil), Lease: turn.Lease(0), Calls: 1}); ok {
		return release, nil
	}
	return func() {}, c.AwaitRetry(ctx, tries)
}
