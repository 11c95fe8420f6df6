package onephase

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/appends"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/queues"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// Leader proposes the commits of the shards that this node leads.
type Leader struct {
	core     *core.Core
	appender *appends.Appender
	queues   *queues.Router
	admit    appends.AdmitFunc
	gate     *txn.Gate
	tasks    core.Tasks
}

// NewLeader returns a Leader, and registers the call that it serves.
func NewLeader(c *core.Core, appender *appends.Appender, queues *queues.Router, admit appends.AdmitFunc) *Leader {
	l := &Leader{core: c, appender: appender, queues: queues, admit: admit, gate: txn.NewGate(c.Clock)}
	c.Handle(rpc.KindCommit, rpc.ToMembersOnceServing, l.handle)
	return l
}

// Wait waits for the goroutines of l, which end once the core is canceled.
func (l *Leader) Wait() { l.tasks.Wait() }

func (l *Leader) handle(ctx context.Context, from base.NodeID, body []byte) ([]byte, error) {
	r := l.serve(ctx, from, body)
	return r.encode(), nil // the caller takes an error to mean that nothing was proposed
}

// serve serves an encoded request, and takes ownership of body.
func (l *Leader) serve(ctx context.Context, from base.NodeID, body []byte) reply {
	req, err := decodeRequest(body)
	if err == nil && !req.commit.Abort { // an abort stores nothing, and a backup's own reads may wait for it
		err = l.gate.Wait(ctx)
	}
	if err != nil {
		return reply{err: err}
	}
	p := &proposal{Leader: l, request: req, from: from, at: l.core.Leading(req.shard)}
	if p.at.Node != l.core.Self {
		return reply{err: l.core.NotLeader(req.shard)}
	}
	if len(req.Acks) == 0 {
		return p.run(ctx)
	}
	// If the caller left between a hold and the commit, the jobs would stay held. So the proposal has its own context.
	done := make(chan reply, 1)
	l.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(l.core.Ctx, l.core.AppendTimeout())
		defer cancel()
		done <- p.run(ctx)
	})
	select {
	case r := <-done:
		return r
	case <-ctx.Done():
		return reply{progress: undecided, err: ctx.Err()}
	}
}

// proposal is a request at its leader.
type proposal struct {
	*Leader
	*request
	from    base.NodeID
	at      routing.Leadership
	batches []*storetype.Append // those of the request's commit
}

// run has the log decide the commit, unless it can reject the request without doing so.
func (p *proposal) run(ctx context.Context) reply {
	r := reply{err: p.prepare(ctx)}
	switch {
	case r.err != nil:
	case p.Offsets != nil:
		r = p.commitWithOffsets(ctx)
	default:
		r = p.submit(ctx, p.commit, p.batches)
	}
	if errors.Is(r.err, multiraft.ErrTooLarge) {
		r.err = ErrDeclined
	}
	// A rejection alone is not enough in two cases. If the request was resent, an earlier copy may be in the log, or on
	// its way there, and only a receipt tells which came first. And holds that prepare has stored would block their jobs.
	c := p.commit
	needsAbort := r.progress == notProposed && (p.resent || len(c.Holds) > 0)
	if needsAbort {
		rejected := r.err
		r = p.submit(ctx, &storetype.ShardCommit{Slot: c.Slot, Sequence: c.Sequence, Abort: true, Holds: c.Holds}, nil)
		if r.progress != undecided {
			r.err = rejected
		} else if !p.resent { // the abort need not succeed for the commit to fail
			r = reply{err: rejected}
		}
	}
	if r.progress != decided {
		// No entry is known to have ended the holds. A share partition aborts them when it is loaded again.
		for _, h := range p.commit.Holds {
			p.queues.Reload(h.Partition, p.shard)
		}
	}
	return r
}

