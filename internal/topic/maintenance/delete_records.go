package maintenance

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// DeleteRecords advances a partition's log start offset, and has its queues drop the records below it.
func (m *Manager) DeleteRecords(ctx context.Context, p *catalog.Partition, before base.Offset) error {
	if err := m.o.Calls.Begin(ctx); err != nil {
		return err
	}
	defer m.o.Calls.End()
	if err := p.Topic.Err(); err != nil {
		return err
	}
	if m.o.ReadOnly {
		return engine.WithTopic(p.Topic.Name, engine.ErrReadOnly)
	}
	if before < 0 {
		return &engine.OffsetOutOfRangeError{Topic: p.Topic.Name, Partition: p.Number,
			Offset: before, LogStart: p.At.LogStart(), HighWatermark: p.At.HighWatermark()}
	}
	if err := catalog.RejectInternal(p.Topic.Name, "does not allow deleting records"); err != nil {
		return err
	}
	if p.Topic.Config().Aggregate {
		return &engine.InvalidNameError{Kind: "topic", Name: p.Topic.Name, Rule: "belongs to an aggregate, which does not allow deleting records"}
	}
	if p.Topic.HasStreams() {
		return &engine.InvalidNameError{Kind: "topic", Name: p.Topic.Name, Rule: "has event streams, which do not allow deleting records; use Streams.Delete"}
	}
	return m.o.Calls.Offload.Do(ctx, p, func() error { return m.deleteRecords(ctx, p, before) })
}

func (m *Manager) deleteRecords(ctx context.Context, p *catalog.Partition, before base.Offset) error {
	trim, err := p.At.Trim(ctx, before)
	if err != nil {
		return p.MapError(err)
	}
	if trim.To > trim.From {
		m.gaps.checked.Store(false)
		m.o.OnRemoved(p.Name(), trim.From, trim.To)
	}
	groups, err := m.o.ShareGroups(ctx, p.At)
	for i := 0; i < len(groups) && err == nil; i++ {
		err = m.o.Queues.DeleteRecords(ctx, p, groups[i].Name, before)
	}
	return p.MapError(err)
}
