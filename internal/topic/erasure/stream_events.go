package erasure

import (
	"cmp"
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/table/streamcopy"
)

// completeDeletions deletes the events that an interrupted Streams.Delete has only hidden.
func (r *run) completeDeletions(ctx context.Context, p *localPartition) error {
	if !p.Topic.HasStreams() {
		return nil
	}
	found, err := r.o.CompleteDeletions(ctx, p.Partition)
	if found { // each node has waited for the aggregates before
		r.postpone(p, "the deletion of a stream was completed only now, so aggregates may still have its rows")
	}
	return err
}

// cancelDeletedEvents cancels the jobs of each deleted stream of which a queue has copied an event, as it does for a retry.
//
// It runs before dropStreamKeys, because such a job can block the job of the deletion. It runs again afterwards: a running job has
// no copy yet, and may have failed in between. A job that is still running keeps its queue from passing the deletion, whose
// tombstone the run then reports.
func (r *run) cancelDeletedEvents(ctx context.Context) error {
	return r.report.Await(ctx, "canceling the jobs of deleted events", patience, func() (left []string, first error) {
		for i := range r.local {
			p := &r.local[i]
			deleted, err := r.copiedDeletions(p)
			for of, version := range deleted {
				err = cmp.Or(err, r.o.CancelEvents(ctx, of.queue, p.Partition, []byte(of.stream), version))
			}
			if len(deleted) > 0 {
				left = append(left, p.String())
			}
			if err != nil && r.matters(p.Partition) {
				first = cmp.Or(first, fmt.Errorf("%v: %w", p, err))
			}
		}
		return left, first
	})
}

// queuedStream is a stream in a queue.
type queuedStream struct{ queue, stream string }

// copiedDeletions returns the version of the latest deletion for each stream of which a queue has a copy of a deleted event.
func (r *run) copiedDeletions(p *localPartition) (map[queuedStream]int64, error) {
	format := p.Topic.Streams()
	if format == nil {
		return nil, nil
	}
	found := make(map[queuedStream]int64)
	err := r.o.Store.VisitJobCopies(p.At.ID(), func(group string, job *queue.Record) error {
		key, version, err := format.Split(job.Key)
		isEvent := err == nil && job.Value != nil // a redrive can bring any record, and a worker must still learn of a deletion
		if !isEvent {
			return nil
		}
		deleted, err := streamcopy.LastDeletion(p.replica, format.Stream(key).MarkerKey())
		if version < deleted {
			found[queuedStream{group, string(key)}] = deleted
		}
		return err
	})
	return found, err
}
