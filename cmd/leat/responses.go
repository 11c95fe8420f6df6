package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
)

// Package kadm returns whatever a response lists. The functions here turn an omission into an
// error, so that no command reports it as empty or successful.

// missingResults returns an error for each of names that has no entry in results.
func missingResults[V any](kind string, names []string, results map[string]V) error {
	var errs []error
	for _, name := range names {
		if _, ok := results[name]; !ok {
			errs = append(errs, annotate(adminclient.ErrNoResult, "", "%s %q", kind, name))
		}
	}
	return errors.Join(errs...)
}

// topicError returns an error if the metadata of a topic does not describe its partitions. A
// partition that only lacks a leader is described.
func topicError(d *kadm.TopicDetail) error {
	err := d.Err
	if err == nil && len(d.Partitions) == 0 {
		err = adminclient.ErrNoResult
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
		return nil, adminclient.ErrNoBrokers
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
		err = adminclient.ErrNoBrokers
	}
	return brokers.NodeIDs(), err
}

// listOffsets is adminclient.ListOffsets, but fails unless it has a result for each of the partitions.
func listOffsets(ctx context.Context, client *kgo.Client, partitions map[string][]int32, time int64, committed bool) (adminclient.Offsets, error) {
	offsets := adminclient.ListOffsets(ctx, client, adminclient.AtAnyLeader(partitions), time, committed)
	for _, topic := range slices.Sorted(maps.Keys(partitions)) {
		for _, n := range partitions[topic] {
			if err := offsets.Of(topic, n).Err; err != nil {
				if !errors.As(err, new(*kerr.Error)) {
					err = cmp.Or(ctx.Err(), err) // callers report timeouts and interrupts as such
				}
				return nil, annotate(err, "", "topic %q partition %d", topic, n)
			}
		}
	}
	return offsets, nil
}

// listBounds is adminclient.ListBounds for at most half of the remaining time.
func listBounds(ctx context.Context, client *kgo.Client, leaders map[base.TopicPartition]int32) adminclient.Bounds {
	ctx, cancel := adminclient.HalfOfRest(ctx)
	defer cancel()
	return adminclient.ListBounds(ctx, client, maps.All(leaders))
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
