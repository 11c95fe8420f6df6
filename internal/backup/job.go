package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

const (
	// fetchBytes is the approximate size of one fetch from the Source.
	fetchBytes = 4 << 20
	// partitionsAtOnce is the number of partitions fetched concurrently while one is written. With
	// fetchBytes it bounds a backup's memory: up to three responses per partition.
	partitionsAtOnce = 4
	// stallMax is how long an iteration waits for records that the Source reported. They may have been
	// removed since, which the next iteration detects. The backup fails after stallsMax stalled iterations
	// with unchanged bounds.
	stallMax   = 5 * time.Second
	stallPause = 100 * time.Millisecond
	stallsMax  = 6
)

// job is the copy of one partition in one iteration.
type job struct {
	topic       *Topic
	recordTopic *RecordTopic
	number      int32
	id          base.PartitionID
	prev        *copied // state after the previous iteration; nil in the first

	// ready is closed once the existing backup data has been examined; have is nil if that failed.
	// batches is closed after the last batch is sent or err is set.
	ready   chan struct{}
	have    *store.CopiedPartition
	had     bool // the previous backup had data for the partition
	stale   bool // some of that data was removed
	scratch bool // the partition is copied from the beginning
	// since is when the Source reported the end offset that this job resumes from, or when a copy
	// from the beginning started. Any missing record was removed after this time.
	since   time.Time
	batches chan fetched
	err     error

	// gap reports that some offset between the resume point and the end offset has no record.
	gap       bool
	lateGap   bool // there is such an offset after the first fetch, so its record may have deleted a key that was copied
	stalled   bool // the Source did not deliver up to the end offset
	gone      bool // the topic was deleted during the iteration
	committed bool // a transaction committed while end offsets were listed
	altered   bool // share partitions were created, reset or deleted in that time

	// tombstonesFrom is the highest Fetched.TombstonesFrom so far. missedTombstone reports that it has passed a gap since the
	// partition's first records were copied.
	tombstonesFrom  base.Offset
	missedTombstone bool
}

// fetched is the result of a Fetch.
type fetched struct {
	Fetched
	memory *Memory
	// tombstonesTo is above every gap in the batches, or between them and the end offset, that may have been a tombstone.
	tombstonesTo base.Offset
}

// tombstonesIn returns an offset above the tombstones that the source may have removed from [lo, hi), or 0 if there are none.
func (f *fetched) tombstonesIn(lo, hi base.Offset) base.Offset {
	if f.TombstonesFrom != nil {
		hi = min(hi, *f.TombstonesFrom)
	}
	if hi <= lo {
		return 0
	}
	return hi
}

// noteTombstones looks for a tombstone that was removed after the records that it deletes were copied. An erasure removes those
// of event streams before Topic.TombstonesKept has passed. late is set unless f is the job's first fetch.
//
// A copy from the beginning needs none of the tombstones that were gone at its start. It learns of them only at its first gap, so
// it may be repeated once without need.
func (j *job) noteTombstones(f *fetched, late bool) {
	if f.TombstonesFrom == nil || f.tombstonesTo == 0 {
		return
	}
	known := j.tombstonesFrom
	if j.prev != nil {
		known = max(known, j.prev.tombstonesFrom)
	}
	isNew := late && *f.TombstonesFrom > known
	j.missedTombstone = j.missedTombstone || !j.scratch || isNew
	j.tombstonesFrom = max(known, *f.TombstonesFrom)
}

func (j *job) bounds() *Bounds { return &j.topic.Partitions[j.number] }

