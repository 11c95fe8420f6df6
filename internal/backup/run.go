package backup

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
)

const (
	// iterationsMax and iterationsTimeMax limit the iterations after the first while compaction outpaces the
	// backup.
	iterationsMax     = 100
	iterationsTimeMax = 10 * time.Minute
	// triesMax is the number of iterations with concurrent transaction commits after which the backup
	// fails. After triesBeforeHold such iterations, the Source is asked to pause commits.
	triesMax        = 20
	triesBeforeHold = 2
	// snapshotsMax is the number of times that the copy of the queues may lose a snapshot.
	snapshotsMax = 8
)

// Options configure a Run.
type Options struct {
	Dir    string
	FS     db.FS        // nil: the OS file system
	Clock  base.Clock   // nil: the system clock
	Logger *slog.Logger // nil: no logging
	// Keys, if not nil, encrypt the backup. The default is the user's keys of FS, if that encrypts.
	Keys cryptfs.Keys
	// Private restricts the directory to its owner. Later Runs keep the directory's mode.
	Private bool
	// ScrubBytes is the least that a Run checks of the previous backup, unless it reaches the end. 0: 256 MiB.
	ScrubBytes int64
	// Begin is called once with the total amount of work, and Progress with each increment of bytes
	// done. Either may be nil.
	Begin    func(partitions int, bytes int64)
	Progress func(bytes int64)
	// Bucket, if not nil, receives the records below Bounds.LocalStart. The backup then only references them.
	Bucket OpenBucket
	// Numbering returns the partition ids for a new directory. It is required with Bucket, and called after it.
	Numbering func(ctx context.Context) (segments.Numbering, error)
	// Finished, if not nil, is called with the complete backup while no other Run can change it. Run returns its error.
	Finished func(dir string, r Result) error
}

