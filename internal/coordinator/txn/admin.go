package txn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
)

// Description is the state of a transactional id.
type Description struct {
	TransactionalID string
	// Producer is the current owner of the id.
	Producer Producer
	State    State
	Timeout  time.Duration
	// Started is when the last transaction began, or zero if the producer has begun none.
	Started time.Time
	// Partitions are the partitions of an open or ending transaction, ascending. The caller must
	// not modify them.
	Partitions []base.TopicPartition
}

// Describe returns the state of a transactional id. It fails with a *TransactionError wrapping
// ErrNotFound, or with a *RequestError.
func (c *Coordinator) Describe(ctx context.Context, transactionalID string) (Description, error) {
	return submitForID(ctx, c, transactionalID, false, func(cy *cycle, _ int64) (Description, error) {
		t := cy.ids[transactionalID]
		if t == nil {
			return Description{}, newTransactionError(transactionalID, nil, nil, ErrNotFound, "")
		}
		return t.describe(), nil
	})
}

func (t *transaction) describe() Description {
	d := Description{TransactionalID: t.id, Producer: t.producer, State: t.state, Timeout: t.timeout, Partitions: t.partitions}
	if t.started != none {
		d.Started = time.UnixMilli(t.started)
	}
	return d
}

// InProgress returns the partitions of the open and ending transactions of a partition of __transaction_state, by producer
// id. Unlike List, it fails if this node does not coordinate the partition.
func (c *Coordinator) InProgress(ctx context.Context, partition int32) (map[int64][]base.TopicPartition, error) {
	type byProducer = map[int64][]base.TopicPartition
	return confirmed(ctx, c, partition, eventloop.Submit[*cycle, byProducer], func(cy *cycle) (byProducer, error) {
		found := make(byProducer)
		for _, t := range cy.ids {
			if t.state == StateOngoing || t.state.preparing() {
				found[t.producer.ID] = t.partitions
			}
		}
		return found, nil
	})
}

// Committing returns the producer ids of the committed transactions of a partition of __transaction_state whose markers are
// still being written. It fails if this node does not coordinate the partition.
func (c *Coordinator) Committing(ctx context.Context, partition int32) ([]int64, error) {
	return confirmed(ctx, c, partition, eventloop.Submit[*cycle, []int64], func(cy *cycle) (ids []int64, _ error) {
		for _, t := range cy.preparing {
			if t.state.committing() {
				ids = append(ids, t.producer.ID)
			}
		}
		return ids, nil
	})
}

// ListFilter selects the transactional ids that List returns. Empty fields match all ids.
type ListFilter struct {
	// States are Kafka's state names.
	States      []string
	ProducerIDs []int64
	// LongerThan matches ids whose last transaction began more than this long ago and, as in Kafka,
	// ids that have begun none. Nil matches all.
	LongerThan *time.Duration
	// Pattern is a regular expression that must match the whole id. The syntax is RE2, as in Kafka.
	Pattern string
}

// ListResult is the result of List.
type ListResult struct {
	// Transactions are ordered by transactional id.
	Transactions []Description
	// UnknownStates are the entries of ListFilter.States that are not valid state names.
	UnknownStates []string
}

// listConcurrency is the number of partitions that List reads concurrently. A partition that is not
// loaded yet blocks on its log.
const listConcurrency = 8

// List returns the transactional ids that this node coordinates. It loads each partition of
// __transaction_state that this node leads and has not loaded yet. It fails with ErrPattern.
func (c *Coordinator) List(ctx context.Context, filter ListFilter) (ListResult, error) {
	listed := ListResult{Transactions: []Description{}}
	for _, s := range filter.States {
		if !slices.Contains(stateNames[:], s) {
			listed.UnknownStates = append(listed.UnknownStates, s)
		}
	}
	pattern, err := eventloop.CompilePattern(filter.Pattern)
	if err != nil {
		return ListResult{}, fmt.Errorf("%w: %w", ErrPattern, err)
	}
	lists, errs := make([][]Description, c.opts.Partitions), make([]error, c.opts.Partitions)
	var asked errgroup.Group
	asked.SetLimit(listConcurrency)
	for p := range c.opts.Partitions {
		asked.Go(func() error {
			lists[p], errs[p] = confirmed(ctx, c, p, eventloop.Submit[*cycle, []Description], func(cy *cycle) ([]Description, error) { return cy.list(&filter, pattern), nil })
			return nil
		})
	}
	_ = asked.Wait() // errors are in errs
	for p, failed := range errs {
		if failed != nil && !errors.Is(failed, ErrNotCoordinator) {
			err = cmp.Or(err, failed)
		}
		listed.Transactions = append(listed.Transactions, lists[p]...)
	}
	slices.SortFunc(listed.Transactions, func(a, b Description) int { return strings.Compare(a.TransactionalID, b.TransactionalID) })
	return listed, err
}

func (cy *cycle) list(filter *ListFilter, pattern *regexp.Regexp) (list []Description) {
	for id, t := range cy.ids {
		if len(filter.States) > 0 && !slices.Contains(filter.States, t.state.String()) ||
			len(filter.ProducerIDs) > 0 && !slices.Contains(filter.ProducerIDs, t.producer.ID) ||
			filter.LongerThan != nil && time.Duration(cy.nowMs()-t.started)*time.Millisecond <= *filter.LongerThan ||
			filter.Pattern != "" && !pattern.MatchString(id) {
			continue
		}
		list = append(list, t.describe())
	}
	return list
}
