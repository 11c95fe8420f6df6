package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/bucket"
	"github.com/leatlog/leat/internal/store"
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

// history yields the snapshots that count, newest first. listed is the result of listSnapshots. A manifest that is
// corrupt, or missing although it has not expired, is yielded with only its position, and an error for which isLost is true.
func history(ctx context.Context, b bucket.Bucket, newest position, listed []position) iter.Seq2[*manifest, error] {
	return func(yield func(*manifest, error) bool) {
		for at := newest; at != (position{}); {
			older, found := slices.BinarySearchFunc(listed, at, position.compare)
			if !found && older == 0 && at != newest {
				return // it has expired
			}
			m := &manifest{at: at}
			err := read(ctx, b, at.snapshotName(), bucket.ToEnd, m)
			if err == nil && m.Previous.compare(at) >= 0 {
				err = objectError(at.snapshotName(), bucket.ErrCorrupt)
			}
			if err != nil {
				if m = (&manifest{at: at}); older > 0 {
					m.Previous = listed[older-1]
				}
			}
			if !yield(m, err) || err != nil && !isLost(err) {
				return
			}
			at = m.Previous
		}
	}
}

// isLost reports whether err is about an object that is missing or corrupt.
func isLost(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, store.ErrCorrupt)
}

// view is a bucket at one moment, for readers.
type view struct {
	b        bucket.Bucket
	identity *identity // nil if the bucket is empty
	head     *header   // nil if the log is empty
	// damaged is why the newest log object is unreadable. head is then an older one.
	damaged error
}

// headsTried bounds the corrupt log objects that a view skips.
const headsTried = 100

func openView(ctx context.Context, b bucket.Bucket) (v *view, err error) {
	v = &view{b: b}
	if v.identity, err = readIdentity(ctx, b); err != nil || v.identity == nil {
		return v, err
	}
	v.head, err = readHead(ctx, b)
	for tried := 0; errors.Is(err, store.ErrCorrupt) && v.head.at.Seq > 0 && tried < headsTried; tried++ {
		if v.damaged == nil {
			v.damaged = err
		}
		v.head, err = readHeader(ctx, b, position{v.head.at.Epoch, v.head.at.Seq - 1})
	}
	if err == nil && v.head == nil {
		var name string
		if name, err = first(ctx, b, snapshotsPrefix); name != "" {
			err = unusable("it has %s, but all objects below %s are missing; put them back", name, logPrefix)
		}
	}
	if err != nil {
		return nil, errors.Join(v.damaged, err)
	}
	return v, nil
}

func (v *view) hasBackup() bool { return v.head != nil && v.head.Snapshot != position{} }

func (v *view) history(ctx context.Context) iter.Seq2[*manifest, error] {
	return func(yield func(*manifest, error) bool) {
		if listed, err := listSnapshots(ctx, v.b); err != nil {
			yield(nil, err)
		} else if v.head != nil {
			history(ctx, v.b, v.head.Snapshot, listed)(yield)
		}
	}
}

// Range mirrors leat.BackupRange.
type Range struct {
	From, To  time.Time
	Snapshots int
	Bytes     int64
}

// Description mirrors leat.BackupInfo.
type Description struct {
	Ranges  []Range
	Writer  string
	Written time.Time
	Closed  bool
	Cluster string
}