func (o Options) withDefaults() Options {
	if o.FS == nil {
		o.FS = db.Disk()
	}
	if o.Keys == nil {
		o.Keys = cryptfs.KeysOf(o.FS)
	}
	o.FS = cryptfs.Raw(o.FS) // the backup has its own data keys, so that any node with the user's key can update it
	if o.Clock == nil {
		o.Clock = base.SystemClock{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	o.ScrubBytes = cmp.Or(o.ScrubBytes, scrubBytesMin)
	return o
}

// Result summarizes a Run.
type Result struct {
	Cluster    string `json:"cluster"`
	Topics     int    `json:"topics"`
	Partitions int    `json:"partitions"`
	// Queues is the number of share groups whose state was copied.
	Queues int `json:"queues"`
	// Bytes is the size of the batches and queue state copied, excluding batches reused from the previous
	// backup.
	Bytes int64 `json:"bytes_copied"`
	// Anew is the number of partitions copied from the beginning although the previous backup had
	// them.
	Anew int `json:"partitions_anew"`
	// Warnings describe conditions that need attention, although the backup is complete.
	Warnings []string `json:"warnings"`
	// AsOf is the time of the backup's state.
	AsOf time.Time `json:"as_of"`
	// Access names the kinds of access data that the backup has, such as "users".
	Access []string `json:"-"`
	// Needs and Numbering describe the segments of the backup. They are zero without Options.Bucket.
	Needs     segments.Needs     `json:"-"`
	Numbering segments.Numbering `json:"-"`
	// Segments has the segments that the backup references.
	Segments map[base.PartitionID][]store.Segment `json:"-"`
}

// run is the state of one Run.
type run struct {
	Options
	src       Source
	s         *store.Store
	copier    *store.Copier
	put       store.PutSegment   // nil without a bucket
	inherited segments.Numbering // see Options.Numbering; zero after the first plan
	untiered  int64              // bytes of tiered partitions copied since the last upload
	unpack    *recordbatch.Decompressor
	memories  memoryPool
	record    *Record
	contents  *Contents
	listedAt  time.Time // just before contents was listed
	iteration int       // 0 is the first
	copied    map[base.PartitionID]*copied
	stale     bool     // data of the previous backup was removed
	hadAccess []string // Result.Access of the previous backup
	result    Result

	reclaiming sync.RWMutex // excludes resume, which reads and changes partitions, from reclaim
}

// copied is the state of a partition after the iterations so far.
type copied struct {
	Bounds
	listedAt       time.Time   // when the Source reported the end offset
	had            bool        // the previous backup had data for the partition
	scratch        bool        // the partition was copied from the beginning
	open           bool        // a transaction is open
	recopy         bool        // the next iteration must copy from the beginning
	tombstonesFrom base.Offset // see job
	stalls         int         // consecutive iterations that did not reach the end offset
}

// Run creates a backup of src, or updates the existing backup. It returns an *engine.DirectoryError
// if the directory is not a backup of the same cluster or has data that src does not read, db.ErrLocked if
// another Run is using it, ctx's error, or an error from the Source or the disk.
func Run(ctx context.Context, src Source, o Options) (_ Result, err error) {
	o = o.withDefaults()
	dir, err := destination(o.FS, o.Dir)
	if err != nil {
		return Result{}, err
	}
	r := &run{Options: o, src: src, unpack: recordbatch.NewDecompressor(engine.MaxDecompressedBytes), copied: make(map[base.PartitionID]*copied)}
	if err := r.listContents(ctx); err != nil {
		return Result{}, err
	}
	d := &directory{fs: o.FS, keys: o.Keys, dir: dir, clock: o.Clock, logger: o.Logger}
	lock, err := d.lock()
	if err != nil {
		return Result{}, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	r.s, err = d.open(func(s *store.Store) error {
		err := r.load(ctx, s)
		if r.record != nil { // also if the backup's records are corrupt
			r.hadAccess = accessOf(r.record.Configured)
		}
		return err
	})
	if err != nil {
		return Result{}, err
	}
	err = r.run(ctx, d)
	if err = errors.Join(err, r.s.Close()); err == nil {
		err = d.finish()
	}
	if err != nil {
		return Result{}, d.failed(err)
	}
	if o.Finished != nil {
		err = o.Finished(dir, r.result)
	}
	return r.result, err
}

// listContents fetches the Source's current contents.
func (r *run) listContents(ctx context.Context) (err error) {
	r.listedAt = r.Clock.Now().UTC()
	r.contents, err = r.src.Contents(ctx)
	if err != nil {
		return err
	}
	if r.contents.Encrypted && r.Keys == nil {
		return fmt.Errorf("%w: the source is encrypted, and %s has no key; set --dir-key-file", cryptfs.ErrKey, r.Dir)
	}
	if r.contents.Queues == nil {
		r.contents.Queues = new(Queues)
	}
	r.contents.Queues.keepFloors()
	return nil
}

func (r *run) run(ctx context.Context, d *directory) (err error) {
	if d.corrupt != nil {
		r.result.Warnings = append(r.result.Warnings, fmt.Sprintf("the previous backup was corrupt, so everything was copied again; check its disk: %v", d.corrupt))
	}
	if r.record == nil {
		r.record = &Record{Cluster: r.contents.Cluster, AsOf: r.listedAt, NextPartition: 1}
	}
	if is := r.contents.Cluster; r.record.Cluster != is {
		return d.reject("directory is a backup of cluster %q, but the source is cluster %q; specify another directory", r.record.Cluster, is)
	}
	if err := r.openTiering(ctx, d); err != nil {
		return err
	}
	if r.Private {
		if err := d.makePrivate(); err != nil {
			return fmt.Errorf("restricting the directory to its owner: %w", err)
		}
	}
	r.copier, err = r.s.NewCopier()
	if err != nil {
		return err
	}
	if err := errors.Join(r.copy(ctx), r.copier.Close()); err != nil {
		return err
	}
	if err := r.tier(ctx, nil); err != nil {
		return err
	}
	if r.stale {
		if err := r.s.Reclaim(ctx); err != nil {
			return err
		}
	}
	r.record.Whole, r.record.AsOf = true, r.listedAt
	r.result.Cluster, r.result.Topics, r.result.AsOf = r.record.Cluster, len(r.record.Topics), r.listedAt
	r.result.Access = accessOf(r.record.Configured)
	if r.put != nil {
		r.result.Needs, r.result.Numbering = r.describeSegments()
		r.result.Segments = make(map[base.PartitionID][]store.Segment)
		err := r.s.EachSegment(func(id base.PartitionID, s store.Segment) bool {
			r.result.Segments[id] = append(r.result.Segments[id], s)
			return true
		})
		if err != nil {
			return err
		}
	}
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
	defaults.AsOf = r.listedAt
	if err := WriteDefaults(d.view, d.unfinished(), defaults); err != nil {
		return err
	}
	return errors.Join(r.record.save(r.s), d.mark(r.record))
}

// copy copies the records, and then the queues. A snapshot is lost if its iteration was long or its node has
// stopped; further iterations then take new ones.
func (r *run) copy(ctx context.Context) error {
	for lost := 1; ; lost++ {
		if err := r.iterations(ctx); err != nil {
			return err
		}
		err := r.copyQueues(ctx)
		if !errors.Is(err, errSnapshotRead) || lost == snapshotsMax || ctx.Err() != nil {
			return err
		}
		r.Logger.Debug("copying queue state for backup failed; retrying", "dir", r.Dir, "err", err)
		r.iteration++
		if err := r.listContents(ctx); err != nil {
			return err
		}
	}
}

// iterations repeatedly copies new data until the backup is consistent at one point in time.
func (r *run) iterations(ctx context.Context) error {
	var release func() // ends the commit pause
	var unheld error   // why the pause failed
	defer func() {
		if release != nil {
			release()
		}
	}()
	var first time.Time // when the first iteration ended
	for tries := 0; ; r.iteration++ {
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
		var hole *job // a job with an offset gap
		committed, altered := r.contents.Updated, false
		for _, j := range jobs {
			if j.gap && !j.gone {
				hole = j
			}
			committed, altered = committed || j.committed, altered || j.altered
		}
		if committed || altered {
			tries++
		}
		if first.IsZero() {
			first = r.Clock.Now()
		}
		switch {
		case hole == nil && !committed && !altered:
			return nil
		case hole == nil && tries >= triesMax && committed:
			return errors.Join(fmt.Errorf("transactions or updates committed during all %d attempts to find a consistent point; "+
				"repeat the backup, and stop the transactional producers if commits cannot be paused", tries), unheld, r.contents.Unmarked)
		case hole == nil && tries >= triesMax:
			return fmt.Errorf("queues were created, reset or deleted during the last of %d attempts to find a consistent point; "+
				"repeat the backup", tries)
		case hole != nil && (r.iteration >= iterationsMax || r.Clock.Now().Sub(first) > iterationsTimeMax):
			return fmt.Errorf("topic %q partition %d: new records were still compacted before they could be copied after %d "+
				"iterations; increase the topic's min.compaction.lag.ms",
				hole.topic.Name, hole.number, r.iteration+1)
		}
		if tries >= triesBeforeHold && release == nil {
			release, unheld = r.hold(ctx)
		}
		if err := r.listContents(ctx); err != nil {
			return err
		}
	}
}

// plan updates the Record from the current contents and returns a job for each partition that
// changed since the previous iteration, ordered by partition ID.
func (r *run) plan() (jobs []*job, err error) {
	if err := r.checkAccess(); err != nil {
		return nil, err
	}
	old := r.record
	r.record = &Record{Version: recordVersion, Cluster: old.Cluster, AsOf: old.AsOf, NextPartition: old.NextPartition, Configured: r.contents.configured(),
		Bucket: old.Bucket, Scrubbed: old.Scrubbed}
	if r.iteration > 0 {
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
		} else if ids := r.inherited.Topics[hex.EncodeToString(t.ID[:])]; len(ids) <= len(t.Partitions) {
			now.PartitionIDs = ids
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
			if was != nil && was.LogStart == b.LogStart && was.End == b.End && !was.recopy && was.stalls == 0 {
				continue
			}
			jobs = append(jobs, &job{topic: t, recordTopic: now, number: int32(i), id: id, prev: was, ready: make(chan struct{}), batches: make(chan fetched, 1)})
		}
	}
	r.inherited = segments.Numbering{}
	slices.SortFunc(jobs, func(a, b *job) int { return cmp.Compare(a.id, b.id) })
	if r.iteration == 0 || r.record.NextPartition > old.NextPartition {
		// Persist the new IDs so that they are never reused.
		if err := r.record.save(r.s); err != nil {
			return nil, err
		}
	}
	for _, t := range had {
		if err := r.drop(t); err != nil {
			return nil, err
		}
	}
	if r.iteration == 0 && r.Begin != nil {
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

// copyAll writes the partitions sequentially while it prefetches the following ones.
func (r *run) copyAll(ctx context.Context, jobs []*job) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel(nil)
	slots := make(chan struct{}, partitionsAtOnce)
	all.Go(func() {
		for _, j := range jobs {
			select {
			case slots <- struct{}{}:
				all.Go(func() { r.fetch(ctx, j) })
			case <-ctx.Done():
				return
			}
		}
	})
	for _, j := range jobs {
		if err := r.write(ctx, j); err != nil {
			// Flush so that the next backup need not fetch this data again.
			return errors.Join(fmt.Errorf("topic %q partition %d: %w", j.topic.Name, j.number, err), r.copier.Flush())
		}
		<-slots
	}
	return r.copier.Flush()
}

// dropGone removes the topics that were deleted during the iteration.
func (r *run) dropGone(jobs []*job) error {
	gone := make(map[*RecordTopic]bool)
	for _, j := range jobs {
		if j.gone && !gone[j.recordTopic] {
			gone[j.recordTopic] = true
			if err := r.drop(j.recordTopic); err != nil {
				return err
			}
		}
	}
	r.record.Topics = slices.DeleteFunc(r.record.Topics, func(t *RecordTopic) bool { return gone[t] })
	return nil
}
