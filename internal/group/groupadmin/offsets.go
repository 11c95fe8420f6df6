package groupadmin

import (
	"context"
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
)

// ResetOffsets is SetOffsets with the offsets that to returns, clamped to each partition's range. It covers all
// partitions of topics or, without topics, those that have a committed offset.
func (a *Admin) ResetOffsets(ctx context.Context, group string, to consume.Start, topics []string) (map[base.TopicPartition]base.Offset, error) {
	if err := catalog.ValidateGroupID(group); err != nil {
		return nil, err
	}
	if err := a.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer a.Calls.End()
	tps, err := a.resettable(ctx, group, topics)
	if err != nil {
		return nil, err
	}
	targets := consume.Lookups(to, tps, func(tp base.TopicPartition) (base.Offset, error) {
		part, err := a.Catalog.Find(tp)
		if err != nil {
			return 0, err
		}
		o, err := to.Offset(ctx, part, false)
		if err != nil {
			return 0, err
		}
		low, hw, err := part.LeaderBounds(ctx)
		return min(max(o, low), hw), err
	})
	at := make(map[base.TopicPartition]base.Offset, len(tps))
	offsets := make(map[base.TopicPartition]coordhost.OffsetAndMetadata, len(tps))
	for i, tp := range tps {
		o, err := targets[i]()
		if err != nil {
			return nil, err
		}
		at[tp], offsets[tp] = o, coordhost.OffsetAndMetadata{Offset: o, LeaderEpoch: -1}
	}
	return at, a.SetOffsets(ctx, group, offsets)
}

// resettable returns the partitions of topics or, if topics is empty, those with a committed
// offset.
func (a *Admin) resettable(ctx context.Context, group string, topics []string) ([]base.TopicPartition, error) {
	var tps []base.TopicPartition
	for _, name := range topics {
		t := a.Catalog.Topic(name)
		if t == nil {
			return nil, engine.WithTopic(name, engine.ErrUnknownTopic)
		}
		for n := range t.Partitions() {
			tps = append(tps, base.TopicPartition{Topic: name, Partition: int32(n)})
		}
	}
	if len(topics) > 0 {
		slices.SortFunc(tps, base.TopicPartition.Compare)
		return tps, nil
	}
	c, d, err := a.find(ctx, group)
	if err != nil {
		return nil, err
	}
	if len(d.Members) > 0 { // even if it has no committed offsets
		return nil, &coordinator.GroupError{Group: group, State: d.State, Err: coordinator.ErrNonEmptyGroup}
	}
	committed, _, err := coordhost.FetchCommitted(ctx, c, coordinator.FetchRequest{Group: group}, nil)
	if err != nil {
		return nil, coordhost.MapError(err)
	}
	return sortedKeys(committed), nil
}

// SetOffsets commits offsets for an empty group, and creates the group if necessary.
func (a *Admin) SetOffsets(ctx context.Context, group string, offsets map[base.TopicPartition]coordhost.OffsetAndMetadata) error {
	if err := catalog.ValidateGroupID(group); err != nil {
		return err
	}
	if err := a.Calls.Begin(ctx); err != nil {
		return err
	}
	defer a.Calls.End()
	var list []coordinator.OffsetCommit
	for _, tp := range sortedKeys(offsets) {
		part, err := a.Catalog.Find(tp)
		if err != nil {
			return err
		}
		o := offsets[tp]
		list = append(list, coordinator.OffsetCommit{Topic: tp.Topic, ID: coordinator.TopicID(part.Topic.ID), Partition: tp.Partition,
			Offset: o.Offset, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata})
	}
	c, err := a.Groups.Service(ctx, true)
	if err != nil {
		return err
	}
	if err := a.Groups.Sweep(ctx, c, group); err != nil {
		return coordhost.MapError(err)
	}
	var errs []error
	for part := range coordinator.CommitParts(group, list) {
		results, err := c.ResetOffsets(ctx, coordinator.ResetRequest{Group: group, Offsets: part})
		if err != nil {
			return coordhost.MapError(err)
		}
		for _, r := range results {
			errs = append(errs, coordhost.MapError(r.Err))
		}
	}
	return errors.Join(errs...)
}

// Offsets returns a group's committed offsets, which are empty if the group does not exist.
func (a *Admin) Offsets(ctx context.Context, group string) (map[base.TopicPartition]coordhost.OffsetAndMetadata, error) {
	if err := catalog.ValidateGroupID(group); err != nil {
		return nil, err
	}
	if err := a.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer a.Calls.End()
	c, err := a.Groups.Service(ctx, false)
	if err != nil {
		return nil, err
	}
	if c == nil {
		return map[base.TopicPartition]coordhost.OffsetAndMetadata{}, nil
	}
	m, _, err := coordhost.FetchCommitted(ctx, c, coordinator.FetchRequest{Group: group}, nil)
	return m, coordhost.MapError(err)
}

// DeleteOffsets deletes committed offsets. The failures of single partitions are joined, and do not stop the others.
func (a *Admin) DeleteOffsets(ctx context.Context, group string, tps []base.TopicPartition) error {
	if err := a.Calls.Begin(ctx); err != nil {
		return err
	}
	defer a.Calls.End()
	c, _, err := a.find(ctx, group)
	if err != nil {
		return err
	}
	var errs []error
	n := max(1, coordinator.CommitBytesMax/(len(group)+catalog.TopicNameBytesMax+100)/2) // an added partition takes two records
	for part := range slices.Chunk(slices.SortedFunc(slices.Values(tps), base.TopicPartition.Compare), n) {
		req := coordinator.DeleteRequest{Group: group}
		for _, tp := range part {
			req.Partitions = append(req.Partitions, coordinator.TopicPartitions{Topic: tp.Topic, Partitions: []int32{tp.Partition}})
		}
		results, err := c.DeleteOffsets(ctx, req)
		if len(errs) > 0 && errors.Is(err, coordinator.ErrGroupNotFound) {
			break // the previous request deleted the last offset, and with it the group
		}
		if err != nil {
			return coordhost.MapError(errors.Join(append(errs, err)...))
		}
		for _, r := range results {
			errs = append(errs, coordhost.MapError(r.Err))
		}
	}
	return errors.Join(errs...)
}
