package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat/internal/admin"
)

// Package kadm returns whatever a response lists. The functions here turn an omission into an
// error, so that no command reports it as empty or successful.

// errNoBrokers is returned for a Metadata response without content.
var errNoBrokers = errors.New("the Metadata response lists no brokers")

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
		return nil, errNoBrokers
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
		err = errNoBrokers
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
