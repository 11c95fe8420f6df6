package queueadmin

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/wire"
)

// Info describes a queue. The root package's QueueInfo documents the fields.
type Info struct {
	Config Config
	Counts
	DeadLetters         int64
	Workers             int
	Retrying, Scheduled int64
	Partitions          []PartitionInfo
}

// PartitionInfo describes a queue in one partition.
type PartitionInfo struct {
	base.TopicPartition
	Start base.Offset
	Counts
}

// Counts mirrors the root package's QueueCounts. Each count is -1 if it is unknown.
type Counts struct {
	Ready, InFlight, Delayed, Blocked, Dead int64
	Oldest                                  time.Time
}

// UnknownInfo describes a queue about which nothing is known.
func UnknownInfo() Info {
	return Info{Counts: unknownCounts(), DeadLetters: -1, Workers: -1, Retrying: -1, Scheduled: -1}
}

func unknownCounts() Counts {
	return Counts{Ready: -1, InFlight: -1, Delayed: -1, Blocked: -1, Dead: -1}
}

func (c *Counts) add(o Counts) {
	if c.Ready < 0 || o.Ready < 0 {
		c.Ready, c.InFlight, c.Delayed, c.Blocked, c.Dead = -1, -1, -1, -1, -1
	} else {
		c.Ready += o.Ready
		c.InFlight += o.InFlight
		c.Delayed += o.Delayed
		c.Blocked += o.Blocked
		c.Dead += o.Dead
	}
	if c.Oldest.IsZero() || !o.Oldest.IsZero() && o.Oldest.Before(c.Oldest) {
		c.Oldest = o.Oldest
	}
}

// Describe describes a queue. With an error, it returns what is known.
func (a *Admin) Describe(ctx context.Context, group string) (Info, error) {
	info := UnknownInfo()
	info.Config = ReadConfig(a.Configs, group)
	partitions, complete, err := a.registeredPartitions(ctx, group, a.recreated(group)...)
	if err = cmp.Or(err, a.checkExists(group, partitions)); err != nil {
		return info, err
	}
	var deadErr error
	var wg sync.WaitGroup
	wg.Go(func() {
		dead, err := a.DeadLetters(ctx, group)
		deadErr = err
		if err == nil {
			info.DeadLetters = dead.Count
		}
	})
	wg.Go(func() { info.Workers = a.Workers(ctx, group) })
	described, errs := make([]sharetype.Info, len(partitions)), make([]error, len(partitions))
	InParallel(len(partitions), func(i int) { described[i], errs[i] = DescribeShare(ctx, a.Queues, partitions[i], group) })
	wg.Wait()
	if complete && len(partitions) > 0 { // otherwise records may be waiting in a topic that is not listed
		info.Counts = Counts{}
	}
	retrying, divided := int64(0), true
	for i, p := range partitions {
		part := PartitionInfo{p.Name(), -1, unknownCounts()}
		if errors.Is(errs[i], engine.ErrTopicDeleted) {
			continue
		} else if errs[i] == nil || errors.Is(errs[i], coordinator.ErrGroupNotFound) { // without state, all records are ready
			errs[i] = nil
			c := shareCounts(&described[i])
			part.Start, part.Counts = described[i].Start, Counts{c.Ready, c.InFlight, c.Delayed, c.Blocked, c.Dead, base.FromUnixMillis(c.Oldest)}
			retrying, divided = retrying+c.Retrying, divided && c.Retrying >= 0
		}
		err = cmp.Or(err, errs[i])
		info.add(part.Counts)
		info.Partitions = append(info.Partitions, part)
	}
	if divided && info.Delayed >= 0 {
		info.Retrying, info.Scheduled = retrying, info.Delayed-retrying
	}
	return info, errors.Join(err, deadErr)
}

func shareCounts(i *sharetype.Info) wire.QueueCounts {
	c := wire.QueueCounts{Ready: i.UnreadRecords + i.Available + i.Due, InFlight: i.Acquired, Delayed: i.Delayed - i.Due,
		Blocked: i.InLines, Dead: i.Dead, Oldest: i.Since, Retrying: -1, Scheduled: -1}
	if i.Retrying+i.Scheduled == i.Delayed {
		c.Retrying = i.Retrying - i.DueRetrying
		c.Scheduled = c.Delayed - c.Retrying
	}
	return c
}

// workersTimeout is how long a description waits for the nodes that may have workers.
const workersTimeout = 2 * time.Second

// Workers returns the number of a queue's Go workers and Kafka members, or -1 if a node does not respond.
func (a *Admin) Workers(ctx context.Context, group string) int {
	ctx, cancel := context.WithTimeout(ctx, workersTimeout)
	defer cancel()
	workers, err := a.Queues.Workers(ctx, group)
	if err != nil {
		return -1
	}
	var d coordinator.GroupDescription
	c, err := a.Groups.Service(ctx, false)
	if c != nil && err == nil {
		d, err = c.DescribeGroup(ctx, group)
	}
	if err != nil && !errors.Is(err, coordinator.ErrGroupNotFound) {
		return -1
	}
	return workers + len(d.Members)
}

// DeadLetters returns the part of a queue's dead letter topic that has not been redriven. Its Topic is
// also set after an error.
func (a *Admin) DeadLetters(ctx context.Context, group string) (wire.DeadLetters, error) {
	dead := wire.DeadLetters{Topic: ReadConfig(a.Configs, group).DeadLetterTopic}
	t := a.Catalog.Topic(dead.Topic)
	if t == nil {
		return dead, nil
	}
	for _, p := range t.Partitions() {
		i, err := DescribeShare(ctx, a.Queues, p, RedriveGroup(group)) // has no state before the first redrive
		if err != nil && !IsGone(err) {
			return dead, err
		}
		if n := i.UnreadRecords + i.Available + i.Acquired + i.Delayed; n > 0 {
			dead.Count += n
			dead.Ranges = append(dead.Ranges, wire.OffsetRange{Partition: p.Number, From: int64(i.Start), To: int64(i.End)})
		}
	}
	return dead, nil
}