// Describe reads the manifests of a bucket. It returns ErrNoBackup for an empty one.
func Describe(ctx context.Context, b bucket.Bucket) (d Description, err error) {
	v, err := openView(ctx, b)
	switch {
	case err != nil:
		return d, err
	case v.head == nil:
		return d, v.noBackup(ctx)
	}
	d = Description{Writer: v.head.Name, Written: v.head.Time, Closed: v.head.Seal != "", Cluster: v.identity.Source}
	to, continues, lost := v.head.Restorable, false, v.damaged
	for m, err := range v.history(ctx) {
		if isLost(err) {
			lost, continues, to = errors.Join(lost, err), false, time.Time{}
			continue
		} else if err != nil {
			return d, err
		}
		if !continues {
			r := Range{To: to}
			if to.IsZero() {
				r.To = m.Time
			}
			for _, f := range m.Files {
				r.Bytes += f.Size
			}
			d.Ranges = append(d.Ranges, r)
		}
		r := &d.Ranges[len(d.Ranges)-1]
		r.From, r.Snapshots = m.Time, r.Snapshots+1
		to, continues = m.GapSince, m.GapSince.IsZero()
	}
	slices.Reverse(d.Ranges)
	return d, lost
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

// find returns the snapshot from which a time is restored. The zero time means the newest state.
func (v *view) find(ctx context.Context, at time.Time) (*manifest, error) {
	if !v.hasBackup() {
		return nil, v.noBackup(ctx)
	}
	if v.damaged != nil && (at.IsZero() || at.After(v.head.Restorable)) {
		return nil, lastGood(v.damaged, v.head.Restorable)
	}
	var newer *manifest
	var lost error // of a manifest between newer and m
	for m, err := range v.history(ctx) {
		switch {
		case isLost(err):
			lost = err
			continue
		case err != nil:
			return nil, err
		case !at.IsZero() && m.Time.After(at):
			newer, lost = m, nil
			continue
		case lost != nil && !at.Equal(m.Time):
			return nil, lastGood(lost, m.Time)
		case newer != nil && !newer.GapSince.IsZero() && at.After(newer.GapSince):
			return nil, fmt.Errorf("%w: %s is in a gap of the backup; the nearest restorable times are %s and %s",
				ErrNoBackup, formatTime(at), formatTime(newer.GapSince), formatTime(newer.Time))
		}
		return m, nil
	}
	if newer == nil {
		return nil, fmt.Errorf("%w; there is no older snapshot", lost)
	}
	return nil, errors.Join(fmt.Errorf("%w: the oldest restorable time is %s", ErrNoBackup, formatTime(newer.Time)), lost)
}

func lastGood(err error, t time.Time) error {
	return fmt.Errorf("%w; put the object back, or restore the last good time, %s", err, formatTime(t))
}

// Check returns an error for each object that a snapshot or its log needs, and that the bucket does not list. It
// returns the number of snapshots.
func Check(ctx context.Context, b bucket.Bucket) (snapshots int, err error) {
	v, err := openView(ctx, b)
	if err != nil {
		return 0, err
	}
	names, err := list(ctx, b, filesPrefix)
	if err != nil {
		return 0, err
	}
	lost := make(map[string]error)
	var oldest position // of the log objects that are needed
	for m, err := range v.history(ctx) {
		if isLost(err) {
			lost[m.at.snapshotName()] = err
			continue
		} else if err != nil {
			return 0, err
		}
		snapshots, oldest = snapshots+1, position{m.at.Epoch, m.From}
		for _, f := range m.Files {
			if _, ok := slices.BinarySearch(names, f.name()); !ok && f.Size > 0 {
				lost[f.name()] = objectError(f.name(), fs.ErrNotExist)
			}
		}
	}
	var newer position
	for name, err := range b.List(ctx, logPrefix) {
		if err != nil {
			return 0, objectError("listing", err)
		}
		at, ok := parseLogName(name)
		if !ok {
			continue
		}
		if want := (position{newer.Epoch, newer.Seq - 1}); newer.Seq > 0 && at != want && want.compare(oldest) >= 0 {
			lost[want.logName()] = objectError(want.logName(), fs.ErrNotExist)
		}
		if newer = at; at.compare(oldest) <= 0 {
			break
		}
	}
	errs := []error{v.damaged}
	for _, name := range slices.Sorted(maps.Keys(lost)) {
		errs = append(errs, lost[name])
	}
	return snapshots, errors.Join(errs...)
}
