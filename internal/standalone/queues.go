package standalone

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// ShareGroups implements engine.Queues.
func (e *Engine) ShareGroups(_ context.Context, p engine.Partition) ([]storetype.ShareGroup, error) {
	return e.Store.ShareGroups(p.ID())
}

// ExportShares implements engine.Queues.
func (e *Engine) ExportShares(_ context.Context, req sharetype.ExportRequest) (sharetype.ExportResponse, error) {
	var ids []base.PartitionID
	for _, pin := range req.Pin {
		parts := e.topic(pin.ID).parts()
		for _, number := range pin.Partitions {
			if number < 0 || int(number) >= len(parts) {
				return sharetype.ExportResponse{}, engine.ErrTopicDeleted
			}
			ids = append(ids, parts[number].ID())
		}
	}
	return share.Export(e.Store, req, ids)
}

// Workers implements engine.Queues.
func (e *Engine) Workers(_ context.Context, group string) (int, error) {
	return e.host.Workers(group), nil
}

// DropJob implements engine.Queues.
func (e *Engine) DropJob(_ context.Context, group string, job queueapi.JobID) error {
	e.host.DropJob(group, job)
	return nil
}

// Share implements engine.Queues.
func (e *Engine) Share(p engine.Partition, group string) (sharetype.Leader, error) {
	local, err := e.localShare(p.(*partition), group)
	if err != nil {
		return nil, err
	}
	return shareLeader{local, e.Offload, shareLane{p, group}}, nil
}

func (e *Engine) localShare(p *partition, group string) (*share.Local, error) {
	r, err := p.open()
	if err != nil {
		return nil, err
	}
	return e.Shares.Local(share.Replica{Group: group, Topic: p.topic.record.Load().Name, Partition: p.number,
		Records: r, Backend: shareBackend{r.Share(group)}}), nil
}

type shareBackend struct{ store.Share }

var _ share.Backend = shareBackend{}

// Recover implements share.Backend. Transactions and embedded members end with the process.
func (b shareBackend) Recover() (membersSurvive bool, err error) { return false, b.AbortHolds() }

// hold stores a hold for each element of acks. After an error it returns those stored so far. It does
// not wait for an fsync: the commit follows the holds in the write-ahead log.
func (e *Engine) hold(ctx context.Context, acks []engine.Acks) (holds []storetype.ShareHold, err error) {
	for _, a := range acks {
		leader, err := e.localShare(a.In.(*partition), a.Group)
		if err != nil {
			return holds, err
		}
		id, err := leader.Hold(ctx, a.Member, queue.NoOwner(), a.List)
		if err != nil {
			return holds, err
		}
		holds = append(holds, local.Opened(a.In).Share(a.Group).Hold(id))
	}
	return holds, nil
}

// settle ends the holds of a commit whose result so far is err, and returns its final result. Only a
// successful commit with batches is sure to have ended its holds.
func (e *Engine) settle(seen engine.Seen, holds []storetype.ShareHold, hasBatches bool, err error) error {
	if err == nil && !hasBatches {
		var a storetype.Append
		dependOn(&a, seen, holds)
		e.updates.note(+1)
		err = e.Store.CommitHolds(&a)
		e.updates.note(-1)
	}
	if err != nil {
		if failed := e.Store.AbortHolds(holds); failed != nil {
			err = errors.Join(err, failed)
		}
	}
	for _, a := range seen.Acks[:len(holds)] {
		e.Shares.Settle(a.In.ID(), a.Group)
	}
	return err
}
