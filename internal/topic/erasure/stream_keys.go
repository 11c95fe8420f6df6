package erasure

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
)

// dropStreamKeys removes the tombstones of deleted streams before DeleteRetention has passed, because the key of a stream is often
// personal data. So it does for the aggregates of streams, whose rows tend to have the same keys.
//
// It removes only the tombstones that all known readers have passed, and waits a moment for those that are behind. It runs after
// the compaction that has removed the events, so a reader that starts later has nothing to be told.
func (r *run) dropStreamKeys(ctx context.Context) error {
	var first error
	var waiting []*localPartition
	for i := range r.local {
		p := &r.local[i]
		if p.kept.Count == 0 || r.o.Maintenance.HasChosenDeleteRetention(p.Topic) {
			continue
		}
		foldsStreams, err := r.o.FoldsStreams(ctx, p.Topic)
		first = cmp.Or(first, err)
		if foldsStreams || p.Topic.HasStreams() {
			waiting = append(waiting, p)
		}
	}
	if len(waiting) == 0 {
		return first
	}
	if err := r.awaitPassed(ctx, waiting); err != nil {
		return err
	}
	return cmp.Or(first, r.each(ctx, "removing the keys of deleted streams", func(ctx context.Context, p *localPartition) error {
		if p.passed == 0 {
			return nil
		}
		if err := r.o.Maintenance.DropTombstones(ctx, p.Partition, p.passed); err != nil {
			return err
		}
		_, err := p.countTombstones(ctx)
		return err
	}))
}

// awaitPassed sets the field passed of some partitions, once it has reached their ends or after readerPatience.
func (r *run) awaitPassed(ctx context.Context, partitions []*localPartition) error {
	for began := time.Now(); ; {
		slowest, err := r.slowestReaders(ctx)
		if err != nil {
			return err
		}
		behind := 0
		for _, p := range partitions {
			p.passed, err = r.passedDeletions(p, slowest)
			if err != nil && r.matters(p.Partition) {
				return fmt.Errorf("%v: %w", p, err)
			}
			if p.passed < p.end {
				behind++
			}
		}
		if behind == 0 || time.Since(began) >= readerPatience {
			return nil
		}
		r.report("waiting for consumers", 0, behind)
		if err := base.Sleep(ctx, base.SystemClock{}, readerPause); err != nil {
			return err
		}
	}
}

// passedDeletions is slowestReader, but counts a deletion as unread while it is an unfinished job, whose copy has the key too.
func (r *run) passedDeletions(p *localPartition, slowest map[base.TopicPartition]base.Offset) (base.Offset, error) {
	passed, err := r.slowestReader(p, slowest)
	if err != nil {
		return 0, err
	}
	err = r.o.Store.VisitJobCopies(p.At.ID(), func(_ string, job *queue.Record) error {
		if job.Value == nil {
			passed = min(passed, job.Offset)
		}
		return nil
	})
	return passed, err
}
