package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/multiraft"
)

// RemoteTimeout bounds a request to another node when the caller's context does not.
const RemoteTimeout = 5 * time.Second

// Role is the capacity in which a partition's leader serves a request. It selects the errors that are retried, and
// the error that stands for a missing leader.
type Role int

const (
	PartitionLeader        Role = iota // *engine.LeaderError
	GroupCoordinator                   // coordinator.ErrNotAvailable
	TransactionCoordinator             // txn.ErrNotAvailable
)

// Request describes a request to a leader. The zero value suits a read of a partition.
type Request struct {
	To Role
	// Timeout bounds all attempts together, and is stretched while the cluster's disks are slow. Without it, only
	// the caller's context does. If that can never end, a request to a PartitionLeader gets RemoteTimeout.
	Timeout time.Duration
	Until   Lifetime
}

// Lifetime says when a request gives up because its own node stops.
type Lifetime int

const (
	// Closing ends a request when the Log begins to close, since Close waits for calls, or when the node has failed.
	Closing Lifetime = iota
	// Drained is like Closing, but lets a request continue while the closing Log flushes its clients. It is for the parts of a commit.
	Drained
	// Finished is for a request that ends work for which other nodes wait, such as a transaction or a job. It continues
	// while this node closes or has failed.
	Finished
)

// stopping returns the context that is canceled when the Log's Close ends a request.
func (c *Core) stopping(until Lifetime) context.Context {
	switch until {
	case Closing:
		return c.Changing
	case Drained:
		return c.Host.Draining()
	}
	return context.Background()
}

// RequestContext derives the context of a request. It ends after the request's timeout, and with its Lifetime.
func (c *Core) RequestContext(ctx context.Context, r Request) (context.Context, context.CancelFunc) {
	_, hasDeadline := ctx.Deadline()
	endless := !hasDeadline && engine.IsEndless(ctx)
	if endless && r.To == PartitionLeader {
		r.Timeout = cmp.Or(r.Timeout, RemoteTimeout)
	}
	var cancel context.CancelFunc
	if r.Timeout > 0 {
		ctx, cancel = context.WithTimeout(ctx, c.Pace().Stretch(r.Timeout))
	} else {
		ctx, cancel = context.WithCancel(ctx)
	}
	stop := context.AfterFunc(c.stopping(r.Until), cancel)
	return ctx, func() { stop(); cancel() }
}

// ReachLeader calls attempt with the partition's leader, which may be this node, until it succeeds or returns an
// error that no retry can fix.
//
// An attempt ends when its leader is replaced, when the caller leaves, and when this node closes. A node that has
// failed makes no further attempt. An attempt that has ended early may still take effect. So the request must be
// safe to repeat, and an error does not prove that it had no effect.
func (p *Partition) ReachLeader(ctx context.Context, r Request, attempt func(context.Context, routing.Leadership) error) error {
	ctx, cancel := p.c.RequestContext(ctx, r)
	defer cancel()
	return p.reachLeader(ctx, r, attempt)
}

// reachLeader is ReachLeader with a context from RequestContext.
func (p *Partition) reachLeader(ctx context.Context, r Request, attempt func(context.Context, routing.Leadership) error) error {
	return p.c.retry(ctx, r, func() (*Partition, error) {
		err := p.TryLeader(ctx, r.To, attempt)
		if err != nil && p.Topic.Deleted() {
			err = engine.WithTopic(p.Topic.Name, engine.ErrTopicDeleted)
		}
		return p, err
	})
}

// TryLeader makes one attempt of ReachLeader, for a caller whose own client retries.
func (p *Partition) TryLeader(ctx context.Context, to Role, attempt func(context.Context, routing.Leadership) error) error {
	at := p.Leader()
	switch at.Node {
	case 0:
		return p.noLeaderError(to)
	case p.c.Self: // Raft fails the reads and proposals of a deposed leader
		return attempt(ctx, at)
	}
	ctx, cancel := p.c.remoteAttempt(ctx)
	defer cancel()
	defer p.c.Leaders.OnLeaderChange(at, cancel)()
	err := attempt(ctx, at)
	p.c.NoteLeaderError(at, err)
	return err
}

// BatchAttempt sends one request for the partitions that a node leads. It returns either one error for each
// partition, or an error for all of them.
type BatchAttempt func(ctx context.Context, node base.NodeID, led []*Partition) ([]error, error)

// ReachLeaders is ReachLeader for several partitions. It calls attempt concurrently for their leaders, and repeats it
// for the partitions that have failed, unless their topics were deleted. An error comes with the partitions that are left.
func (c *Core) ReachLeaders(ctx context.Context, r Request, partitions []*Partition, attempt BatchAttempt) (left []*Partition, err error) {
	ctx, cancel := c.RequestContext(ctx, r)
	defer cancel()
	left = partitions
	err = c.retry(ctx, r, func() (worst *Partition, err error) {
		batches := batchByLeader(left)
		fanout.Each(len(batches), func(i int) { c.tryBatch(ctx, r.To, &batches[i], attempt) })
		left = nil
		for _, b := range batches {
			for i, p := range b.partitions {
				if b.errs[i] == nil || p.Topic.Deleted() {
					continue
				}
				left = append(left, p)
				if err == nil || !r.To.retries(b.errs[i]) { // one permanent error ends the request
					worst, err = p, b.errs[i]
				}
			}
		}
		return worst, err
	})
	return left, err
}

