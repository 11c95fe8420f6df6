package archive

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// Check returns an error for each object that a snapshot or its log needs, and that the bucket does not list. It
// returns the number of snapshots.
func Check(ctx context.Context, b bucket.Bucket) (snapshots int, err error) {
	return inspect(ctx, b, func(v *view) (int, error) {
		snapshots, damage, err := v.check(ctx)
		return snapshots, errors.Join(append(damage, err)...)
	})
}

// check is Check, but separates the damage from the failure of a request.
func (v *view) check(ctx context.Context) (snapshots int, damage []error, err error) {
	names, err := list(ctx, v.b, filesPrefix)
	if err != nil {
		return 0, nil, err
	}
	lost := make(map[string]error)
	logs := make(map[uint64]*epochLog)
	var oldest position // of the log objects that are needed
	for m, err := range v.history(ctx) {
		if m != nil && err != nil {
			lost[m.at.snapshotName()] = err
			continue
		} else if err != nil {
			return 0, nil, err
		}
		snapshots, oldest = snapshots+1, position{m.at.Epoch, m.From}
		if m.HasLog {
			logs[m.at.Epoch] = &epochLog{snapshot: m.at, from: m.From}
		}
		for _, f := range m.objects() {
			if _, ok := slices.BinarySearch(names, f.name()); !ok && f.Size > 0 {
				lost[f.name()] = objectError(f.name(), fs.ErrNotExist)
			}
		}
	}
	var newer position
	for name, err := range bucket.Names(ctx, v.b, logPrefix, "") {
		if err != nil {
			return 0, nil, objectError("listing", err)
		}
		at, ok := parseLogName(name)
		if !ok {
			continue
		}
		if want := (position{newer.Epoch, newer.Seq - 1}); newer.Seq > 0 && at != want && want.compare(oldest) >= 0 {
			lost[want.logName()] = objectError(want.logName(), fs.ErrNotExist)
		}
		if l := logs[at.Epoch]; l != nil {
			l.first, l.last = at, cmp.Or(l.last, at)
		}
		newer = at
		if at.compare(oldest) <= 0 {
			break
		}
	}
	for _, l := range logs {
		if err := v.checkEnds(ctx, l, lost); err != nil {
			return 0, nil, err
		}
	}
	if v.damaged != nil {
		damage = append(damage, v.damaged)
	}
	for _, name := range slices.Sorted(maps.Keys(lost)) {
		damage = append(damage, lost[name])
	}
	return snapshots, damage, nil
}

// epochLog is the part of an epoch's log that snapshots need.
type epochLog struct {
	snapshot position // the oldest with a log
	from     uint64   // where that log begins
	// first and last bound the listed objects. They are zero if there is none.
	first, last position
}

// checkEnds adds the objects that are missing at either end of l to lost. They leave no gap in a listing.
func (v *view) checkEnds(ctx context.Context, l *epochLog, lost map[string]error) error {
	want := position{l.snapshot.Epoch, l.from}
	if l.first.compare(want) <= 0 && want.compare(l.last) <= 0 {
		if want.Epoch == v.head.at.Epoch {
			return nil
		}
		h, err := v.readHeader(ctx, l.last) // every older epoch ends with a seal
		if isUnreadable(err) {
			return nil // it was listed, and only a restore checks contents
		} else if err != nil || h.Seal != "" {
			return err
		}
		want = l.last.next()
	}
	listed, err := listSnapshots(ctx, v.b)
	if slices.Contains(listed, l.snapshot) { // otherwise it has expired meanwhile
		lost[want.logName()] = objectError(want.logName(), fs.ErrNotExist)
	}
	return err
}
