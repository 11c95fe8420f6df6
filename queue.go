package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// QueueInfo describes a queue.
type QueueInfo struct {
	Group  string
	Config QueueConfig
	// QueueCounts sums up the partitions.
	QueueCounts
	// DeadLetters is the number of offsets in the dead letter topic that [Log.Redrive] has not covered. Like
	// a consumer's lag it includes transaction markers, and any records that others write to the topic.
	DeadLetters int64
	// Partitions are sorted by topic and number.
	Partitions []QueuePartitionInfo
}

// QueuePartitionInfo describes a queue in one partition.
type QueuePartitionInfo struct {
	TopicPartition
	// Start is the offset of the first record that is not finished.
	Start Offset
	QueueCounts
}

// QueueCounts counts the unfinished records of a queue by state.
type QueueCounts struct {
	// Ready records wait for a worker. The count includes the offsets that the queue has not read yet, even
	// if they turn out to be delayed records, transaction markers or compacted. In a cluster, each transaction
	// with [Tx.Ack] or dead letters adds a marker.
	Ready int64
	// InFlight records are held by workers.
	InFlight int64
	// Delayed records wait for their time or their next attempt, or have just become due.
	Delayed int64
	// Blocked records wait for an earlier record with the same key.
	Blocked int64
	// Dead records wait to be moved to the dead letter topic.
	Dead int64
	// Oldest is the timestamp of the first unfinished record, or zero if there is none.
	Oldest time.Time
}

func (c *QueueCounts) add(o QueueCounts) {
	c.Ready += o.Ready
	c.InFlight += o.InFlight
	c.Delayed += o.Delayed
	c.Blocked += o.Blocked
	c.Dead += o.Dead
	if c.Oldest.IsZero() || !o.Oldest.IsZero() && o.Oldest.Before(c.Oldest) {
		c.Oldest = o.Oldest
	}
}

// beginQueueCall is begin for a call that concerns one queue.
func (l *Log) beginQueueCall(ctx context.Context, group string) error {
	if err := l.begin(ctx); err != nil {
		return err
	}
	err := cmp.Or(validateGroupID(group), l.queues.CheckQueues())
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
	if err := l.eachShare(ctx, l.catalog.all(), func(_ *Partition, group string) { groups[group] = true }); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(groups)), isRedriveGroup), nil
}

// DescribeQueue describes a group's queue. Each partition is described at its own point in time. It returns
// [ErrUnknownGroup] or [ErrNoQueues].
func (l *Log) DescribeQueue(ctx context.Context, group string) (QueueInfo, error) {
	if err := l.beginQueueCall(ctx, group); err != nil {
		return QueueInfo{}, err
	}
	defer l.end()
	partitions, err := l.queuePartitions(ctx, group)
	if err != nil {
		return QueueInfo{}, err
	}
	info := QueueInfo{Group: group, Config: l.queueConfig(group)}
	for _, p := range partitions {
		i, err := p.describeShare(ctx, group)
		if isQueueGone(err) {
			continue
		} else if err != nil {
			return QueueInfo{}, err
		}
		counts := QueueCounts{Ready: i.Unread + i.Available, InFlight: i.Acquired, Delayed: i.Delayed, Blocked: i.InLines, Dead: i.Dead, Oldest: timestamp(i.Oldest)}
		info.add(counts)
		info.Partitions = append(info.Partitions, QueuePartitionInfo{p.name(), i.Start, counts})
	}
	dead, err := l.deadLetters(ctx, group)
	if err != nil {
		return QueueInfo{}, err
	}
	info.DeadLetters = dead.Count()
	return info, nil
}

// DeleteQueue deletes a group's queue with its progress, delayed jobs and settings. The topics stay,
// including the dead letter topic. It returns [ErrUnknownGroup], [ErrNoQueues], or [ErrGroupNotEmpty] while
// the queue has a Kafka member, or a worker on any node. After any other error a part may be deleted; call it again.
func (l *Log) DeleteQueue(ctx context.Context, group string) error {
	if err := l.beginQueueCall(ctx, group); err != nil {
		return err
	}
	defer l.end()
	if _, err := l.queuePartitions(ctx, group); err != nil {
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

func (l *Log) hasWorker(group string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.children {
		if w, ok := c.(*Worker); ok && w.group == group {
			return true
		}
	}
	return false
}

// hasQueueConfig reports whether a group was configured as a queue, even if it has read no topic.
func (l *Log) hasQueueConfig(group string) bool {
	_, ok := l.configs.Configured(groupResource(group))[properties.ShareKeep]
	return ok
}

// queuePartitions is sharedPartitions, but returns ErrUnknownGroup for a group that is not a queue.
func (l *Log) queuePartitions(ctx context.Context, group string) ([]*Partition, error) {
	partitions, err := l.sharedPartitions(ctx, group)
	if err == nil && len(partitions) == 0 && !l.hasQueueConfig(group) {
		err = fmt.Errorf("%w: no queue %q", ErrUnknownGroup, group)
	}
	return partitions, err
}

// sharedPartitions returns the partitions in which a share group has state, sorted.
func (l *Log) sharedPartitions(ctx context.Context, group string) (partitions []*Partition, err error) {
	c, err := l.groups.service(ctx, false)
	if c == nil || err != nil {
		return nil, err
	}
	names, err := c.ShareTopics(ctx, group) // other topics may be unavailable
	if err != nil {
		return nil, l.mapGroupError(err)
	}
	var topics []*Topic
	for _, name := range names {
		if t := l.catalog.topic(name); t != nil {
			topics = append(topics, t)
		}
	}
	err = l.eachShare(ctx, topics, func(p *Partition, name string) {
		if name == group {
			partitions = append(partitions, p)
		}
	})
	return partitions, err
}

// eachShare calls fn for the share partitions of the topics, in order.
func (l *Log) eachShare(ctx context.Context, topics []*Topic, fn func(p *Partition, group string)) error {
	var all []*Partition
	for _, t := range topics {
		if !isInternalTopic(t.name) {
			all = append(all, t.state.Load().partitions...)
		}
	}
	for chunk := range slices.Chunk(all, parallelSharesMax) {
		groups, errs := make([][]store.ShareGroup, len(chunk)), make([]error, len(chunk))
		inParallel(len(chunk), func(i int) { groups[i], errs[i] = l.queues.ShareGroups(ctx, chunk[i].at) })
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
	c, err := l.groups.service(ctx, true)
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
	leader, err := p.topic.log.queues.Share(p.at, group)
	if err != nil {
		return err
	}
	return leader.Alter(ctx, c)
}

func (p *Partition) describeShare(ctx context.Context, group string) (info share.Info, err error) {
	leader, err := p.topic.log.queues.Share(p.at, group)
	if err == nil {
		info, err = leader.Describe(ctx)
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
