package mirror

import (
	"cmp"
	"context"
	"errors"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/watch"
)

// expectedCopies is what one target partition has if a transaction has copied the source's present records.
type expectedCopies struct {
	byOrigin map[int64]expectedCopy
	earliest int64 // timestamp
}

type expectedCopy struct {
	timestamp int64
	content   uint32
}

// findUncopied reports whether the target's checkpoint may cover source records that the target lacks.
//
// That checkpoint is one transaction ahead of the source group after a crash, but also if the source was cloned or
// restored at that point. Once compaction has removed the checkpoint's record, only the others show the difference.
func (c *copier) findUncopied(ctx context.Context, r *resumption, ends admin.Offsets) (uncopied bool, err error) {
	if !r.route.source.isCompacted() || r.state.Reset || r.stored.Compare(r.state.Checkpoint) <= 0 || r.committed.Compare(r.stored.Previous()) < 0 {
		return false, nil
	}
	if found, err := c.findInSource(ctx, r.cursor, r.stored); err != nil || found != removed {
		return false, err
	}
	err = bounded(ctx, func(ctx context.Context) error {
		expected, err := c.expectCopies(ctx, r)
		if err != nil {
			return err
		}
		for n, want := range expected {
			err := c.matchCopies(ctx, r, n, ends.Of(r.route.target.name, n).At, want)
			if uncopied = len(want.byOrigin) > 0; uncopied || err != nil {
				return err
			}
		}
		return nil
	})
	if errors.Is(err, errNoResponse) { // another search would take as long
		return true, nil
	}
	return uncopied, err
}

// expectCopies converts the source records that only the target's checkpoint covers, by target partition.
func (c *copier) expectCopies(ctx context.Context, r *resumption) (map[int32]*expectedCopies, error) {
	all := make(map[int32]*expectedCopies)
	var target echoReader
	var convertErr error
	err := c.source.probe(r.route.source, r.Partition).scan(ctx, max(r.committed.Next, r.start), r.stored.Next, func(rec *recordbatch.Record) bool {
		e := entry{cursor: r.cursor}
		if convertErr = c.convert(ctx, rec, &e, &target); e.send {
			want, at := all[e.record.Partition], e.record.Timestamp.UnixMilli()
			if want == nil {
				want = &expectedCopies{make(map[int64]expectedCopy), at}
				all[e.record.Partition] = want
			}
			want.byOrigin[int64(rec.Offset)] = expectedCopy{at, watch.Checksum(0, e.record.Key, e.record.Value)}
			want.earliest = min(want.earliest, at, rec.Timestamp)
		}
		return convertErr == nil
	})
	return all, cmp.Or(err, convertErr)
}

// matchCopies removes from want the copies that the target partition n has before the offset end.
func (c *copier) matchCopies(ctx context.Context, r *resumption, n int32, end int64, want *expectedCopies) error {
	p, since := c.target.probe(r.route.target, n), want.earliest
	if since < 0 || p.topic.keeps.fromAppend {
		since = admin.Earliest
	}
	from := p.offsetAt(ctx, since, false)
	if from.Err != nil || from.At < 0 {
		return p.wrap(from.Err)
	}
	if r.committed.To == n {
		from.At = max(from.At, r.committed.End)
	}
	if r.stored.To == n {
		end = min(end, r.stored.End)
	}
	return p.scan(ctx, from.At, end, func(rec *recordbatch.Record) bool {
		if origin, ok := originOf(rec, r.origin); ok {
			// Map need not return the same content twice, as when it encrypts.
			if one := want.byOrigin[origin]; one.content == watch.Checksum(0, rec.Key, rec.Value) || c.cfg.Map != nil && one.timestamp == rec.Timestamp {
				delete(want.byOrigin, origin)
			}
		}
		return len(want.byOrigin) > 0
	})
}
