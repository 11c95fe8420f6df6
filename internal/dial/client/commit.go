package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/tx/turn"
)

// CheckCommit implements engine.Committer. The server checks each commit.
func (c *Client) CheckCommit(context.Context) error {
	if c.Server().ReadOnly {
		return engine.ErrReadOnly
	}
	return nil
}

// LocksReads implements engine.Committer.
func (c *Client) LocksReads() bool { return c.Server().Clustered }

// AwaitRetry implements engine.Committer.
func (c *Client) AwaitRetry(ctx context.Context, tries int) error {
	return base.Sleep(ctx, base.SystemClock{}, rand.N(time.Millisecond<<min(tries, 8)))
}

// TakeTurn implements engine.Committer. Turns are advisory, so the commit reports any error.
func (c *Client) TakeTurn(ctx context.Context, r turn.Request) (release func(), ok bool) {
	q := protocol.TurnRequest{Lease: r.Lease, Calls: r.Calls}
	c.meta.mu.RLock()
	for _, s := range r.Claim {
		if p := c.meta.partitions[s.Partition]; p != nil {
			q.Claim = append(q.Claim, at(p, protocol.Span{From: s.From, To: s.To, Write: s.Write}))
		}
	}
	c.meta.mu.RUnlock()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.o.Host.Draining(), cancel)()
	p, err := start(ctx, c, protocol.TakeTurn, 0, q)
	if err != nil {
		return nil, false
	}
	ok, _ = p.wait(ctx)
	return p.Cancel, ok
}

// MergeDomain implements engine.MergeCommitter.
func (c *Client) MergeDomain(p engine.Partition) (domain uint64, ok bool) {
	return p.(*partition).domain, true
}

// Commit implements engine.Committer.
func (c *Client) Commit(ctx context.Context, batches []*engine.Append, seen engine.Seen, offsets *coordinator.CommitRequest) error {
	q, partitions := commitRequest(batches, &seen)
	q.Offsets = offsets
	if len(batches)+len(seen.Acks) == 0 && offsets == nil {
		return c.explain(ctx, c.validate(ctx, q, seen.AsOf), partitions...)
	}
	_, err := c.commit(ctx, q, batches, seen.AsOf)
	if offsets != nil && errors.Is(err, engine.ErrOutcomeUnknown) && errors.Is(err, engine.ErrUnavailable) {
		// Leaving the group fences the commit. The member then rejoins at the committed offsets, which tell its outcome.
		leave := coordinator.HeartbeatRequest{Group: offsets.Group, Member: offsets.Member, InstanceID: offsets.InstanceID, Epoch: coordinator.LeaveEpoch}
		if left := c.leave(ctx, leave); left == nil || errors.Is(left, coordinator.ErrUnknownMember) {
			return fmt.Errorf("%w%.0w", err, coordinator.ErrUnknownMember)
		}
	}
	return c.explain(ctx, err, partitions...)
}

// leave sends a member's last heartbeat. It repeats it while the session has yet to move away from a failed node.
func (c *Client) leave(ctx context.Context, q coordinator.HeartbeatRequest) error {
	for began := time.Now(); ; {
		_, err := call(ctx, c, protocol.Heartbeat, q)
		expired := time.Since(began) >= session.OutageMax && !engine.IsPersistent(ctx)
		if !errors.Is(err, errNodeFailed) || expired || base.Sleep(ctx, base.SystemClock{}, time.Second/4) != nil {
			return err
		}
	}
}

// CommitMerged implements engine.MergeCommitter.
func (c *Client) CommitMerged(ctx context.Context, batches []*engine.Append, seen engine.Seen, transactions int) (engine.Remainder, error) {
	q, _ := commitRequest(batches, &seen)
	q.Merged = transactions
	p, err := c.commit(ctx, q, batches, seen.AsOf)
	if detach.Abandoned(err) == nil {
		return nil, err
	}
	result := sync.OnceValue(func() error { return settle(context.Background(), p, batches) })
	return func(ctx context.Context) error {
		if err := detach.Wait(ctx, p.Done); err != nil {
			return detach.Abandon("the server", err, p.Done)
		}
		return result()
	}, err
}

// commit sends a transaction until a server may have received it, and never after that. If epoch is not 0, it has read in
// that session, and is only valid there.
func (c *Client) commit(ctx context.Context, q protocol.CommitRequest, batches []*engine.Append, epoch uint64) (pending[[]protocol.Stored], error) {
	for {
		p, err := start(ctx, c, protocol.Commit, epoch, q)
		if err == nil {
			err = settle(ctx, p, batches)
		}
		if err != session.ErrNotSent {
			return p, err
		} else if epoch != 0 {
			return p, engine.ErrSnapshotLost
		}
	}
}

func settle(ctx context.Context, p pending[[]protocol.Stored], batches []*engine.Append) error {
	results, err := p.outcome(ctx)
	if err != nil {
		return err
	}
	return setResults(batches, results)
}

// validate is Commit for a transaction that stores nothing. Its outcome is never unknown, which would mean "valid".
func (c *Client) validate(ctx context.Context, q protocol.CommitRequest, epoch uint64) (err error) {
	if c.LocksReads() {
		var p pending[[]protocol.Stored]
		p, err = start(ctx, c, protocol.Commit, epoch, q)
		if err == nil {
			_, err = p.wait(ctx)
		}
	} else if epoch != 0 && epoch != c.link.Epoch() { // otherwise the reads are from one snapshot
		err = session.ErrNotSent
	}
	if session.Ended(err) {
		return engine.ErrSnapshotLost
	}
	return err
}

// commitRequest also returns the partitions that the request names. It clears AsOf if nothing was read.
func commitRequest(batches []*engine.Append, seen *engine.Seen) (q protocol.CommitRequest, partitions []engine.Partition) {
	q.Batches, q.CallerRetries = batchesOf(batches), seen.CallerRetries
	if !seen.HasReads() {
		seen.AsOf = 0
	}
	if !seen.Began.IsZero() {
		q.Elapsed = time.Since(seen.Began)
	}
	use := func(p engine.Partition) engine.Partition {
		if n := len(partitions); n == 0 || partitions[n-1] != p {
			partitions = append(partitions, p)
		}
		return p
	}
	for _, a := range batches {
		use(a.To)
	}
	for _, r := range seen.Rows {
		q.Rows = append(q.Rows, at(use(r.In), storetype.RowCondition{Key: r.Key, Offset: r.Offset}))
	}
	for _, r := range seen.Ranges {
		q.Ranges = append(q.Ranges, at(use(r.In), r.RangeCondition))
	}
	for _, r := range seen.Lasts {
		q.Lasts = append(q.Lasts, at(use(r.In), r.LastRecord))
	}
	for _, a := range seen.Acks {
		q.Acks = append(q.Acks, at(use(a.In), protocol.Acks{Group: a.Group, Worker: a.Member.ID, List: a.List}))
	}
	return q, partitions
}
