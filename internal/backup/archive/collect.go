package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
)

// deletesAtOnce is the number of concurrent deletions.
const deletesAtOnce = 32

// collection is the result of collect.
type collection struct {
	// more reports that a later collection can delete further snapshots, and deferred that only the confirmation of the
	// clock is missing for that.
	more, deferred bool
	lost           error // of an unreadable manifest that has not expired
}

// garbage is what the remaining manifests do not need.
type garbage struct {
	unused   func(epoch uint64, name string) bool // for files
	logStart position
	floors   segments.Floors
}

// collect deletes the objects that no time within the retention needs. The caller must have verified the newest snapshot.
// floors are the pending ones of the current state.
func (w *writer) collect(ctx context.Context, floors segments.Floors) (collection, error) {
	head, now := w.lastHeader(), w.Clock.Now()
	w.reclaiming.Lock()
	if err := w.unscheduledDamage(); err != nil { // found since the verification
		w.reclaiming.Unlock()
		return collection{}, err
	}
	c, g, err := w.expire(ctx, &head, now, floors)
	w.reclaiming.Unlock()
	if err != nil || g == nil {
		return c, err
	}
	if err := w.append(ctx, func(*header) {}); err != nil {
		return c, err
	}
	if err := w.deleteGarbage(ctx, g); err != nil {
		return c, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.head.Collected = now.UTC() // for the next object
	return c, nil
}

// expire deletes the expired manifests. The caller may delete g once it has ruled out a successor, which could have read them.
// g is nil if the newest manifest is unreadable.
func (w *writer) expire(ctx context.Context, head *header, now time.Time, floors segments.Floors) (c collection, g *garbage, err error) {
	lastUse := make(map[string]position)
	v := &view{b: w.Bucket, identity: &head.Identity, head: head}
	t, err := v.readTimeline(ctx, func(m *manifest) bool {
		for _, f := range m.objects() {
			name := f.name()
			lastUse[name] = cmp.Or(lastUse[name], m.at)
		}
		return true
	})
	if err != nil || slices.Contains(t.lost, head.Snapshot) {
		return c, nil, cmp.Or(err, t.err)
	}
	expired := 0
	if w.retention != unknownRetention {
		expired = t.expired(now, func(at time.Time) bool { return w.clock.Due(at, w.retention) })
		c.deferred = expired < t.expired(now, func(at time.Time) bool { return now.Sub(at) >= w.retention })
		c.more = len(t.periods)-expired > 1
	}
	oldest, kept := t.periods[expired], make(map[position]bool)
	for _, p := range t.periods[expired:] {
		kept[p.at] = true
		floors.Lower(p.Needs)
	}
	// An unreadable manifest may be put back, so all that it could need stays until it has expired.
	logStart, doubtful := position{oldest.at.Epoch, oldest.From}, uint64(0)
	for _, at := range t.lost {
		if at.compare(oldest.at) < 0 {
			if w.retention != unknownRetention && w.clock.Due(oldest.from, w.retention) {
				break
			}
			logStart = position{Epoch: at.Epoch}
		}
		kept[at], doubtful, floors = true, max(doubtful, at.Epoch), nil
		c.more, c.lost = w.retention != unknownRetention, fmt.Errorf("the manifest %s is unreadable", at.snapshotName())
	}
	if c.lost != nil {
		w.Logger.Error("a snapshot of the backup is lost; its period cannot be restored", "err", t.err)
	}
	listed, err := listSnapshots(ctx, w.Bucket)
	if err != nil {
		return c, nil, err
	}
	for _, at := range listed { // oldest first, so that history can tell an expired manifest from a lost one
		if !kept[at] && at.compare(head.Snapshot) < 0 {
			if err := w.remove(ctx, at.snapshotName()); err != nil {
				return c, nil, err
			}
		}
	}
	unused := func(epoch uint64, name string) bool {
		return doubtful < epoch && epoch <= head.at.Epoch && !kept[lastUse[name]]
	}
	return c, &garbage{unused, logStart, floors}, nil
}

func (w *writer) deleteGarbage(ctx context.Context, g *garbage) error {
	if err := w.deleteUnused(ctx, g.unused, g.logStart); err != nil {
		return err
	}
	return w.segments.Collect(ctx, w.Bucket, g.floors)
}

// deleteUnused deletes the unused files, and the log objects before a position.
func (w *writer) deleteUnused(ctx context.Context, unused func(epoch uint64, name string) bool, before position) error {
	files, err := list(ctx, w.Bucket, filesPrefix)
	if err != nil {
		return err
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(deletesAtOnce)
	for _, name := range files {
		if of, _, ok := parseFileName(name); ok && unused(of, name) {
			all.Go(func() error { return w.remove(ctx, name) })
		}
	}
	newer := before
	for name, err := range bucket.Names(ctx, w.Bucket, logPrefix, before.logName()) {
		if err != nil {
			return errors.Join(all.Wait(), objectError("listing", err))
		}
		at, ok := parseLogName(name)
		if !ok {
			continue
		}
		last := at.Epoch != newer.Epoch
		newer = at
		all.Go(func() error {
			if last {
				if h, err := readHeader(ctx, w.Bucket, at); isUnreadable(err) || h.Seal == sealFenced {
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
