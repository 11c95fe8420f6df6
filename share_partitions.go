package leat

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/wire"
)

const (
	// parallelSharesMax limits the share partitions that one call changes at a time. They share fsyncs.
	parallelSharesMax = 64
	// parallelSharesWait is how long, in real time, those partitions can delay the next ones.
	parallelSharesWait = 250 * time.Millisecond
)

// sharePartitions lets the group coordinator reach the state of share groups in the partitions.
type sharePartitions struct{ l *Log }

var _ coordinator.SharePartitions = sharePartitions{}

func (s sharePartitions) Supported() bool                  { return s.l.queues.CheckQueues() == nil }
func (s sharePartitions) Enable(ctx context.Context) error { return s.l.queues.EnableQueues(ctx) }

func (s sharePartitions) HasWorker(ctx context.Context, group string) (bool, error) {
	if s.l.hasWorker(group) {
		return true, nil
	}
	return s.l.queues.HasRemoteWorker(ctx, group)
}

func (s sharePartitions) Create(ctx context.Context, c coordinator.ShareChange) []error {
	return s.alter(ctx, share.Create, c)
}

func (s sharePartitions) Reset(ctx context.Context, c coordinator.ShareChange) []error {
	return s.alter(ctx, share.Reset, c)
}

func (s sharePartitions) Delete(ctx context.Context, c coordinator.ShareChange) []error {
	return s.alter(ctx, share.Delete, c)
}

func (s sharePartitions) alter(ctx context.Context, kind share.ChangeKind, c coordinator.ShareChange) []error {
	errs := make([]error, len(c.Partitions))
	start := s.l.queueConfig(c.Group).Start
	inParallel(len(errs), func(i int) {
		p, err := s.partition(c.ID, c.Partitions[i].Partition)
		offset := c.Partitions[i].Offset
		if err == nil && kind == share.Create && offset == coordinator.ShareStartConfigured {
			offset, err = p.shareStart(ctx, start)
		}
		if err == nil {
			err = p.alterShare(ctx, c.Group, share.Change{Kind: kind, Epoch: c.Epoch, Offset: offset})
		}
		errs[i] = err
	})
	return errs
}

func (s sharePartitions) Describe(ctx context.Context, group string, tp coordinator.TopicPartitions) []coordinator.ShareProgress {
	all := slices.Repeat([]coordinator.ShareProgress{coordinator.NoShareProgress()}, len(tp.Partitions))
	inParallel(len(all), func(i int) {
		var info share.Info
		p, err := s.partition(tp.ID, tp.Partitions[i])
		if err == nil {
			info, err = p.describeShare(ctx, group)
		}
		if all[i].NoState = errors.Is(err, ErrUnknownGroup); err == nil || all[i].NoState {
			all[i].StartOffset, all[i].Lag = info.Start, info.Lag()
			all[i].Counts = shareCounts(&info)
			if at, err := s.l.broker.Locate(p.entry.At); err == nil { // otherwise the epoch is unknown
				all[i].LeaderEpoch = at.Epoch
			}
		} else {
			all[i].Err = err
		}
	})
	return all
}

func shareCounts(i *share.Info) wire.QueueCounts {
	return wire.QueueCounts{Ready: i.UnreadRecords + i.Available + i.Due, InFlight: i.Acquired, Delayed: i.Delayed - i.Due,
		Blocked: i.InLines, Dead: i.Dead, Oldest: i.Since}
}

func (s sharePartitions) partition(id coordinator.TopicID, number int32) (*Partition, error) {
	t := s.l.topic(s.l.catalog.ByID(engine.TopicID(id)))
	if t == nil {
		return nil, ErrTopicDeleted
	}
	return t.Partition(number)
}

// shareStart resolves a value of share.auto.offset.reset.
func (p *Partition) shareStart(ctx context.Context, start string) (offset Offset, err error) {
	if d, ok := properties.ShareResetDuration(start); ok {
		offset, _, err = p.entry.At.OffsetForTime(ctx, p.topic.log.cfg.Clock.Now().Add(-d).UnixMilli())
	} else if start == "latest" {
		offset, err = p.entry.At.StableEnd(ctx)
	}
	return offset, err
}

// inParallel calls fn for the indexes in [0, n). A call that waits for an unavailable partition must not keep
// the others from starting.
func inParallel(n int, fn func(i int)) {
	var all sync.WaitGroup
	defer all.Wait()
	for lo := 0; lo < n; lo += parallelSharesMax {
		var chunk sync.WaitGroup
		for i := lo; i < min(n, lo+parallelSharesMax); i++ {
			chunk.Go(func() { fn(i) })
		}
		done := make(chan struct{})
		all.Go(func() {
			chunk.Wait()
			close(done)
		})
		select {
		case <-done:
		case <-time.After(parallelSharesWait):
		}
	}
}

// retainedQueues implements maintenance.Queues.
type retainedQueues struct{ l *Log }

func (q retainedQueues) Resume(ctx context.Context) { q.l.resumeQueues(ctx) }
func (q retainedQueues) Keeps(group string) bool    { return q.l.queueConfig(group).Keep }

func (q retainedQueues) Overtaken(ctx context.Context, p *catalog.Partition, group string) error {
	if isRedriveGroup(group) {
		return nil
	}
	if _, err := q.l.partition(p).describeShare(ctx, group); !isQueueGone(err) {
		return err
	}
	return nil
}

// ledPartitions filters for partitions that this node leads.
func (l *Log) ledPartitions(partitions []*Partition) []*Partition {
	return slices.DeleteFunc(slices.Clone(partitions), func(p *Partition) bool { return !l.engine.Leads(p.entry.At) })
}
