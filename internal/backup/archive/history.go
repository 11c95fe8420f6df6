package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// listSnapshots returns the manifests in the bucket, oldest first. Not all of them count.
func listSnapshots(ctx context.Context, b bucket.Bucket) (all []position, err error) {
	names, err := list(ctx, b, snapshotsPrefix)
	for _, name := range names {
		if at, ok := parseSnapshotName(name); ok {
			all = append(all, at)
		}
	}
	return all, err
}

// history yields the snapshots that count, newest first. One that is unusable, and has not expired, is yielded with
// an error for which isUnreadable is true. Other errors have no manifest.
func (v *view) history(ctx context.Context) iter.Seq2[*manifest, error] {
	return func(yield func(*manifest, error) bool) {
		listed, err := listSnapshots(ctx, v.b)
		if err != nil {
			yield(nil, err)
		}
		if err != nil || v.head == nil {
			return
		}
		v.listed = listed
		for at := v.head.Snapshot; at != (position{}); {
			older, found := slices.BinarySearchFunc(listed, at, position.compare)
			m, err := readManifest(ctx, v.b, v.identity.ID, at)
			if !found && older == 0 && at != v.head.Snapshot && errors.Is(err, fs.ErrNotExist) {
				return // it has expired
			}
			if isUnreadable(err) {
				m = (&manifest{at: at})
				if older > 0 {
					m.Previous = listed[older-1]
				}
			}
			for i := 0; err == nil && len(v.lostFiles) > 0 && i < len(m.Files); i++ {
				err = v.lostFiles[m.Files[i].name()]
			}
			if !yield(m, err) || m == nil {
				return
			}
			at = m.Previous
		}
	}
}

// isUnreadable is isLost, but includes an object that is archived, or encrypted with a retired key.
func isUnreadable(err error) bool {
	return isLost(err) || errors.Is(err, bucket.ErrKey) || errors.Is(err, fs.ErrPermission)
}

// isLost reports whether err is about an object that is missing or corrupt.
func isLost(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, storetype.ErrCorrupt)
}

// view is a bucket at one moment, for readers.
type view struct {
	b        bucket.Bucket
	identity *identity // nil if the bucket is empty
	head     *header   // nil if the log is empty
	// damaged is why the newest log object is unreadable. head is then an older one, or the result of lostLog.
	damaged error
	// lostFiles are the files that a restore could not download, by name.
	lostFiles map[string]error
	listed    []position // the manifests that history has last listed
}

// headsTried bounds the corrupt log objects that a view skips.
const headsTried = 100

func openView(ctx context.Context, b bucket.Bucket) (*view, error) {
	v, err := readView(ctx, b)
	if err != nil {
		return nil, err
	}
	return v, v.noticeLostLog(ctx)
}

// inspectAttempts bounds the views that inspect opens.
const inspectAttempts = 5

// inspect calls read with a view. If an object is missing and the manifests have changed meanwhile, it starts again, because
// the object may have expired: a collection deletes the manifests first.
func inspect[T any](ctx context.Context, b bucket.Bucket, read func(*view) (T, error)) (result T, _ error) {
	for attempt := 1; ; attempt++ {
		v, err := openView(ctx, b)
		if err != nil {
			return result, err
		}
		result, err = read(v)
		if !errors.Is(err, fs.ErrNotExist) || attempt == inspectAttempts {
			return result, err
		}
		if listed, failed := listSnapshots(ctx, b); failed != nil || slices.Equal(listed, v.listed) {
			return result, errors.Join(err, failed)
		}
	}
}

// readView takes the newest listed log object for the end of the log.
func readView(ctx context.Context, b bucket.Bucket) (v *view, err error) {
	v = &view{b: b, lostFiles: make(map[string]error)}
	v.identity, err = readIdentity(ctx, b)
	if err != nil || v.identity == nil {
		return v, err
	}
	at, err := newest(ctx, b, logPrefix)
	if at != (position{}) {
		v.head, err = v.readHeader(ctx, at)
	}
	for tried := 0; errors.Is(err, storetype.ErrCorrupt) && v.head.at.Seq > 0 && tried < headsTried; tried++ {
		if v.damaged == nil {
			v.damaged = err
		}
		v.head, err = v.readHeader(ctx, position{v.head.at.Epoch, v.head.at.Seq - 1})
	}
	if err != nil {
		return nil, errors.Join(v.damaged, err)
	}
	return v, nil
}

func (v *view) noticeLostLog(ctx context.Context) error {
	if v.identity == nil {
		return nil
	}
	lost, err := lostLog(ctx, v.b, *v.identity, v.head)
	if lost == nil {
		return err
	}
	v.head, v.damaged = lost, unusable("it has %s, but the newest objects below %s are missing", lost.Snapshot.snapshotName(), logPrefix)
	if lost.Time.IsZero() {
		return fmt.Errorf("%w; put them back", v.damaged)
	}
	return nil
}

func (v *view) hasBackup() bool { return v.head != nil && v.head.Snapshot != position{} }

// readHeader reads the header of one of the Log's own objects.
func (v *view) readHeader(ctx context.Context, at position) (*header, error) {
	h, err := readHeader(ctx, v.b, at)
	if err == nil && differ(h.Identity.ID, v.identity.ID) {
		err = objectError(at.logName(), fmt.Errorf("%w, or the object %q", errForeign, identityName))
	}
	return h, err
}

// Range mirrors leat.BackupRange.
type Range struct {
	From, To  time.Time
	Snapshots int
	Bytes     int64
}

// Description mirrors leat.BackupInfo.
type Description struct {
	Ranges    []Range
	Writer    string
	Written   time.Time
	Closed    bool
	Cluster   string
	Retention time.Duration
}

// Describe reads the manifests of a bucket. It returns ErrNoBackup for an empty one.
func Describe(ctx context.Context, b bucket.Bucket) (Description, error) {
	return inspect(ctx, b, func(v *view) (Description, error) { return v.describe(ctx) })
}

func (v *view) describe(ctx context.Context) (d Description, err error) {
	if v.head == nil {
		return d, v.noBackup(ctx)
	}
	d = Description{Writer: v.head.Name, Written: v.head.Time, Closed: v.head.Seal != "", Cluster: v.identity.Source, Retention: max(v.head.Retention, 0)}
	t, err := v.readTimeline(ctx, func(*manifest) bool { return true })
	if err != nil {
		return d, err
	}
	for i, p := range t.periods {
		if i == 0 || !p.GapSince.IsZero() || p.from.Sub(t.periods[i-1].to).Abs() > clockguard.Tolerance || t.periods[i-1].lost != nil {
			d.Ranges = append(d.Ranges, Range{From: p.from})
		}
		r := &d.Ranges[len(d.Ranges)-1]
		r.To = p.last(v.head)
		r.Snapshots++
		r.Bytes = p.bytes
	}
	return d, errors.Join(v.damaged, t.err)
}

func (v *view) noBackup(ctx context.Context) error {
	if v.identity == nil {
		return fmt.Errorf("%w: the bucket is empty; check its name and prefix", ErrNoBackup)
	}
	if cluster, err := readClaim(ctx, v.b); err != nil {
		return err
	} else if cluster != "" {
		return fmt.Errorf("%w: the bucket is the tiered storage of cluster %s; its backups are where \"leat cluster backup\" has put them", ErrNoBackup, cluster)
	}
	return fmt.Errorf("%w: the first snapshot was never completed", ErrNoBackup)
}
