package updates

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
)

// Key ranges and the last record of a partition take no locks. The leaders validate them between the
// update's writes and its commit; see store.Validation. That needs no Raft command, so it leaves the
// metadata version alone.

// enableConditions raises the metadata version if a batch needs it.
func (cm *Committer) enableConditions(ctx context.Context, batches []*engine.Append) error {
	if slices.ContainsFunc(batches, func(a *engine.Append) bool { return a.Update != nil && a.Update.Last != nil }) {
		return cm.core.RequireVersion(ctx, core.ConditionsVersion)
	}
	return nil
}

// validations holds an update's reads that take no locks, by partition.
type validations map[*core.Partition]store.Validation

// ValidationBytesMax bounds the keys of the ranges in one CallValidate.
const ValidationBytesMax = 1 << 20

// fitsValidation reports whether ranges are narrower than their partition, and small enough to send.
func fitsValidation(ranges []storetype.KeyRange) bool {
	bytes := 0
	for _, k := range ranges {
		bytes += len(k.From) + len(k.To)
	}
	return len(ranges) > 0 && bytes <= ValidationBytesMax
}

// checkLocally returns storetype.ErrRowChanged if a local replica already shows that validateAll will fail, which
// saves writing records that would be aborted.
func (all validations) checkLocally() error {
	for p, v := range all {
		stored := p.Complete()
		newerThanRead := stored != nil && v.Ranges != nil && stored.HighWatermark() > v.Ranges.Newest
		if !newerThanRead {
			continue
		}
		if err := stored.Validate(store.Validation{Producer: -1, Ranges: v.Ranges}); errors.Is(err, storetype.ErrRowChanged) {
			return storetype.ErrRowChanged
		} // validateAll reports any other error that the leader has too
	}
	return nil
}

// validateAll has the leaders validate the reads of a producer's update, or of one without writes if producer
// is -1. It returns the first error.
func (tb *Tables) validateAll(ctx context.Context, all validations, producer int64) error {
	if len(all) == 0 {
		return nil
	}
	ctx, cancel := tb.core.RequestContext(ctx, core.Request{Timeout: updateTimeout})
	defer cancel()
	var first error
	var once sync.Once
	var calls sync.WaitGroup
	for p, v := range all {
		v.Producer = producer
		calls.Go(func() {
			if err := tb.validate(ctx, p, v); err != nil {
				once.Do(func() { first = err })
				cancel()
			}
		})
	}
	calls.Wait()
	return first
}

// partitionRequest names the partition of a request to its leader.
type partitionRequest struct {
	Topic     engine.TopicID `json:"topic"`
	Partition int32          `json:"partition"`
}

// validateRequest asks a partition leader to validate an update's reads.
type validateRequest struct {
	partitionRequest
	Reads store.Validation `json:"reads"`
}

func (tb *Tables) validate(ctx context.Context, p *core.Partition, v store.Validation) error {
	req := validateRequest{partitionRequest{p.Topic.ID, p.Number}, v}
	return p.AskLeader(ctx, func() error { return tb.validateHere(ctx, p, v) }, func(ctx context.Context, node base.NodeID) error {
		_, err := rpc.Ask[struct{}](ctx, tb.core.Transport, tb.core.RaftAddr(node), rpc.KindValidate, req)
		return p.CallError(err)
	})
}

// pendingWaitMax is how long a validation waits for another transaction's pending write.
const pendingWaitMax = 100 * time.Millisecond

// validateHere validates reads in the local replica. Two updates that write in each other's ranges would
// both abort, so the one with the lower producer id waits for the other to do so.
func (tb *Tables) validateHere(ctx context.Context, p *core.Partition, v store.Validation) error {
	stored := p.Here()
	if stored == nil {
		return tb.core.NotLeader(p.Shard)
	}
	ctx, cancel := context.WithTimeout(ctx, pendingWaitMax)
	defer cancel()
	for {
		err := stored.Validate(v)
		locked, ok := errors.AsType[*store.RowLockedError](err)
		if !ok {
			return tb.unlessReplaced(p, err)
		}
		if locked.Producer() < v.Producer || ctx.Err() != nil {
			return storetype.ErrRowChanged
		}
		locked.Wait(ctx)
	}
}

// unlessReplaced returns err, or a retriable error if the local replica is being replaced.
func (tb *Tables) unlessReplaced(p *core.Partition, err error) error {
	if errors.Is(err, storetype.ErrShardImporting) || errors.Is(err, storetype.ErrPartitionDropped) {
		return tb.core.NotLeader(p.Shard)
	}
	return err
}

func (tb *Tables) serveValidate(ctx context.Context, req validateRequest) (struct{}, error) {
	p, err := tb.ledHere(ctx, req.Topic, req.Partition)
	if err == nil {
		err = tb.validateHere(ctx, p, req.Reads)
	}
	return struct{}{}, conditionCallError(err)
}

// conditionCallError gives an error the code that Partition.CallError expects.
func conditionCallError(err error) error {
	switch {
	case errors.Is(err, storetype.ErrRowChanged):
		return &multiraft.CallError{Code: rpc.CodeChanged, Message: err.Error()}
	case engine.IsRetriable(err), errors.Is(err, kafkatype.ErrNotLeader), errors.Is(err, storetype.ErrClosed):
		return &multiraft.CallError{Code: rpc.CodeRetry, Message: err.Error()}
	}
	return err
}

// LastRecord implements engine.Rows.
func (r *rows) LastRecord(in engine.Partition, expected base.Offset) (last storetype.LastRecord, err error) {
	p := core.PartitionOf(in)
	if v, stored := r.viewFor(p); v != nil {
		last, err := v.LastRecord(stored)
		// A lagging replica that shows the expected offset is good enough, because the commit checks it again. One
		// that shows another offset would fail the update without cause, so the leader decides.
		reliable := err == nil && (r.current || last.Offset == expected)
		failed := err != nil && !core.IsReplicaUnavailable(err)
		if reliable || failed {
			return last, err
		}
	}
	err = p.AskLeader(r.ctx, func() error {
		last, err = r.tables.lastRecordHere(p)
		return err
	}, func(ctx context.Context, node base.NodeID) error {
		last, err = rpc.Ask[storetype.LastRecord](ctx, r.tables.core.Transport, r.tables.core.RaftAddr(node), rpc.KindLastRecord, partitionRequest{p.Topic.ID, p.Number})
		return p.CallError(err)
	})
	return last, err
}

func (tb *Tables) lastRecordHere(p *core.Partition) (last storetype.LastRecord, err error) {
	stored := p.Here()
	if stored == nil {
		return last, tb.core.NotLeader(p.Shard)
	}
	v := tb.core.Store.RowView()
	last, err = v.LastRecord(stored)
	return last, errors.Join(tb.unlessReplaced(p, err), v.Close())
}

func (tb *Tables) serveLastRecord(ctx context.Context, req partitionRequest) (last storetype.LastRecord, err error) {
	p, err := tb.ledHere(ctx, req.Topic, req.Partition)
	if err == nil {
		last, err = tb.lastRecordHere(p)
	}
	return last, conditionCallError(err)
}