// leaderBatch holds the partitions that one node leads, or those without a leader. Its slices have the same order.
type leaderBatch struct {
	node        base.NodeID
	partitions  []*Partition
	leaderships []routing.Leadership
	errs        []error
}

func batchByLeader(partitions []*Partition) (batches []leaderBatch) {
	for _, p := range partitions {
		at := p.Leader()
		i := slices.IndexFunc(batches, func(b leaderBatch) bool { return b.node == at.Node })
		if i < 0 {
			i, batches = len(batches), append(batches, leaderBatch{node: at.Node})
		}
		b := &batches[i]
		b.partitions, b.leaderships = append(b.partitions, p), append(b.leaderships, at)
	}
	return batches
}

// tryBatch is TryLeader for a batch. It sets b.errs.
func (c *Core) tryBatch(ctx context.Context, to Role, b *leaderBatch, attempt BatchAttempt) {
	if b.node == 0 {
		b.errs = slices.Repeat([]error{b.partitions[0].noLeaderError(to)}, len(b.partitions))
		return
	}
	if b.node != c.Self {
		var cancel context.CancelFunc
		ctx, cancel = c.remoteAttempt(ctx)
		defer cancel()
		watched := make(map[routing.Leadership]bool) // many partitions share a shard
		for _, at := range b.leaderships {
			if !watched[at] {
				watched[at] = true
				defer c.Leaders.OnLeaderChange(at, cancel)()
			}
		}
	}
	errs, err := attempt(ctx, b.node, b.partitions)
	if err != nil || errs == nil {
		errs = slices.Repeat([]error{err}, len(b.partitions))
	}
	for i, at := range b.leaderships {
		c.NoteLeaderError(at, errs[i])
	}
	b.errs = errs
}

// remoteAttempt derives the context of an attempt at another node. Its RPCs get more time while disks are slow,
// because the leader may have to write before it responds.
func (c *Core) remoteAttempt(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithCancel(rpc.WithAttemptTimeout(ctx, c.Pace().Stretch(rpc.Timeout)))
}

// retry repeats try, which returns an error and the partition that it concerns, until the request ends.
func (c *Core) retry(ctx context.Context, r Request, try func() (*Partition, error)) error {
	closing := func() bool { return c.stopping(r.Until).Err() != nil }
	var p *Partition
	var err error
	for range c.Attempts(ctx) {
		p, err = try()
		if err == nil {
			return nil
		}
		if closing() {
			return engine.ErrClosed
		}
		// Once ctx has ended, any error may be the mere result of that.
		if ctx.Err() == nil && !r.To.retries(err) {
			return err
		}
		// A failed node still reaches its peers, so its members can commit and leave in their first attempt. But it
		// soon stops learning of elections, and could wait forever for a leader.
		failure := cmp.Or(c.Store.Failure(), c.ReplicationError())
		if failure != nil && r.Until != Finished {
			return engine.Interrupted(failure, err)
		}
	}
	switch {
	case closing():
		return engine.ErrClosed
	case r.To == PartitionLeader:
		return p.NoResponseError(context.Cause(ctx), err)
	}
	return engine.Interrupted(context.Cause(ctx), err)
}

// retries reports whether a later attempt, or another leader, may succeed after err. Coordinators have their own lists,
// because Kafka also calls errors retriable that their callers must see, such as UNKNOWN_TOPIC_OR_PARTITION.
func (r Role) retries(err error) bool {
	if IsInterruption(err) {
		return true
	}
	switch r {
	case GroupCoordinator:
		_, unreachable := errors.AsType[*peer.UnreachableError](err)
		return unreachable || errors.Is(err, coordinator.ErrNotCoordinator) || errors.Is(err, coordinator.ErrNotAvailable)
	case TransactionCoordinator:
		return errors.Is(err, txn.ErrNotCoordinator) || errors.Is(err, txn.ErrNotAvailable) || errors.Is(err, txn.ErrConcurrent)
	}
	return engine.IsRetriable(err) || multiraft.Retriable(err) || errors.Is(err, kafkatype.ErrNotLeader)
}

// IsInterruption reports whether err is a context error, as when an attempt's leader was replaced.
func IsInterruption(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

func (p *Partition) noLeaderError(to Role) error {
	switch to {
	case GroupCoordinator:
		return coordinator.ErrNotAvailable
	case TransactionCoordinator:
		return fmt.Errorf("%w: partition %d of %s has no leader", txn.ErrNotAvailable, p.Number, p.Topic.Name)
	}
	return &engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: "has no leader"}
}

// NoResponseError returns the error of a request whose context ended, after an attempt that failed with last.
func (p *Partition) NoResponseError(ended, last error) error {
	rule := "has no leader that responded in time"
	if errors.Is(ended, context.Canceled) {
		rule = "had not responded when the call was canceled"
	}
	return p.c.OrClosed(&engine.LeaderError{Topic: p.Topic.Name, Partition: p.Number, Rule: rule, Err: engine.Interrupted(ended, last)})
}
