package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// QueueInfo describes a queue.
type QueueInfo struct {
	Group  string
	Config QueueConfig
	// QueueCounts sums up the partitions. If one of them is unknown, so are the counts, and Oldest covers the others.
	QueueCounts
	// DeadLetters is the number of records in the dead letter topic that [Log.Redrive] has not covered, or -1 if
	// it is unknown. It includes any records that others write to the topic.
	DeadLetters int64
	// Partitions are sorted by topic and number.
	Partitions []QueuePartitionInfo
}

// QueuePartitionInfo describes a queue in one partition.
type QueuePartitionInfo struct {
	TopicPartition
	// Start is the offset of the first record that is not finished, or -1 if it is unknown.
	Start Offset
	QueueCounts
}

// QueueCounts counts the unfinished records of a queue by state. Each count is -1 if it is unknown.
//
// The counts of a long backlog are estimates. In each partition, transaction markers count as records after
// the first 10,000 unread batches, and due records as delayed after the first 10,000.
type QueueCounts struct {
	// Ready records wait for a worker. The count includes delayed records that no worker has read yet.
	Ready int64
	// InFlight records are held by workers.
	InFlight int64
	// Delayed records wait for their time or their next attempt.
	Delayed int64
	// Blocked records wait for an earlier record with the same key or, with [QueueConfig.ReadCommitted], for the end
	// of a transaction that has written an earlier record.
	Blocked int64
	// Dead records wait to be moved to the dead letter topic.
	Dead int64
	// Oldest is the time since which the oldest record that could run now has waited for a worker: its timestamp,
	// or the end of its delay or backoff. It is zero if no such record is known.
	Oldest time.Time
}

func unknownQueueCounts() QueueCounts {
	return QueueCounts{Ready: -1, InFlight: -1, Delayed: -1, Blocked: -1, Dead: -1}
}

func (c *QueueCounts) add(o QueueCounts) {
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

// beginQueueCall is begin for a call that concerns one queue.
func (l *Log) beginQueueCall(ctx context.Context, group string) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	err := cmp.Or(public(catalog.ValidateGroupID(group)), l.queues.CheckQueues())
	if err != nil {
		l.end()
	}
	return err
}

// Queues returns the sorted group names of all queues, including the share groups of Kafka clients.
func (l *Log) Queues(ctx context.Context) ([]string, error) {
	if err := l.begin(ctx); err != nil {
		return nil, err
	}
	defer l.end()
	groups := make(map[string]bool)
	for _, group := range l.configs.AllConfigured(raftmeta.ResourceGroup) {
		if l.hasQueueConfig(group) {
			groups[group] = true
		}
	}
	if err := l.eachShare(ctx, shareablePartitions(l.allTopics()), func(_ *Partition, group string) { groups[group] = true }); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(groups)), isRedriveGroup), nil
}

// DescribeQueue describes a group's queue. Each partition is described at its own point in time. It returns
// [ErrUnknownGroup] or [ErrNoQueues].
//
// If a partition or the dead letter topic is corrupt, or unavailable until ctx is done or the request times out,
// DescribeQueue returns an error along with what is known. Unknown values are -1.
func (l *Log) DescribeQueue(ctx context.Context, group string) (QueueInfo, error) {
	info := QueueInfo{Group: group, QueueCounts: unknownQueueCounts(), DeadLetters: -1}
	if err := l.beginQueueCall(ctx, group); err != nil {
		return info, err
	}
	defer l.end()
	info.Config = l.queueConfig(group)
	partitions, err := l.registeredPartitions(ctx, group)
	if err = cmp.Or(err, l.checkQueue(group, partitions)); err != nil {
		return info, err
	}
	var deadErr error
	var wg sync.WaitGroup
	wg.Go(func() {
		dead, err := l.deadLetters(ctx, group)
		if deadErr = err; err == nil {
			info.DeadLetters = dead.Count
		}
	})
	described, errs := make([]share.Info, len(partitions)), make([]error, len(partitions))
	inParallel(len(partitions), func(i int) { described[i], errs[i] = partitions[i].describeShare(ctx, group) })
	wg.Wait()
	info.QueueCounts = QueueCounts{}
	for i, p := range partitions {
		part := QueuePartitionInfo{p.name(), -1, unknownQueueCounts()}
		if errors.Is(errs[i], ErrTopicDeleted) {
			continue
		} else if errs[i] == nil || errors.Is(errs[i], ErrUnknownGroup) { // without state, all records are ready
			errs[i] = nil
			c := shareCounts(&described[i])
			part.Start, part.QueueCounts = described[i].Start, QueueCounts{c.Ready, c.InFlight, c.Delayed, c.Blocked, c.Dead, timestamp(c.Oldest)}
		}
		err = cmp.Or(err, errs[i])
		info.add(part.QueueCounts)
		info.Partitions = append(info.Partitions, part)
	}
	return info, errors.Join(err, deadErr)
}

