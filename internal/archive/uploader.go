package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/bucket"
	"github.com/leatlog/leat/internal/segments"
	"github.com/leatlog/leat/internal/store"
)

// Uploader stores the backups of a cluster, each as a snapshot without a log. A later Uploader of the same cluster
// fences it. After an error, it must be closed. It is not safe for concurrent use.
type Uploader struct {
	w         *writer
	collected collection
}

// OpenUploader acquires a bucket that is empty or holds backups of the same cluster. Options.Interval is not used.
//
// staging is the StagingID of the directory's last upload if the directory references segments, or else "". Each directory
// numbers the partitions in its own way, so one that has uploaded since may have collected those segments.
func OpenUploader(ctx context.Context, o Options, cluster, staging string) (*Uploader, error) {
	stale := unusable("the staging directory references tiered records, but was not the last to upload to this bucket; delete it, or use another one")
	id, err := readIdentity(ctx, o.Bucket)
	if err == nil && id == nil {
		if staging != "" {
			return nil, stale
		}
		id, err = createIdentity(ctx, o.Bucket, identity{ID: rand.Text(), Source: cluster})
	}
	if err == nil {
		err = checkUnclaimed(ctx, o.Bucket)
	}
	if err == nil && id.Source != cluster {
		err = unusable("it holds the backup of another cluster or Log; use another prefix")
	}
	if err == nil {
		err = o.checkConditionalWrites(ctx, *id)
	}
	if err != nil {
		return nil, err
	}
	last, err := seal(ctx, o.Bucket, func(head *header) (string, error) {
		if head.Writer != "" {
			return "", unusable("%q was restored from it and has used it since; use another prefix", head.Name)
		}
		if staging != "" && head.Staging != staging {
			return "", stale
		}
		return sealFenced, nil
	})
	if err == nil && last == nil && staging != "" {
		err = stale
	}
	if err != nil {
		return nil, err
	}
	u := &Uploader{w: &writer{Options: &o, uploaded: new(atomic.Int64)}}
	u.w.retry = func(ctx context.Context, request func() error) error {
		err := bucket.Retry(ctx, request)
		if err != nil {
			u.w.head.Seal = sealFenced // the next name may be taken
		}
		return err
	}
	return u, u.w.begin(ctx, last, header{Identity: *id, Staging: cmp.Or(staging, rand.Text())})
}

// StagingID identifies the directory in this bucket.
func (u *Uploader) StagingID() string { return u.w.head.Staging }

// Staged is a complete backup in a directory.
type Staged struct {
	FS   store.FS
	Dir  string
	AsOf time.Time
	// Floor returns the floor of a partition in the backup.
	Floor func(id base.PartitionID) base.Offset
	// Segments are those that the backup references.
	Segments map[base.PartitionID][]store.Segment
	// Begin is called with the bytes to upload, and again for a repair, and Progress with each increment, by one goroutine at a time.
	Begin, Progress func(bytes int64)
}

func (s *Staged) eachSegment(yield func(base.PartitionID, store.Segment) bool) error {
	for id, all := range s.Segments {
		for _, segment := range all {
			if !yield(id, segment) {
				return nil
			}
		}
	}
	return nil
}

// Upload stores a snapshot, verifies it, and deletes expired ones. It returns the bytes that it has uploaded. If only the
// deletion fails, stored is true.
func (u *Uploader) Upload(ctx context.Context, s Staged) (bytes int64, stored bool, err error) {
	w, before := u.w, u.w.uploaded.Load()
	sinceCollection := w.Clock.Now().Sub(w.head.Collected).Abs()
	m, err := u.snapshot(ctx, &s, sinceCollection >= w.snapshotPeriod())
	if errors.Is(err, errDamaged) {
		m, err = u.snapshot(ctx, &s, false)
	}
	if err != nil {
		return 0, false, err
	}
	if sinceCollection >= w.snapshotPeriod() {
		u.collected, err = w.collect(ctx, maps.Clone(m.Floors))
	}
	return w.uploaded.Load() - before, true, err
}

// Alerts describes the conditions that need an operator, but do not fail an upload.
func (u *Uploader) Alerts() []string { return append(u.w.alerts(u.collected), u.w.clock.Alerts()...) }

// snapshot stores and verifies a snapshot. download is as for writer.verify.
func (u *Uploader) snapshot(ctx context.Context, s *Staged, download bool) (*manifest, error) {
	w := u.w
	ids, err := segments.Partitions(ctx, w.Bucket)
	if err != nil {
		return nil, err
	}
	m := &manifest{Time: s.AsOf.UTC(), From: w.head.at.Seq + 1, Floors: make(segments.Floors)}
	for _, id := range ids {
		if floor := s.Floor(id); floor > 0 {
			m.Floors[id] = floor
		}
	}
	var reporting sync.Mutex
	up := upload{w: w, fs: s.FS, dir: s.Dir, base: w.head.Snapshot, since: w.head.at.Epoch, byTime: true, begin: s.Begin,
		done: func(_ string, bytes int64) error {
			reporting.Lock()
			defer reporting.Unlock()
			if bytes > 0 {
				s.Progress(bytes)
			}
			return nil
		}}
	if m.Files, err = up.run(ctx); err != nil {
		return nil, err
	}
	if err := w.writeManifest(ctx, m); err != nil {
		return nil, err
	}
	w.newest.from, w.newest.skew = m.From, w.clock.skew()
	if err := w.append(ctx, func(h *header) { h.Snapshot, h.Restorable = m.at, m.Time }); err != nil {
		return nil, err
	}
	return m, w.verify(ctx, s.eachSegment, download)
}

// Close ends the Uploader's epoch, unless its last request has an unknown outcome.
func (u *Uploader) Close(ctx context.Context) error {
	if u.w.head.Seal != "" {
		return nil
	}
	err := u.w.append(ctx, func(h *header) { h.Seal = sealClosed })
	if errors.Is(err, ErrFenced) {
		return nil // the successor has ended it
	}
	return err
}
