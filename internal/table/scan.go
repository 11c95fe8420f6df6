package table

import (
	"context"
	"iter"
	"sync"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// Scan iterates over a snapshot of the rows in a key range, whose bounds it retains. An error ends the iteration.
func (t *Table) Scan(ctx context.Context, keys storetype.KeyRange, c Consistency) iter.Seq2[engine.Record, error] {
	return t.scan(ctx, keys, c, nil)
}

// scan is Scan. If budget is not nil, it limits the rows that are read ahead.
func (t *Table) scan(ctx context.Context, keys storetype.KeyRange, c Consistency, budget *readAhead) iter.Seq2[engine.Record, error] {
	return func(yield func(engine.Record, error) bool) {
		s, err := t.newScan(ctx, keys, c, budget)
		if err != nil {
			yield(engine.Record{}, err)
			return
		}
		s.each(ctx, yield)
	}
}

// scan iterates over a snapshot of a table's rows.
type scan struct {
	t      *Table
	view   engine.Rows
	rows   rowIterator
	expiry ExpiryCheck
}

// rowIterator is a *txbuf.Rows or a *pagedRows.
type rowIterator interface {
	Next() (txbuf.Row, bool, error)
	Close()
}

func (t *Table) newScan(ctx context.Context, keys storetype.KeyRange, c Consistency, budget *readAhead) (*scan, error) {
	gate := t.set.opts.Calls
	if err := gate.Begin(ctx); err != nil {
		return nil, err
	}
	defer gate.End()
	snapshot, err := t.snapshot(ctx, c)
	if err != nil {
		return nil, err
	}
	view, parts := snapshot.view, snapshot.parts
	s := &scan{t: t, view: view, expiry: snapshot.expiry}
	if budget != nil {
		s.rows = &pagedRows{budget: budget, view: view, parts: parts, keys: keys}
	} else {
		s.rows = txbuf.NewRows(view, parts, keys)
	}
	return s, nil
}

// each yields the rows and closes the scan.
func (s *scan) each(ctx context.Context, yield func(engine.Record, error) bool) {
	end := sync.OnceValue(func() error {
		s.rows.Close()
		return s.view.Close()
	})
	defer end()
	defer s.t.set.scans.Enter(s)()
	for {
		r, ok, err := s.next(ctx)
		if err == nil && !ok {
			err = s.t.MapError(end())
		}
		if err != nil {
			yield(engine.Record{}, err)
			return
		}
		if !ok || !yield(s.t.Record(&r), nil) {
			return
		}
	}
}

func (s *scan) next(ctx context.Context) (txbuf.Row, bool, error) {
	if err := s.t.set.opts.Calls.Begin(ctx); err != nil {
		return txbuf.Row{}, false, err
	}
	defer s.t.set.opts.Calls.End()
	r, ok, err := s.rows.Next()
	for ok && s.expiry.Expired(s.t, &r.Row) {
		if err := ctx.Err(); err != nil {
			return txbuf.Row{}, false, err
		}
		r, ok, err = s.rows.Next()
	}
	if err == nil {
		err = s.view.Durable()
	}
	if _, watching := s.rows.(*pagedRows); watching && err == engine.ErrSnapshotLost { // the changes follow
		err = nil
	}
	return r, ok, s.t.MapError(err)
}