// prepare checks the commit's parts, and adds a hold for each of the request's acknowledgements.
func (p *proposal) prepare(ctx context.Context) error {
	// A node that has restarted no longer knows the commits that it had abandoned.
	if b := p.core.Machine.Image().Broker(p.from); b != nil && p.commit.Sequence[1] < uint64(b.Epoch) {
		return fmt.Errorf("node %d has restarted since it sent the commit", p.from)
	}
	for _, part := range p.commit.Parts {
		in, err := p.core.Store.Replicated(part.Partition)
		if err == nil && in.Shard() != p.shard {
			err = store.ErrUnknownPartition
		}
		if err == nil {
			err = p.admit(p.from, in, part.Conditions, part.Batch)
		}
		if err == nil && part.Batch != nil {
			err = p.addBatch(in, part.Batch)
		}
		if err != nil {
			return err
		}
	}
	for _, a := range p.Acks {
		t := p.core.TopicByID(a.Topic)
		if t == nil || t.Partition(a.Partition) == nil || t.Partition(a.Partition).Shard != p.shard {
			return fmt.Errorf("node %d: %w", p.core.Self, engine.ErrUnknownPartition) // or this node lags
		}
		in := t.Partition(a.Partition)
		id, err := p.queues.HoldHere(ctx, in, string(a.Group), a.Member, a.List)
		if err != nil {
			return err
		}
		p.commit.Holds = append(p.commit.Holds, storetype.CommitHold{Partition: in.ID(), Group: string(a.Group), ID: id})
	}
	return nil
}

// addBatch adds a batch to p.batches. One with LogAppendTime gets the time of this node.
func (p *proposal) addBatch(in *store.Partition, batch []byte) (err error) {
	a := &storetype.Append{Partition: in, Batch: batch}
	ahead, stamped := p.AheadMax[in.ID()]
	a.Header, err = recordbatch.ParseHeader(batch)
	if err == nil && stamped {
		a.AheadMax, a.Header.MaxTimestamp = ahead, p.core.Guard.Stamp(p.core.Clock.Now()).UnixMilli()
		recordbatch.SetLogAppendTime(batch, a.Header.MaxTimestamp)
		recordbatch.Reseal(batch)
	}
	if err == nil && !stamped && p.from != p.core.Self {
		err = p.checkTimestamps(a)
	}
	p.batches = append(p.batches, a)
	return err
}

// checkTimestamps checks another node's batch against this node's clock, as a Produce request does.
func (p *proposal) checkTimestamps(a *storetype.Append) error {
	ref, _ := p.core.Machine.Image().PartitionIn(p.shard, a.Partition.ID())
	t := p.core.TopicByID(ref.Topic)
	if t == nil {
		return fmt.Errorf("node %d: %w", p.core.Self, engine.ErrUnknownPartition) // or this node lags
	}
	var limits recordbatch.Limits
	if bounds := t.Rules().TimestampBounds; bounds != nil {
		limits.MinTimestamp, limits.MaxTimestamp = bounds(p.core.Guard.Stamp(p.core.Clock.Now()))
	}
	if limits.MinTimestamp == 0 && (limits.MaxTimestamp == 0 || a.Header.MaxTimestamp <= limits.MaxTimestamp) {
		return nil // the header suffices
	}
	limits.Decompressor = recordbatch.NewDecompressor(engine.MaxDecompressedBytes)
	_, err := recordbatch.Validate(a.Batch, limits)
	if errors.Is(err, recordbatch.ErrInvalidTimestamp) {
		return engine.LeaderTimestampError(t.Name, p.core.Self, err)
	}
	return nil // the sender has checked the other rules
}

// submit proposes a commit and waits for its receipt.
func (p *proposal) submit(ctx context.Context, c *storetype.ShardCommit, batches []*storetype.Append) reply {
	pending, err := p.appender.ProposeCommit(ctx, p.at, c, batches)
	if err != nil {
		return reply{err: err}
	}
	r, _ := p.await(ctx, pending, c)
	return r
}

// await waits for the receipt of a proposed commit. repeated reports that an earlier copy has decided it.
func (p *proposal) await(ctx context.Context, pending *multiraft.PendingAppend, c *storetype.ShardCommit) (r reply, repeated bool) {
	result, err := pending.Wait(ctx)
	switch {
	case errors.Is(err, multiraft.ErrNotLeader): // applied, but with a fenced epoch
		return reply{err: err}, false
	case err == nil:
		r.receipt, err = p.core.Store.Receipt(p.shard, c)
	}
	if err != nil { // the entry may still be applied, as after a timeout
		return reply{progress: undecided, err: err}, result.Duplicate
	}
	r.progress = decided
	return r, result.Duplicate
}
