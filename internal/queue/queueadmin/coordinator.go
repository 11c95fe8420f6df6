package queueadmin

import (
	"context"
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/properties"
)

// SharePartitions lets the group coordinator reach the state of share groups in the partitions.
type SharePartitions struct {
	Catalog *catalog.Catalog
	Queues  engine.Queues
	Configs engine.Configs
	Broker  engine.Broker
	Clock   base.Clock
}

var _ coordinator.SharePartitions = (*SharePartitions)(nil)

func (s *SharePartitions) Enable(ctx context.Context) error { return s.Queues.EnableQueues(ctx) }

func (s *SharePartitions) StoreDefaults(ctx context.Context, group string) error {
	return s.Configs.AlterConfigured(ctx, groupconfig.Resource(group), func(now map[string]string) (map[string]string, error) {
		return overlay(Defaults(group), now), nil
	})
}

func (s *SharePartitions) HasWorker(ctx context.Context, group string) (bool, error) {
	n, err := s.Queues.Workers(ctx, group)
	if n > 0 {
		return true, nil
	}
	return false, err
}

func (s *SharePartitions) Create(ctx context.Context, c coordinator.ShareChange) []error {
	return s.alter(ctx, sharetype.Create, c)
}

func (s *SharePartitions) Reset(ctx context.Context, c coordinator.ShareChange) []error {
	return s.alter(ctx, sharetype.Reset, c)
}

func (s *SharePartitions) Delete(ctx context.Context, c coordinator.ShareChange) []error {
	if err := forget(ctx, s.Configs, c.Group, c.Topic); err != nil {
		return slices.Repeat([]error{err}, len(c.Partitions))
	}
	return s.alter(ctx, sharetype.Delete, c)
}

func (s *SharePartitions) alter(ctx context.Context, kind sharetype.ChangeKind, c coordinator.ShareChange) []error {
	errs := make([]error, len(c.Partitions))
	start := ReadConfig(s.Configs, c.Group).Start
	if remembersOther(s.Configs, c.Group, c.Topic, c.ID) { // the queue is older than all records, however late it attaches them
		start = "earliest"
	}
	InParallel(len(errs), func(i int) {
		p, err := s.Catalog.Partition(engine.TopicID(c.ID), c.Partitions[i].Partition)
		offset := c.Partitions[i].Offset
		if err == nil && kind == sharetype.Create && offset == coordinator.ShareStartConfigured {
			offset, err = s.startOffset(ctx, p, start)
		}
		if err == nil {
			err = AlterShare(ctx, s.Queues, p, c.Group, sharetype.Change{Kind: kind, Epoch: c.Epoch, Offset: offset})
		}
		errs[i] = err
	})
	return errs
}

func (s *SharePartitions) Describe(ctx context.Context, group string, tp coordinator.TopicPartitions) []coordinator.ShareProgress {
	all := slices.Repeat([]coordinator.ShareProgress{coordinator.NoShareProgress()}, len(tp.Partitions))
	InParallel(len(all), func(i int) {
		var info sharetype.Info
		p, err := s.Catalog.Partition(engine.TopicID(tp.ID), tp.Partitions[i])
		if err == nil {
			info, err = DescribeShare(ctx, s.Queues, p, group)
		}
		all[i].NoState = errors.Is(err, coordinator.ErrGroupNotFound)
		if err == nil || all[i].NoState {
			all[i].StartOffset, all[i].Lag = info.Start, info.Lag()
			all[i].Counts = shareCounts(&info)
			if at, err := s.Broker.Locate(p.At); err == nil { // otherwise the epoch is unknown
				all[i].LeaderEpoch = at.Epoch
			}
		} else {
			all[i].Err = err
		}
	})
	return all
}

// startOffset resolves a value of share.auto.offset.reset.
func (s *SharePartitions) startOffset(ctx context.Context, p *catalog.Partition, start string) (offset base.Offset, err error) {
	if d, ok := properties.ShareResetDuration(start); ok {
		offset, _, err = p.At.OffsetForTime(ctx, s.Clock.Now().Add(-d).UnixMilli())
	} else if start == "latest" {
		offset, err = p.At.StableEnd(ctx)
	}
	return offset, err
}
