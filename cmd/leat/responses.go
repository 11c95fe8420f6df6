package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/base"
)

// Package kadm returns whatever a response lists. The functions here turn an omission into an
// error, so that no command reports it as empty or successful.

// missingResults returns an error for each of names that has no entry in results.
func missingResults[V any](kind string, names []string, results map[string]V) error {
	var errs []error
	for _, name := range names {
		if _, ok := results[name]; !ok {
			errs = append(errs, annotate(admin.ErrNoResult, "", "%s %q", kind, name))
		}
	}
	return errors.Join(errs...)
}

// topicError returns an error if the metadata of a topic does not describe its partitions. A
// partition that only lacks a leader is described.
func topicError(d *kadm.TopicDetail) error {
	err := d.Err
	if err == nil && len(d.Partitions) == 0 {
		err = admin.ErrNoResult
	}
	for _, p := range d.Partitions {
		if err == nil && p.Err != nil && len(p.Replicas) == 0 {
			err = fmt.Errorf("partition %d: %w", p.Partition, p.Err)
		}
	}
	return annotate(err, "", "topic %q", d.Topic)
}

// allTopics returns the metadata of all topics, internal ones included. If some are not
// described, it returns the others and an error; without any metadata the result is nil.
func allTopics(ctx context.Context, adm *kadm.Client) (kadm.TopicDetails, error) {
	m, err := adm.Metadata(ctx)
	if err != nil {
		return nil, err
	}
	if len(m.Brokers) == 0 {
		return nil, admin.ErrNoBrokers
	}
	var errs []error
	for _, d := range m.Topics.Sorted() {
		if err := topicError(&d); err != nil {
			errs = append(errs, err)
			delete(m.Topics, d.Topic)
		}
	}
	return m.Topics, errors.Join(errs...)
}

// listBrokers returns the ids of the live brokers, at least one.
func listBrokers(ctx context.Context, adm *kadm.Client) ([]int32, error) {
	brokers, err := adm.ListBrokers(ctx)
	if err == nil && len(brokers) == 0 {
		err = admin.ErrNoBrokers
	}
	return brokers.NodeIDs(), err
}

// listOffsets calls one of kadm's functions that list offsets, and returns an error unless the
// result has an offset for each of the partitions.
func listOffsets(ctx context.Context, partitions map[string][]int32, list func(context.Context, ...string) (kadm.ListedOffsets, error)) (kadm.ListedOffsets, error) {
	topics := slices.Sorted(maps.Keys(partitions))
	offsets, listErr := list(ctx, topics...)
	for _, topic := range topics {
		if o, ok := offsets.Lookup(topic, -1); ok { // kadm reports a topic error as partition -1
			return nil, annotate(o.Err, "", "topic %q", topic)
		}
		for _, n := range partitions[topic] {
			o, ok := offsets.Lookup(topic, n)
			if o.Err == nil && (!ok || o.Offset < 0) {
				if o.Err = listErr; o.Err == nil {
					o.Err = admin.ErrNoResult
				}
			}
			if o.Err != nil {
				return nil, annotate(o.Err, "", "topic %q partition %d", topic, n)
			}
		}
	}
	return offsets, nil
}

// partitionBounds holds the log start offsets and high watermarks of partitions.
type partitionBounds struct{ starts, ends admin.Offsets }

// listBounds queries the leaders of partitions, for at most half of the remaining time.
func listBounds(ctx context.Context, client *kgo.Client, leaders map[base.TopicPartition]int32) (b partitionBounds) {
	ctx, cancel := halfOfRest(ctx)
	defer cancel()
	var starts sync.WaitGroup
	starts.Go(func() { b.starts = admin.ListOffsets(ctx, client, maps.All(leaders), admin.Earliest, false) })
	b.ends = admin.ListOffsets(ctx, client, maps.All(leaders), admin.Latest, false)
	starts.Wait()
	return b
}

// of returns the offsets of a partition. Each is -1 if it is unknown, and err then says why.
func (b *partitionBounds) of(tp base.TopicPartition) (start, end int64, err error) {
	first, last := b.starts.Of(tp.Topic, tp.Partition), b.ends.Of(tp.Topic, tp.Partition)
	return first.Offset(), last.Offset(), annotate(cmp.Or(last.Err, first.Err), "", "topic %q partition %d", tp.Topic, tp.Partition)
}

// unknownOffsets counts the partitions that a result lacks offsets for.
type unknownOffsets struct {
	partitions int
	first      error
}

// add counts a partition unless err is nil.
func (u *unknownOffsets) add(err error) {
	if err != nil {
		u.partitions, u.first = u.partitions+1, cmp.Or(u.first, err)
	}
}

func (u *unknownOffsets) err() error {
	return annotate(u.first, "", "offsets of %d partitions are unknown", u.partitions)
}