// fetch sends the partition's batches that the backup lacks to j.batches.
func (r *run) fetch(ctx context.Context, j *job) {
	defer close(j.batches)
	r.reclaiming.RLock()
	from, first, err := r.resume(ctx, j)
	r.reclaiming.RUnlock()
	if err != nil {
		j.have, j.err = nil, err
	}
	close(j.ready)
	if err != nil {
		return
	}
	end := j.bounds().End
	for resumed := from; ; {
		n, late := 0, from > resumed
		lo, gapsTo := from, from // all gaps of this fetch are in [lo, gapsTo)
		for ; n < len(first.Batches); n++ {
			h, err := recordbatch.ParseHeader(first.Batches[n])
			if err != nil {
				j.err = fmt.Errorf("%w: %w", storetype.ErrCorrupt, err)
				return
			}
			if h.BaseOffset >= end { // appended after the end offset was listed
				if from < end {
					gapsTo = end
				}
				from = end
				break
			}
			if h.NumRecords != h.LastOffsetDelta+1 {
				gapsTo = h.NextOffset()
			} else if h.BaseOffset > from {
				gapsTo = h.BaseOffset
			}
			from = h.NextOffset()
		}
		gap := gapsTo > lo
		j.gap = j.gap || gap
		j.lateGap = j.lateGap || (gap && late)
		if n > 0 || gap {
			first.Batches = first.Batches[:n]
			first.tombstonesTo = first.tombstonesIn(lo, gapsTo)
			j.noteTombstones(&first, late)
			select {
			case j.batches <- first:
			case <-ctx.Done():
				j.err = context.Cause(ctx)
				return
			}
		} else if first.memory != nil {
			r.memories.put(first.memory)
		}
		if from >= end {
			return
		}
		first, j.err = r.await(ctx, j, from, fetchBytes)
		if j.err != nil {
			return
		}
		if len(first.Batches) == 0 {
			j.gap, j.stalled = true, true
			j.lateGap = j.lateGap || from > resumed
			return
		}
	}
}

// await calls Source.Fetch, and retries for up to stallMax while it returns no batches.
func (r *run) await(ctx context.Context, j *job, from base.Offset, maxBytes int) (fetched, error) {
	began, memory, limit := r.Clock.Now(), r.memories.get(), stallMax
	if j.topic.Tiered() {
		limit = tieredStallMax
	}
	for {
		got, err := r.src.Fetch(ctx, j.topic, j.number, from, maxBytes, memory)
		if err != nil || len(got.Batches) > 0 || r.Clock.Now().Sub(began) > limit {
			return fetched{Fetched: got, memory: memory}, err
		}
		if err := base.Sleep(ctx, r.Clock, stallPause); err != nil {
			return fetched{}, err
		}
	}
}

// resume determines which of the partition's backup data can be kept. It returns the offset to
// continue from, and any batches already fetched from there.
func (r *run) resume(ctx context.Context, j *job) (from base.Offset, first fetched, err error) {
	b, damaged := j.bounds(), false
	j.have, err = r.s.Copied(j.id)
	if errors.Is(err, storetype.ErrCorrupt) {
		j.have, damaged = new(store.CopiedPartition), true
	} else if err != nil {
		return 0, fetched{}, err
	}
	j.had, j.since = damaged || j.have.Last != nil, r.record.AsOf
	if j.prev != nil {
		j.had, j.since = j.prev.had, j.prev.listedAt
	}
	if j.have.End == 0 && j.have.Last == nil && !damaged {
		j.scratch, j.since = true, r.listedAt
		return b.LogStart, fetched{}, nil
	}
	fits := j.have.Last != nil && j.have.LogStart <= b.LogStart && b.LogStart < j.have.End && j.have.End <= b.End
	if j.prev != nil {
		fits = fits && !j.prev.recopy
	} else if fits { // check that the source's log has not diverged
		last, err := recordbatch.ParseHeader(j.have.Last)
		if err != nil {
			return 0, fetched{}, err
		}
		first, err = r.await(ctx, j, max(last.BaseOffset, b.LogStart), 1)
		if err != nil {
			return 0, fetched{}, err
		}
		fits = len(first.Batches) > 0 && bytes.Equal(first.Batches[0], j.have.Last)
		if fits {
			first.Batches = first.Batches[1:]
		}
	}
	if !fits {
		j.scratch, j.stale, j.since = true, true, r.listedAt
		if err := r.s.DropCopied(j.id); err != nil {
			return 0, fetched{}, err
		}
		j.have, err = r.s.Copied(j.id)
		return b.LogStart, fetched{}, err
	}
	if b.LogStart > j.have.LogStart {
		if err := r.s.TrimCopied(j.id, b.LogStart); err != nil {
			return 0, fetched{}, err
		}
		j.stale = true
		j.have, err = r.s.Copied(j.id)
		if err != nil {
			return 0, fetched{}, err
		}
	}
	return j.have.End, first, nil
}