// DeleteQueue deletes a group's queue with its progress, delayed jobs and settings, even if they are corrupt.
// The topics stay, including the dead letter topic.
//
// It returns [ErrUnknownGroup], [ErrNoQueues], or [ErrGroupNotEmpty] while the queue has a Kafka member, or a
// worker on any node. After any other error a part may be deleted; call it again.
func (l *Log) DeleteQueue(ctx context.Context, group string) error {
	if err := l.beginQueueCall(ctx, group); err != nil {
		return err
	}
	defer l.end()
	partitions, err := l.registeredPartitions(ctx, group)
	if err = cmp.Or(err, l.checkQueue(group, partitions)); err != nil {
		return err
	}
	// Settings outlive their group, and a consumer group may have taken the name since.
	if err := l.registerQueue(ctx, group); err != nil {
		return err
	}
	if err := l.DeleteGroup(ctx, group); err != nil {
		return err
	}
	return l.mapError(l.configs.AlterConfigured(ctx, groupResource(group), func(now map[string]string) (map[string]string, error) {
		next := maps.Clone(now)
		for name := range new(QueueConfig).texts() {
			delete(next, name)
		}
		return next, nil
	}))
}

// hasQueueConfig reports whether a group was configured as a queue, even if it has read no topic.
func (l *Log) hasQueueConfig(group string) bool {
	_, ok := l.configs.Configured(groupResource(group))[properties.ShareKeep]
	return ok
}

// checkQueue returns ErrUnknownGroup if a group with these partitions is not a queue.
func (l *Log) checkQueue(group string, partitions []*Partition) error {
	if len(partitions) == 0 && !l.hasQueueConfig(group) {
		return fmt.Errorf("%w: no queue %q", ErrUnknownGroup, group)
	}
	return nil
}

// registeredPartitions returns the partitions in which a share group may have state, sorted. It asks only the
// group's coordinator.
func (l *Log) registeredPartitions(ctx context.Context, group string) ([]*Partition, error) {
	c, err := l.groups.Service(ctx, false)
	if c == nil || err != nil {
		return nil, err
	}
	names, err := c.ShareTopics(ctx, group)
	var topics []*Topic
	for _, name := range names {
		if t := l.topic(l.catalog.Topic(name)); t != nil {
			topics = append(topics, t)
		}
	}
	return shareablePartitions(topics), l.mapGroupError(err)
}

// sharedPartitions returns the partitions in which a share group has state, sorted.
func (l *Log) sharedPartitions(ctx context.Context, group string) (partitions []*Partition, err error) {
	registered, err := l.registeredPartitions(ctx, group) // other topics may be unavailable
	if err != nil {
		return nil, err
	}
	err = l.eachShare(ctx, registered, func(p *Partition, name string) {
		if name == group {
			partitions = append(partitions, p)
		}
	})
	return partitions, err
}

func shareablePartitions(topics []*Topic) (all []*Partition) {
	for _, t := range topics {
		if !catalog.IsInternal(t.entry.Name) {
			all = append(all, t.partitions()...)
		}
	}
	return all
}

// eachShare calls fn for the share partitions in the partitions, in order.
func (l *Log) eachShare(ctx context.Context, all []*Partition, fn func(p *Partition, group string)) error {
	for chunk := range slices.Chunk(all, parallelSharesMax) {
		groups, errs := make([][]store.ShareGroup, len(chunk)), make([]error, len(chunk))
		inParallel(len(chunk), func(i int) { groups[i], errs[i] = l.queues.ShareGroups(ctx, chunk[i].entry.At) })
		for i, p := range chunk {
			if err := cmp.Or(ctx.Err(), p.mapError(errs[i])); err != nil && !errors.Is(err, ErrTopicDeleted) {
				return err
			}
			for _, g := range groups[i] {
				fn(p, g.Name)
			}
		}
	}
	return nil
}

// registerQueue creates a share group, and its state in the partitions of the topics, where they are missing.
func (l *Log) registerQueue(ctx context.Context, group string, topics ...string) error {
	c, err := l.groups.Service(ctx, true)
	if err != nil {
		return err
	}
	if err := c.RegisterShareGroup(ctx, group, topics); err != nil {
		return l.mapGroupError(err)
	}
	return l.mapError(l.queues.EnableQueues(ctx)) // the coordinator has, but this node may not know yet
}

// alterShare returns the errors of the engine; see shareError.
func (p *Partition) alterShare(ctx context.Context, group string, c share.Change) error {
	leader, err := p.topic.log.queues.Share(p.entry.At, group)
	if err != nil {
		return err
	}
	return leader.Alter(ctx, c)
}

// describeShare returns ErrUnknownGroup, along with a description, for a partition without state.
func (p *Partition) describeShare(ctx context.Context, group string) (info share.Info, err error) {
	leader, err := p.topic.log.queues.Share(p.entry.At, group)
	if err == nil {
		info, err = leader.Describe(ctx)
	}
	if err == nil && !info.Exists {
		err = share.ErrNoState
	} else if err != nil {
		info = share.Info{}
	}
	return info, p.shareError(group, err)
}

// shareError is mapError for the errors of a share partition.
func (p *Partition) shareError(group string, err error) error {
	if errors.Is(err, share.ErrNoState) {
		err = fmt.Errorf("%w: queue %q was deleted", ErrUnknownGroup, group)
	}
	return p.mapError(err)
}

// isQueueGone reports whether err means that a queue's state in a partition was deleted.
func isQueueGone(err error) bool {
	return errors.Is(err, ErrTopicDeleted) || errors.Is(err, ErrUnknownGroup)
}
