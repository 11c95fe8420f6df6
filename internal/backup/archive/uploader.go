package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
)

// ErrSuperseded means that another staging directory has uploaded to the bucket since this one.
var ErrSuperseded = errors.New("another staging directory has uploaded since")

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
	last, lost, err := o.sealUnlessLost(ctx, *id, func(head *header) (string, error) {
		if head.Writer != "" {
			return "", unusable("%q was restored from it and has used it since; use another prefix", head.Name)
		}
		if staging != "" && head.Staging != staging {
			return "", fmt.Errorf("%w: %w", stale, ErrSuperseded)
		}
		return sealFenced, nil
	})
	if err == nil && staging != "" && (last == nil || lost) {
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

// Newest returns Staged.AsOf and Staged.Access of the newest snapshot, if there is one. known is false if the bucket does not
// tell which access data that snapshot has.
func (u *Uploader) Newest() (asOf time.Time, access []string, known bool) {
	h := &u.w.head
	return h.Restorable, h.Access, h.Access != nil || h.Snapshot == (position{})
}

// Numbering returns the ids that a new directory must give its partitions. With others, it would store their segments again,
// and the old ones would look like those of an unrelated partition, and never expire.
func (u *Uploader) Numbering(ctx context.Context) (n segments.Numbering, err error) {
	if head := &u.w.head; head.Snapshot != (position{}) {
		if m, err := readManifest(ctx, u.w.Bucket, head.Identity.ID, head.Snapshot); err == nil {
			n = m.Numbering
		} else if !isUnreadable(err) {
			return n, err
		}
	}
	// These are from an interrupted backup, or from a release that stored no numbering.
	others, err := segments.Partitions(ctx, u.w.Bucket, segments.Range{n.Next, math.MaxInt64})
	if len(others) > 0 {
		n.Next = others[len(others)-1] + 1
	}
	return n, err
}

// Staged is a complete backup in a directory.
type Staged struct {
	FS        db.FS
	Dir       string
	AsOf      time.Time
	Needs     segments.Needs
	Numbering segments.Numbering
	// Access is backup.Result.Access.
	Access []string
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
	period := w.snapshotPeriod()
	err = u.snapshot(ctx, &s, !s.AsOf.Truncate(period).Equal(w.head.Restorable.Truncate(period))) // the first of each period downloads
	if errors.Is(err, errDamaged) {
		err = u.snapshot(ctx, &s, false)
	}
	if err != nil {
		return 0, false, err
	}
	if sinceCollection >= w.collectionPeriod() {
		var floors segments.Floors
		floors, err = w.segments.Pending(ctx, w.Bucket, s.Needs)
		if err == nil {
			u.collected, err = w.collect(ctx, floors)
		}
	}
	return w.uploaded.Load() - before, true, err
}

// Alerts describes the conditions that need an operator, but do not fail an upload.
func (u *Uploader) Alerts() []string { return append(u.w.alerts(u.collected), u.w.clock.Alerts()...) }

// snapshot stores and verifies a snapshot. download is as for writer.verify.
func (u *Uploader) snapshot(ctx context.Context, s *Staged, download bool) (err error) {
	w := u.w
	m := &manifest{Time: s.AsOf.UTC(), From: w.head.at.Seq + 1, Needs: s.Needs, Numbering: s.Numbering, Encrypted: cryptfs.Encrypts(s.FS)}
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
	m.Files, err = up.run(ctx)
	if err != nil {
		return err
	}
	if err := w.writeManifest(ctx, m); err != nil {
		return err
	}
	w.newest.from, w.newest.skew = m.From, w.clock.skew()
	err = w.append(ctx, func(h *header) {
		h.Snapshot, h.Restorable = m.at, m.Time
		h.Access = append([]string{}, s.Access...) // nil would mean unknown
	})
	if err != nil {
		return err
	}
	return w.verify(ctx, s.eachSegment, download)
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
