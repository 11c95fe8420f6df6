package leat

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
)

// ResetGroupOffsets resets the committed offsets of an empty group to the offsets that to returns
// (kafka-consumer-groups --reset-offsets). It covers all partitions of the given topics or, if none
// is given, the partitions that have a committed offset. Out-of-range offsets are clamped. It
// returns the new offsets once they are durable.
//
// If it fails with [ErrGroupNotEmpty] or an error from to, nothing changes. A group that does not
// exist is created if topics are given; otherwise the error is [ErrUnknownGroup].
func (l *Log) ResetGroupOffsets(ctx context.Context, group string, to Start, topics ...string) (map[TopicPartition]Offset, error) {
	if to == nil {
		return nil, &ConfigError{Property: "to", Value: "nil", Rule: "must be a Start, such as Earliest"}
	}
	if err := public(catalog.ValidateGroupID(group)); err != nil {
		return nil, err
	}
	if err := l.begin(ctx); err != nil {
		return nil, err
	}
	defer l.end()
	tps, err := l.resettable(ctx, group, topics)
	if err != nil {
		return nil, err
	}
	at := make(map[TopicPartition]Offset, len(tps))
	offsets := make(map[TopicPartition]OffsetAndMetadata, len(tps))
	for _, tp := range tps {
		part, err := l.findPartition(tp)
		if err != nil {
			return nil, err
		}
		o, err := to.on(l)(ctx, part.entry, false)
		if err != nil {
			return nil, err
		}
		low, hw, err := part.leaderBounds(ctx)
		if err != nil {
			return nil, err
		}
		o = min(max(o, low), hw)
		at[tp], offsets[tp] = o, OffsetAndMetadata{Offset: o, LeaderEpoch: -1}
	}
	return at, l.SetGroupOffsets(ctx, group, offsets)
}

// resettable returns the partitions of topics or, if topics is empty, those with a committed
// offset.
func (l *Log) resettable(ctx context.Context, group string, topics []string) ([]TopicPartition, error) {
	var tps []TopicPartition
	for _, name := range topics {
		t := l.topic(l.catalog.Topic(name))
		if t == nil {
			return nil, topicError(name, ErrUnknownTopic)
		}
		for n := range t.NumPartitions() {
			tps = append(tps, TopicPartition{name, int32(n)})
		}
	}
	if len(topics) > 0 {
		return sorted(tps), nil
	}
	c, err := l.groups.Service(ctx, false)
	if err != nil {
		return nil, err
	}
	d, err := l.describe(ctx, c, group)
	if err != nil {
		return nil, err
	}
	if len(d.Members) > 0 { // even if it has no committed offsets
		return nil, &GroupError{Group: group, State: d.State, Err: ErrGroupNotEmpty}
	}
	committed, _, err := coordhost.FetchCommitted(ctx, c, coordinator.FetchRequest{Group: group}, nil)
	if err != nil {
		return nil, l.mapGroupError(err)
	}
	return sorted(slices.Collect(maps.Keys(publicKeys(committed)))), nil
}

// SetGroupOffsets commits offsets for an empty group, creating the group if necessary.
//
// If it fails with [ErrGroupNotEmpty], [ErrUnknownTopic] or [ErrUnknownPartition], nothing changes.
// Failures of individual offsets are returned as joined [*OffsetError] values.
func (l *Log) SetGroupOffsets(ctx context.Context, group string, offsets map[TopicPartition]OffsetAndMetadata) error {
	if err := public(catalog.ValidateGroupID(group)); err != nil {
		return err
	}
	if err := l.begin(ctx); err != nil {
		return err
	}
	defer l.end()
	var list []coordinator.OffsetCommit
	for _, tp := range sorted(slices.Collect(maps.Keys(offsets))) {
		part, err := l.findPartition(tp)
		if err != nil {
			return err
		}
		o := offsets[tp]
		list = append(list, coordinator.OffsetCommit{Topic: tp.Topic, ID: coordinator.TopicID(part.topic.ID()), Partition: tp.Partition,
			Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata})
	}
	c, err := l.groups.Service(ctx, true)
	if err != nil {
		return err
	}
	if err := l.groups.Sweep(ctx, c, group); err != nil {
		return l.mapGroupError(err)
	}
	var errs []error
	for part := range coordinator.CommitParts(group, list) {
		results, err := c.ResetOffsets(ctx, coordinator.ResetRequest{Group: group, Offsets: part})
		if err != nil {
			return l.mapGroupError(err)
		}
		for _, r := range results {
			errs = append(errs, l.mapGroupError(r.Err))
		}
	}
	return errors.Join(errs...)
}

// GroupOffsets returns a group's committed offsets for existing topics. The result is empty for a
// group that does not exist.
func (l *Log) GroupOffsets(ctx context.Context, group string) (map[TopicPartition]OffsetAndMetadata, error) {
	if err := public(catalog.ValidateGroupID(group)); err != nil {
		return nil, err
	}
	c, end, err := l.existing(ctx)
	if err != nil {
		return nil, err
	}
	defer end()
	if c == nil {
		return map[TopicPartition]OffsetAndMetadata{}, nil
	}
	m, _, err := coordhost.FetchCommitted(ctx, c, coordinator.FetchRequest{Group: group}, nil)
	return publicOffsets(m), l.mapGroupError(err)
}

// DeleteGroupOffsets deletes committed offsets (kafka-consumer-groups --delete-offsets). A
// partition without a committed offset is not an error.
//
// It returns [ErrUnknownGroup], or joined [*OffsetError] values that match [ErrGroupSubscribed] for
// subscribed topics and [ErrUnknownTopic] for partitions that do not exist. The other offsets are
// still deleted.
func (l *Log) DeleteGroupOffsets(ctx context.Context, group string, tps ...TopicPartition) error {
	c, end, err := l.existing(ctx)
	if err != nil {
		return err
	}
	defer end()
	if _, err := l.describe(ctx, c, group); err != nil {
		return err
	}
	var errs []error
	n := max(1, coordinator.CommitBytesMax/(len(group)+catalog.TopicNameBytesMax+100))
	for part := range slices.Chunk(sorted(slices.Clone(tps)), n) {
		req := coordinator.DeleteRequest{Group: group}
		for _, tp := range part {
			req.Partitions = append(req.Partitions, coordinator.TopicPartitions{Topic: tp.Topic, Partitions: []int32{tp.Partition}})
		}
		results, err := c.DeleteOffsets(ctx, req)
		if len(errs) > 0 && errors.Is(err, coordinator.ErrGroupNotFound) {
			break // the previous request deleted the last offset, and with it the group
		}
		if err != nil {
			return l.mapGroupError(errors.Join(append(errs, err)...))
		}
		for _, r := range results {
			errs = append(errs, l.mapGroupError(r.Err))
		}
	}
	return errors.Join(errs...)
}
