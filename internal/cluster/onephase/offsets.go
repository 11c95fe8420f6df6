package onephase

import (
	"context"
	"errors"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/coordinators"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
)

// The leader of a group's offsets partition is its coordinator. The coordinator checks the member in its event
// loop, and then proposes the commit with the offsets as one more batch.

// offsetsPayload is a proposal on its way through the coordinator.
type offsetsPayload struct {
	*proposal

	mu        sync.Mutex
	abandoned bool // the commit must no longer be proposed
	pending   *multiraft.PendingAppend
	whole     storetype.ShardCommit // the commit with the offsets
	result    reply
}

var _ coordinators.Payload = (*offsetsPayload)(nil)

// errNotStored keeps the coordinator from applying offsets that this copy of a commit has not stored. If an
// earlier copy has stored them, the coordinator has applied or loaded them already.
var errNotStored = errors.New("commit did not store the offsets")

// commitWithOffsets is submit through the group's coordinator. If that rejects the offsets, the commit is
// declined, and the Kafka transaction reports the reason.
func (p *proposal) commitWithOffsets(ctx context.Context) reply {
	o, payload := p.Offsets, &offsetsPayload{proposal: p, result: reply{err: ErrDeclined}}
	coord, err := p.core.Host.Coordinator(ctx, true)
	if err == nil {
		_, err = coord.CommitOffsets(ctx, coordinator.CommitRequest{Group: string(o.Group), Member: string(o.Member), InstanceID: string(o.InstanceID),
			Epoch: o.Epoch, Offsets: o.List, Sequence: o.Sequence, Payload: payload})
	}
	payload.mu.Lock()
	defer payload.mu.Unlock()
	// If ctx has ended, the request may still be queued in the coordinator. It must not propose the commit after this
	// function has reported that nothing was proposed.
	payload.abandoned = true
	if payload.result.progress == undecided {
		return reply{progress: undecided, err: errors.Join(err, payload.result.err)}
	}
	return payload.result
}

// Propose implements coordinators.Payload.
func (o *offsetsPayload) Propose(ctx context.Context, at routing.Leadership, in base.PartitionID, offsets []byte) (err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.abandoned || at != o.at {
		return errNotStored
	}
	o.whole = *o.commit
	if offsets != nil {
		o.whole.Parts = append(o.whole.Parts, storetype.CommitPart{Partition: in, Batch: offsets})
	}
	o.pending, err = o.appender.ProposeCommit(ctx, at, &o.whole, o.batches)
	if err != nil {
		o.result = reply{err: err}
		return err
	}
	o.result = reply{progress: undecided}
	return nil
}

// Wait implements coordinators.Payload.
func (o *offsetsPayload) Wait(ctx context.Context) (first base.Offset, rejected, err error) {
	r, repeated := o.await(ctx, o.pending, &o.whole)
	o.mu.Lock()
	o.result = r
	o.mu.Unlock()
	switch stored := r.receipt.Batches; {
	case r.progress != decided:
		return 0, nil, r.err
	case repeated || r.receipt.Outcome != store.Committed:
		return 0, errNotStored, nil
	case len(stored) > 0:
		first = stored[len(stored)-1].Offset
	}
	return first, nil, nil
}
