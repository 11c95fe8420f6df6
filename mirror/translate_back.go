package mirror

import (
	"cmp"
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/recordbatch"
)

// wayBack translates an offset for a target that had records before the mirror began. After a migration in the other
// direction, the source has them as echoes, which the mirror has skipped.
type wayBack struct {
	source, target probe
	start, end     int64 // the target's records before the mirror's first copy
}

// firstUnread returns the first offset in [start, end] that a group at the source offset consumed still needs, or -1.
// began is the source offset at which the mirror began.
func (w wayBack) firstUnread(ctx context.Context, consumed, began int64) (int64, error) {
	first, last := w.source.offsetAt(ctx, adminclient.Earliest, false), w.source.end(ctx, true)
	if err := cmp.Or(first.Err, last.Err); err != nil {
		return 0, w.source.wrap(err)
	}
	// Records before began that are no echoes were never copied, and must not be passed.
	at, origin, err := w.nextEcho(ctx, max(consumed, first.At), last.At, began)
	switch {
	case err != nil || origin >= w.end:
		return -1, err
	case origin >= 0:
		return max(origin, w.start), nil
	case at >= 0 && at < began:
		return -1, nil
	}
	// The group has read all echoes, but the target may have records that the migration has left behind.
	migrated := int64(-1)
	for lo, hi, mid := first.At, min(consumed, last.At), first.At; lo < hi; mid = lo + (hi-lo)/2 {
		at, origin, err := w.nextEcho(ctx, mid, hi, hi)
		if err != nil {
			return 0, err
		}
		if origin >= 0 {
			lo, migrated = at+1, max(migrated, origin+1)
		} else {
			hi = mid
		}
	}
	if migrated < 0 {
		if consumed < began {
			return -1, nil
		}
		return w.afterCutover(ctx, first.At, min(consumed, last.At))
	}
	left, prefix := int64(-1), originPrefix(w.source.topic.id, w.source.partition)
	err = w.target.scan(ctx, max(migrated, w.start), w.end, func(r *recordbatch.Record) bool {
		if _, isCopy := originOf(r, prefix); !isCopy {
			left = int64(r.Offset)
		}
		return left < 0
	})
	if left < 0 && consumed < began { // only transaction markers precede began
		left = w.end
	}
	return left, err
}

// afterCutover is firstUnread for a mirror that was reset after the producers had moved, so that the target has its
// earlier copies and then their records. The group has read the source's offsets [first, consumed).
func (w wayBack) afterCutover(ctx context.Context, first, consumed int64) (int64, error) {
	copied, cutover, prefix := int64(-1), int64(-1), originPrefix(w.source.topic.id, w.source.partition)
	for lo, hi, mid := w.start, w.end, w.start; lo < hi; mid = lo + (hi-lo)/2 {
		if err := w.target.scan(ctx, mid, hi, func(r *recordbatch.Record) bool {
			if origin, isCopy := originOf(r, prefix); isCopy {
				lo, copied = int64(r.Offset)+1, origin+1
			} else {
				cutover = int64(r.Offset)
			}
			return false
		}); err != nil {
			return 0, err
		}
		if lo <= mid {
			hi = mid
		}
	}
	// If the producers have returned to the source, it has echoes of their records, or has deleted those.
	if copied < 0 || cutover < 0 || first > copied+markersMax {
		return -1, nil
	}
	if _, origin, err := w.nextEcho(ctx, max(copied, first), consumed, 0); err != nil || origin >= 0 {
		return -1, err
	}
	return cutover, nil
}

// nextEcho returns the offsets on both sides of the first echo in [from, to). origin is -1 if there is none, or if
// another record before the offset passFrom precedes it. at is then the last record that was read, or -1.
func (w wayBack) nextEcho(ctx context.Context, from, to, passFrom int64) (at, origin int64, err error) {
	var invalid error
	at, origin = -1, -1
	err = w.source.scan(ctx, from, to, func(r *recordbatch.Record) bool {
		headers, err := r.Headers(nil)
		was, isEcho := placeIn(headers, w.target.topic.id)
		switch at = int64(r.Offset); {
		case err != nil:
			invalid = err
		case !isEcho:
			return at >= passFrom
		case was.partition != w.target.partition:
			invalid = fmt.Errorf("the record at offset %d came from partition %d of the target", at, was.partition)
		default:
			origin = was.offset
		}
		return false
	})
	return at, origin, cmp.Or(err, w.source.wrap(invalid))
}
