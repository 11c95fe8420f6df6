package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

const (
	// roundsMax and roundsTimeMax bound the rounds that follow the first, while compaction outruns them.
	roundsMax     = 100
	roundsTimeMax = 10 * time.Minute
	// triesMax is in how many of them transactions may be committed while ends are asked for, until the copy
	// is taken as it is. From triesFree on the Source is asked to hold them back.
	triesMax  = 20
	triesFree = 2
)

// Options say where a copy is made.
type Options struct {
	Dir    string
	FS     store.FS     // nil: the operating system's
	Clock  base.Clock   // nil: the system's
	Logger *slog.Logger // nil: none
	// Begin is called once what there is to do is known, and Progress when so many bytes of that are
	// done. Either may be nil.
	Begin    func(partitions int, bytes int64)
	Progress func(bytes int64)
}

func (o Options) withDefaults() Options {
	if o.FS == nil {
		o.FS = store.Disk()
	}
	if o.Clock == nil {
		o.Clock = base.SystemClock{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

// Result is what Run did.
type Result struct {
	Cluster    string `json:"cluster"`
	Topics     int    `json:"topics"`
	Partitions int    `json:"partitions"`
	// Bytes are those of the batches that were copied, without what the last copy had.
	Bytes int64 `json:"bytes_copied"`
	// Anew is how many partitions were copied from their beginning although the last copy had them.
	Anew int `json:"partitions_anew"`
	// Warnings say what may be wrong in the copy.
	Warnings []string `json:"warnings"`
}

// run is one Run.
type run struct {
	Options
	src      Source
	s        *store.Store
	copier   *store.Copier
	unpack   *recordbatch.Decompressor
	memories memories
	record   *Record
	contents *Contents
	asked    time.Time // just before contents
	round    int       // 0 is the first
	copied   map[base.PartitionID]*copied
	stale    bool // the last copy had what is gone now
	result   Result
}

// copied is what the rounds so far have of a partition.
type copied struct {
	Bounds
	asked   time.Time // when the Source said where it ends
	had     bool      // the last copy had some of it
	scratch bool      // it was copied from its beginning
	open    bool      // a transaction is
	anew    bool      // the next round has to copy it from its beginning
	stalls  int       // rounds in a row that did not get to its end
}

// Run makes a copy of what a Source has, or brings the one up to date that there is. It returns an
// *engine.DirectoryError if the directory is no copy of the same cluster, store.ErrLocked while another Run
// is at it, ctx's error, or that of the Source or the disk.
func Run(ctx context.Context, src Source, o Options) (_ Result, err error) {
	o = o.withDefaults()
	dir, err := store.ResolvePath(o.FS, o.Dir)
	if err != nil {
		return Result{}, err
	}
	r := &run{Options: o, src: src, unpack: recordbatch.NewDecompressor(engine.MaxDecompressedBytes), copied: make(map[base.PartitionID]*copied)}
	if err := r.ask(ctx); err != nil {
		return Result{}, err
	}
	d := &directory{fs: o.FS, dir: dir, clock: o.Clock, logger: o.Logger}
	lock, err := d.lock()
	if err != nil {
		return Result{}, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if r.s, err = d.open(); err != nil {
		return Result{}, err
	}
	err = r.run(ctx, d)
	if err = errors.Join(err, r.s.Close()); err == nil {
		err = d.finish()
	}
	if err != nil {
		return Result{}, d.failed(err)
	}
	return r.result, nil
}

// ask asks the Source what there is now.
func (r *run) ask(ctx context.Context) (err error) {
	r.asked = r.Clock.Now().UTC()
	r.contents, err = r.src.Contents(ctx)
	return err
}

func (r *run) run(ctx context.Context, d *directory) (err error) {
	if r.record, err = Load(r.s); err != nil {
		return err
	}
	if r.record == nil {
		r.record = &Record{Cluster: r.contents.Cluster, AsOf: r.asked, NextPartition: 1}
	}
	if is := r.contents.Cluster; r.record.Cluster != is {
		return d.refuse("it is a backup of cluster %q, and this is %q: name another directory", r.record.Cluster, is)
	}
	if r.copier, err = r.s.NewCopier(); err != nil {
		return err
	}
	if err := errors.Join(r.rounds(ctx), r.copier.Close()); err != nil {
		return err
	}
	if r.stale {
		if err := r.s.Reclaim(ctx); err != nil {
			return err
		}
	}
	r.record.Whole, r.record.AsOf = true, r.asked
	r.result.Cluster, r.result.Topics = r.record.Cluster, len(r.record.Topics)
	for _, t := range r.record.Topics {
		r.result.Partitions += len(t.PartitionIDs)
		for i, id := range t.PartitionIDs {
			c := r.copied[id]
			if c.open {
				t.Open = append(t.Open, int32(i))
			}
			if c.had && c.scratch {
				r.result.Anew++
			}
		}
	}
	defaults := r.contents.Defaults
	defaults.AsOf = r.asked
	if err := WriteDefaults(r.FS, d.unfinished(), defaults); err != nil {
		return err
	}
	return errors.Join(r.record.save(r.s), d.mark(r.record))
}

// rounds copies what there is, then what has come since, and so on, until the copy is of one moment.
func (r *run) rounds(ctx context.Context) error {
	var release func() // of hold
	var unheld error   // why it has not worked
	defer func() {
		if release != nil {
			release()
		}
	}()
	var first time.Time // when the first round ended
	for tries := 0; ; r.round++ {
		jobs, err := r.plan()
		if err == nil {
			err = r.copyAll(ctx, jobs)
		}
		if err == nil {
			err = r.dropGone(jobs)
		}
		if err != nil {
			return err
		}
		var hole *job // one with a hole
		committed := r.contents.Updated
		for _, j := range jobs {
			if j.hole && !j.gone {
				hole = j
			}
			committed = committed || j.committed
		}
		if committed {
			tries++
		}
		if r.round == 0 {
			first = r.Clock.Now()
		}
		switch {
		case hole == nil && !committed:
			return nil
		case hole == nil && tries >= triesMax:
			why := ""
			if unheld != nil {
				why = fmt.Sprintf("; commits could not be held back: %v", unheld)
			}
			r.warn("in each of %d moments that could be the copy's, transactions or updates were being committed: the last ones may be in some partitions and not in others%s", tries, why)
			return nil
		case hole != nil && (r.round >= roundsMax || r.Clock.Now().Sub(first) > roundsTimeMax):
			return fmt.Errorf("topic %q partition %d: what came since the round before was compacted before it could be copied, in the last of %d rounds too: raise the topic's min.compaction.lag.ms",
				hole.topic.Name, hole.number, r.round+1)
		}
		if tries >= triesFree && release == nil {
			release, unheld = r.hold(ctx)
		}
		if err := r.ask(ctx); err != nil {
			return err
		}
	}
}

// warn tells of what may be wrong in the copy.
func (r *run) warn(format string, args ...any) {
	r.result.Warnings = append(r.result.Warnings, fmt.Sprintf(format, args...))
	r.Logger.Warn("a backup is not quite what it should be", "dir", r.Dir, "why", r.result.Warnings[len(r.result.Warnings)-1])
}

// plan brings the record up to what there is now, and returns the partitions that have changed since the round
// before, in the order of their ids.
func (r *run) plan() (jobs []*job, err error) {
	old := r.record
	r.record = &Record{Version: recordVersion, Cluster: old.Cluster, AsOf: old.AsOf, NextPartition: old.NextPartition, Configured: r.contents.Configured}
	if r.round > 0 {
		r.record.HighestProducerID, r.record.LeaderEpoch = old.HighestProducerID, old.LeaderEpoch
	}
	had := make(map[engine.TopicID]*RecordTopic, len(old.Topics))
	for _, t := range old.Topics {
		had[engine.TopicID(t.ID)] = t
	}
	for _, t := range r.contents.Topics {
		now := &RecordTopic{Name: t.Name, ID: TextID(t.ID), Created: t.Created, Properties: t.Properties}
		if was := had[t.ID]; was != nil {
			if len(t.Partitions) < len(was.PartitionIDs) {
				return nil, fmt.Errorf("topic %q: the source lists %d partitions, but the backup has %d", t.Name, len(t.Partitions), len(was.PartitionIDs))
			}
			now.PartitionIDs = was.PartitionIDs
			if now.Created.IsZero() {
				now.Created = was.Created
			}
			delete(had, t.ID)
		}
		if now.Created.IsZero() {
			now.Created = r.Clock.Now().UTC()
		}
		now.PartitionIDs = slices.Clone(now.PartitionIDs)
		for len(now.PartitionIDs) < len(t.Partitions) {
			now.PartitionIDs = append(now.PartitionIDs, r.record.NextPartition)
			r.record.NextPartition++
		}
		r.record.Topics = append(r.record.Topics, now)
		for i, id := range now.PartitionIDs {
			was, b := r.copied[id], &t.Partitions[i]
			if was != nil && was.LogStart == b.LogStart && was.End == b.End && !was.anew && was.stalls == 0 {
				continue
			}
			jobs = append(jobs, &job{topic: t, of: now, number: int32(i), id: id, was: was, ready: make(chan struct{}), batches: make(chan fetched, 1)})
		}
	}
	slices.SortFunc(jobs, func(a, b *job) int { return cmp.Compare(a.id, b.id) })
	if r.round == 0 || r.record.NextPartition > old.NextPartition {
		// From here on the ids are taken, whatever happens.
		if err := r.record.save(r.s); err != nil {
			return nil, err
		}
	}
	for _, t := range had {
		if err := r.drop(t); err != nil {
			return nil, err
		}
	}
	if r.round == 0 && r.Begin != nil {
		total := int64(0)
		for _, j := range jobs {
			total += j.bounds().Bytes
		}
		r.Begin(len(jobs), total)
	}
	return jobs, nil
}

func (r *run) drop(t *RecordTopic) error {
	r.stale = true
	for _, id := range t.PartitionIDs {
		if err := r.s.DropCopied(id); err != nil {
			return err
		}
	}
	return nil
}

// copyAll writes one partition after the other, while the next ones are fetched.
func (r *run) copyAll(ctx context.Context, jobs []*job) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel(nil)
	room := make(chan struct{}, partitionsAtOnce)
	all.Go(func() {
		for _, j := range jobs {
			select {
			case room <- struct{}{}:
				all.Go(func() { r.fetch(ctx, j) })
			case <-ctx.Done():
				return
			}
		}
	})
	for _, j := range jobs {
		if err := r.write(ctx, j); err != nil {
			// What there is by now the next copy does not ask for again.
			return errors.Join(fmt.Errorf("topic %q partition %d: %w", j.topic.Name, j.number, err), r.copier.Flush())
		}
		<-room
	}
	return r.copier.Flush()
}

// dropGone removes the topics that were deleted while they were copied.
func (r *run) dropGone(jobs []*job) error {
	gone := make(map[*RecordTopic]bool)
	for _, j := range jobs {
		if j.gone && !gone[j.of] {
			gone[j.of] = true
			if err := r.drop(j.of); err != nil {
				return err
			}
		}
	}
	r.record.Topics = slices.DeleteFunc(r.record.Topics, func(t *RecordTopic) bool { return gone[t] })
	return nil
}
