package archive

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/segments"
)

// deletesAtOnce is the number of concurrent deletions.
const deletesAtOnce = 8

// snapshotPeriod is the time between snapshots while there are writes, and between collections.
func (o *Options) snapshotPeriod() time.Duration {
	return min(time.Hour, max(o.Retention, time.Minute))
}

// collect deletes the objects that no time within the retention needs. floors are the current ones. more reports that a
// later collection can delete further snapshots.
func (w *writer) collect(ctx context.Context, floors segments.Floors) (more bool, err error) {
	head, now := w.lastHeader(), w.Clock.Now()
	listed, err := listSnapshots(ctx, w.Bucket)
	if err != nil {
		return false, err
	}
	var oldest *manifest
	var lost error
	kept, used := make(map[position]bool), make(map[string]bool)
	for m, err := range history(ctx, w.Bucket, head.Snapshot, listed) {
		if isLost(err) {
			lost = err // nothing can be restored from it, so it keeps no files
		} else if err != nil {
			return false, err
		}
		if kept[m.at] = true; err != nil {
			continue
		}
		for _, f := range m.Files {
			used[f.name()] = true
		}
		floors.Lower(m.Floors)
		if oldest = m; !m.Time.After(now.Add(-w.Retention)) {
			break
		}
	}
	if oldest == nil {
		return false, lost
	}
	if lost != nil {
		w.Logger.Error("a snapshot of the backup is lost; its period cannot be restored", "err", lost)
	}
	for _, at := range listed { // oldest first, so that history can tell an expired manifest from a lost one
		if !kept[at] && at.compare(head.Snapshot) < 0 {
			if err := w.remove(ctx, at.snapshotName()); err != nil {
				return false, err
			}
		}
	}
	if err := w.append(ctx, func(*header) {}); err != nil {
		return false, err
	}
	if err := w.deleteUnused(ctx, head.at.Epoch, used, position{oldest.at.Epoch, oldest.From}); err != nil {
		return false, err
	}
	if err := segments.Collect(ctx, w.Bucket, floors); err != nil {
		return false, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.head.Collected = now.UTC() // for the next object
	return len(kept) > 1, nil
}

// deleteUnused deletes the files up to an epoch that are not used, and the log objects before a position.
func (w *writer) deleteUnused(ctx context.Context, epoch uint64, used map[string]bool, before position) error {
	files, err := list(ctx, w.Bucket, filesPrefix)
	if err != nil {
		return err
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(deletesAtOnce)
	for _, name := range files {
		if of, _, ok := parseFileName(name); ok && of <= epoch && !used[name] {
			all.Go(func() error { return w.remove(ctx, name) })
		}
	}
	var newer position
	for name, err := range w.Bucket.List(ctx, logPrefix) {
		if err != nil {
			return errors.Join(all.Wait(), objectError("listing", err))
		}
		at, ok := parseLogName(name)
		if !ok {
			continue
		}
		last := at.Epoch != newer.Epoch
		if newer = at; at.compare(before) >= 0 {
			continue
		}
		all.Go(func() error {
			if last {
				if h, err := readHeader(ctx, w.Bucket, at); isLost(err) || h.Seal == sealFenced {
					return nil
				} else if err != nil {
					return err
				}
			}
			return w.remove(ctx, name)
		})
	}
	return all.Wait()
}
