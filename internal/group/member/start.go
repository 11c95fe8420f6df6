package member

import (
	"context"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/wire"
)

// locate finds where to read a partition: at the committed offset if it resumes, and otherwise at the member's Start. It
// returns the function that starts reading there.
func (m *Member) locate(ctx context.Context, o *Partition, committed coordhost.OffsetAndMetadata, resumes bool) (assign func() error, _ error) {
	part, err := m.env.Catalog.Find(o.tp)
	if err != nil {
		return nil, err
	}
	if coordinator.TopicID(part.Topic.ID) != o.topicID {
		return nil, engine.WithTopic(o.tp.Topic, engine.ErrTopicDeleted)
	}
	at, logStart := committed.Offset, part.At.LogStart()
	o.next, o.committed, o.epoch = at, at, committed.LeaderEpoch
	if !resumes {
		at, err = m.startOf(o).Offset(ctx, part, !m.opts.Consumer.Uncommitted)
		if err != nil {
			return nil, err
		}
		// Commit the start offset: a later start could be higher, and skip the records in between.
		o.next = at
		o.committed = -1
		o.epoch = -1
		if m.opts.OnlyElects {
			o.committed = at
		}
	}
	tombstonesFrom, isOurs := wire.ParseTombstonesMetadata(committed.Metadata)
	o.pinned = committed.Metadata != "" && !isOurs
	// An offset without an epoch comes from a reset, which accepts what is missing.
	isReset := committed.LeaderEpoch < 0 && !isOurs
	return func() (err error) {
		o.cursor, err = m.consumer.Assign(part, at)
		if err != nil {
			return err
		}
		earliest := m.opts.Start.Offset == nil || logStart <= at && at <= part.At.LogStart()
		o.cursor.AtLogStart.Store(!resumes && earliest && at < part.At.HighWatermark())
		o.cursor.NeedsTombstonesFrom.Store(tombstonesFrom)
		if !resumes || isReset {
			o.cursor.StartFresh()
		}
		return nil
	}, nil
}

// startOf returns the Start of a partition without a committed offset.
func (m *Member) startOf(o *Partition) consume.Start {
	was := m.found[o.tp.Topic]
	newer := was.id != o.topicID || int(o.tp.Partition) >= was.partitions // than the member, as are all its records
	if newer || m.opts.Start.Offset == nil {
		return consume.Earliest()
	}
	return m.opts.Start
}

// offsetCommit returns the commit of a mark.
func (o *Partition) offsetCommit(at Mark) coordinator.OffsetCommit {
	c := coordinator.OffsetCommit{Topic: o.tp.Topic, ID: o.topicID, Partition: o.tp.Partition, Offset: at.Next, LeaderEpoch: at.Epoch}
	if from := o.cursor.NeedsTombstonesFrom.Load(); int64(at.Next) < from {
		c.Metadata = wire.TombstonesMetadata(from)
	}
	return c
}
