package coordinator

import (
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// SharePartitions reaches the leaders of the partitions that share groups consume. A leader stores
// the state of each share partition (KIP-932), which is one group's progress in one partition. The
// coordinator decides only when that state is created, reset and deleted.
//
// # State epochs
//
// A call can reach a leader late, for example from a deposed coordinator. Every change therefore
// has a state epoch, which is positive and grows for each group id, even when the group is deleted
// and created again. The leader stores the epoch with the state, and keeps it after Delete. It
// rejects a change whose epoch is below the stored one, and otherwise stores that epoch, even if
// Delete finds no state. A Create that finds state succeeds and changes nothing, whatever its epoch, and
// so does a Reset with the epoch of that state. Every change may therefore be repeated.
//
// # Calls
//
// Create, Reset, Delete and Describe return one result for each partition, in order. They should
// call the leaders concurrently and follow leader changes, and must return when ctx is done, with
// the results that they have by then. A nil error means that the change is durable. After any other
// result the outcome is unknown; clients see it as ErrNotAvailable, and retry.
//
// All methods must be safe for concurrent use. None is called on an event loop of the coordinator,
// so they may append to any topic.
type SharePartitions interface {
	// Enable durably raises the stored format, so that no build without share groups opens the data.
	// The coordinator calls it before each request that may create a share
	// group. It must be cheap after its first success.
	Enable(ctx context.Context) error
	// StoreDefaults durably stores the defaults of a queue, except for the settings that the group already has. The
	// coordinator calls it after Enable, and before it creates the group.
	StoreDefaults(ctx context.Context, group string) error
	// HasWorker reports whether the group has an in-process worker on any node that is not fenced.
	HasWorker(ctx context.Context, group string) (bool, error)
	// Create creates the state of the partitions that have none.
	Create(ctx context.Context, change ShareChange) []error
	// Reset discards the state of the partitions, including acquired and delayed records, and
	// restarts delivery at the given offsets. An offset outside the log means its nearer end.
	Reset(ctx context.Context, change ShareChange) []error
	// Delete deletes the state of the partitions. It ignores ShareStart.Offset.
	Delete(ctx context.Context, change ShareChange) []error
	// Describe returns the group's progress in partitions of one topic, including those without state.
	Describe(ctx context.Context, group string, partitions TopicPartitions) []ShareProgress
}

// ShareChange is a change to a share group's state in partitions of one topic.
type ShareChange struct {
	Group string
	// Topic and ID identify the topic. A later topic of the same name must not be changed.
	Topic string
	ID    TopicID
	// Epoch is the state epoch; see SharePartitions.
	Epoch int64
	// Partitions are distinct, and there is at least one.
	Partitions []ShareStart
}

// ShareStart is the offset at which delivery starts in one partition.
type ShareStart struct {
	Partition int32
	// Offset is ShareStartConfigured or ShareStartEarliest for Create, and not negative for Reset.
	Offset base.Offset
}

// Start offsets that the partition leader resolves.
const (
	// ShareStartConfigured applies the group's share.auto.offset.reset.
	ShareStartConfigured base.Offset = -1
	// ShareStartEarliest is the log start offset. It is used for a partition that was added after
	// the group began to consume the topic, so that none of its records are skipped.
	ShareStartEarliest base.Offset = -2
)

// ShareProgress is a share group's progress in one partition. Unknown values are -1.
type ShareProgress struct {
	// StartOffset is the offset of the first record that is not finished.
	StartOffset base.Offset
	LeaderEpoch base.LeaderEpoch
	// Lag is the number of records below the high watermark that are not finished.
	Lag int64
	// Counts is set if Lag is known. Unlike Lag, it excludes transaction markers.
	Counts wire.QueueCounts
	// NoState reports that the group has no state in the partition. The progress is then that of a group
	// at the log start.
	NoState bool
	// Err, if not nil, is why the progress is unknown.
	Err error
}

// NoShareProgress returns the progress of a partition in a topic that a group does not read.
func NoShareProgress() ShareProgress {
	return ShareProgress{StartOffset: base.NoOffset, LeaderEpoch: -1, Lag: -1}
}

// checkShareSupported returns ErrShareUnsupported unless share groups can be used.
func (c *Coordinator) checkShareSupported() error {
	if c.opts.Share.Partitions == nil {
		return ErrShareUnsupported
	}
	return nil
}

// enableShare must succeed before a share group is created, and gives a new one its defaults. Enabling rules out a
// rollback, so it first checks that the group exists or can be created.
func (c *Coordinator) enableShare(ctx context.Context, group string) error {
	if err := c.checkShareSupported(); err != nil {
		return err
	}
	isNew, err := submitConfirmed(ctx, c, c.PartitionFor(group), func(t *tx) (bool, error) {
		if t.shares[group] == nil && t.groups[group] == nil {
			return true, t.checkNewGroup(group)
		}
		_, err := t.findShare(group)
		return false, err
	}, func(bool) bool { return false })
	if err != nil {
		return err
	}
	err = c.opts.Share.Partitions.Enable(ctx)
	if err == nil && isNew {
		err = c.opts.Share.Partitions.StoreDefaults(ctx, group)
	}
	if err != nil {
		return fmt.Errorf("%w: enabling share groups: %w", ErrNotAvailable, err)
	}
	return nil
}

// checkNoWorker returns a *GroupError wrapping ErrNonEmptyGroup if a share group has an in-process worker.
func (c *Coordinator) checkNoWorker(ctx context.Context, group string) error {
	found, err := c.opts.Share.Partitions.HasWorker(ctx, group)
	if err != nil {
		return fmt.Errorf("%w: looking for workers: %w", ErrNotAvailable, err)
	} else if found {
		return &GroupError{Group: group, State: StateEmpty, Detail: "the queue has a worker", Err: ErrNonEmptyGroup}
	}
	return nil
}
