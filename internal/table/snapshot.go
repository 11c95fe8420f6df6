package table

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// Snapshot is a view of one table that includes every write that Get would have seen when it was taken. A partition without
// a local replica is read from its leader, so its rows may be newer. It is not safe for concurrent use, and must be closed.
type Snapshot struct {
	// Newest has the last offset of each partition at that time.
	Newest []base.Offset

	t      *Table
	view   engine.Rows
	parts  []engine.Partition
	expiry ExpiryCheck
	// mayAdvance lets Iterate continue with newer rows after a dialed Log has reconnected.
	mayAdvance bool
}

// Snapshot takes a snapshot. The caller must have entered Options.Calls for this call and those of the snapshot.
func (t *Table) Snapshot(ctx context.Context) (*Snapshot, error) {
	s, err := t.snapshot(ctx, Current)
	if err != nil {
		return nil, err
	}
	s.Newest, err = engine.NewestOffsets(s.view, s.parts, nil)
	if err != nil {
		return nil, t.MapError(errors.Join(err, s.view.Close()))
	}
	return s, nil
}

// snapshot returns a Snapshot without Newest. The caller must call confirm before it reads rows.
func (t *Table) snapshot(ctx context.Context, c Consistency) (*Snapshot, error) {
	parts, err := t.open()
	if err != nil {
		return nil, err
	}
	if err := t.CheckCurrent(ctx, c); err != nil {
		return nil, err
	}
	s := &Snapshot{t: t, parts: parts, expiry: t.startExpiryCheck()}
	if c == Stored {
		s.expiry = ExpiryCheck{now: time.UnixMilli(0)}
	}
	if c == Stale {
		s.view, err = t.set.opts.StaleView(ctx)
	} else {
		s.view, err = t.set.opts.View(ctx, true)
	}
	if err != nil {
		return nil, t.MapError(err)
	}
	return s, nil
}

// confirm makes a snapshot of a cluster include the committed transactions in some partitions; see engine.Committer.Rows.
// The following reads, which may be nil, share its round trip.
func (s *Snapshot) confirm(parts []engine.Partition, following iter.Seq[engine.Read]) error {
	if !s.t.set.opts.Clustered() {
		return nil
	}
	_, err := engine.NewestOffsets(s.view, parts, following)
	return s.t.MapError(err)
}

// Row returns the row for a key, or false if there is none. It may not be durable before Close. The rows of the following keys
// are prefetched with it.
func (s *Snapshot) Row(key []byte, following iter.Seq[[]byte]) (r engine.Record, ok bool, err error) {
	p, err := s.t.PartitionOf(key)
	if err != nil {
		return r, false, err
	}
	if err := s.view.Prefetch(engine.RowRead(p.At, key), s.t.RowReads(following)); err != nil {
		return r, false, p.MapError(err)
	}
	row, ok, err := s.view.Row(p.At, key)
	if err != nil || !ok || s.expiry.Expired(s.t, &row) {
		return r, false, p.MapError(err)
	}
	return s.t.Record(&txbuf.Row{Partition: p.Number, Row: row}), true, nil
}

// All yields all rows, like Row. An error ends the iteration.
func (s *Snapshot) All() iter.Seq2[engine.Record, error] {
	return func(yield func(engine.Record, error) bool) {
		rows := txbuf.NewRows(s.view, s.parts, storetype.KeyRange{})
		defer rows.Close()
		for {
			r, ok, err := rows.Next()
			if err != nil {
				yield(engine.Record{}, s.t.MapError(err))
			}
			if err != nil || !ok || !s.expiry.Expired(s.t, &r.Row) && !yield(s.t.Record(&r), nil) {
				return
			}
		}
	}
}

// Close waits until the rows that were read are durable, and releases the snapshot.
func (s *Snapshot) Close() error {
	err := s.view.Durable()
	if err == engine.ErrSnapshotLost { // a dialed Log has reconnected, and has read newer rows since
		err = nil
	}
	return s.t.MapError(errors.Join(err, s.view.Close()))
}