// write stores the batches that fetch sends.
func (r *run) write(ctx context.Context, j *job) error {
	select {
	case <-j.ready:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if j.have == nil {
		return j.failed()
	}
	b := j.bounds()
	r.copier.Begin(j.have, b.LogStart, b.DeletedMarkers)
	left := b.Bytes
	if r.iteration > 0 {
		left = 0
	}
	report := func(n int64) {
		n = min(n, left) // the actual size may exceed the estimate
		left -= n
		if r.Progress != nil && n > 0 {
			r.Progress(n)
		}
	}
	for list := range j.batches {
		r.copier.RaiseTombstonesFrom(list.tombstonesTo)
		n := int64(0)
		for _, batch := range list.Batches {
			if err := r.copier.Add(batch); err != nil {
				return err
			}
			if err := r.detectChanges(j, batch); err != nil {
				return err
			}
			n += int64(len(batch))
		}
		r.memories.put(list.memory)
		r.result.Bytes += n
		report(n)
		if err := r.tierIfDue(ctx, j, n); err != nil {
			return err
		}
	}
	if err := j.failed(); err != nil {
		return err // the backup keeps the batches copied so far
	}
	at := b.End
	if j.stalled {
		at = b.LogStart // End uses the copied position if that is higher
	}
	end, err := r.copier.End(at)
	if err != nil {
		return err
	}
	r.record.HighestProducerID = max(r.record.HighestProducerID, end.HighestProducerID)
	r.record.LeaderEpoch = max(r.record.LeaderEpoch, end.LeaderEpoch)
	report(left)
	return r.recordCopied(j, end.Open)
}

// recordCopied records the partition's state in the backup after a job.
func (r *run) recordCopied(j *job, open bool) error {
	r.stale = r.stale || j.stale
	now := &copied{Bounds: *j.bounds(), listedAt: r.listedAt, had: j.had, scratch: j.scratch, open: open}
	if j.prev != nil {
		now.scratch = now.scratch || j.prev.scratch
	}
	if j.stalled {
		now.stalls = 1
		if j.prev != nil && j.prev.End == now.End && j.prev.LogStart == now.LogStart {
			now.stalls += j.prev.stalls
		}
		if now.stalls == stallsMax {
			return fmt.Errorf("end offset is %d, but the source does not return the last records", now.End)
		}
	}
	// If a tombstone expired before it was copied, the backup would keep the deleted key.
	if took := r.Clock.Now().Sub(j.since); j.gap && j.topic.Compacts && took >= j.topic.TombstonesKept {
		now.recopy = !j.scratch
		if j.scratch && j.lateGap {
			err := fmt.Errorf("copying took %v, but delete.retention.ms is %v, so the backup could keep deleted keys; increase "+
				"the topic's delete.retention.ms", took.Round(time.Millisecond), j.topic.TombstonesKept)
			return errors.Join(err, r.copier.Flush(), r.s.DropCopied(j.id)) // the next Run must not resume this copy
		}
	}
	now.recopy = now.recopy || j.missedTombstone
	now.tombstonesFrom = j.tombstonesFrom
	r.copied[j.id] = now
	return nil
}

// failed returns the fetch error, once batches is closed. A deleted topic is not an error.
func (j *job) failed() error {
	if errors.Is(j.err, ErrGone) {
		j.gone = true
		return nil
	}
	return j.err
}

// detectChanges sets j.committed or j.altered if the batch shows such an event while end offsets
// were listed.
func (r *run) detectChanges(j *job, batch []byte) error {
	if j.topic.Name != engine.TransactionsTopic && j.topic.Name != engine.OffsetsTopic || j.committed || j.altered {
		return nil
	}
	if h, err := recordbatch.ParseHeader(batch); err != nil || h.NextOffset() <= j.bounds().Before || h.IsControl() {
		return err
	}
	var it recordbatch.Iterator
	if err := it.Reset(batch, r.unpack); err != nil {
		return err
	}
	for it.Next() {
		if j.topic.Name == engine.OffsetsTopic {
			j.altered = j.altered || coordinator.ChangesShareState(it.Record().Key)
			continue
		}
		commits, err := txn.Commits(it.Record().Key, it.Record().Value)
		if err != nil {
			return err
		}
		j.committed = j.committed || commits
	}
	return it.Err()
}
