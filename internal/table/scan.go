package table

import (
	"context"
	"errors"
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
	return Iterate(ctx, t, func() (*Snapshot, Iterator[engine.Record], error) {
		s, err := t.snapshot(ctx, c)
		if err != nil {
			return nil, nil, err
		}
		if err := s.confirm(s.parts, nil); err != nil {
			return nil, nil, errors.Join(err, s.view.Close())
		}
		if budget != nil {
			s.mayAdvance = true // the changes follow
			return s, &liveRows{ctx, s, &pagedRows{budget: budget, view: s.view, parts: s.parts, keys: keys}}, nil
		}
		return s, &liveRows{ctx, s, txbuf.NewRows(s.view, s.parts, keys)}, nil
	})
}

// liveRows skips the expired rows of an Iterator.
type liveRows struct {
	ctx context.Context
	s   *Snapshot
	Iterator[txbuf.Row]
}

func (l *liveRows) Next() (engine.Record, bool, error) {
	for {
		r, ok, err := l.Iterator.Next()
		if !ok {
			return engine.Record{}, false, l.s.t.MapError(err)
		}
		if !l.s.expiry.Expired(l.s.t, &r.Row) {
			return l.s.t.Record(&r), true, nil
		}
		if err := l.ctx.Err(); err != nil {
			return engine.Record{}, false, err
		}
	}
}

// An Iterator reads elements from a snapshot. Next returns false at the end, and with an error.
type Iterator[T any] interface {
	Next() (T, bool, error)
	Close()
}

// Iterate yields the elements of an Iterator once they are durable, and then closes it and its snapshot. An error ends the
// iteration. It enters Options.Calls for open and for each element, so that the program's loop does not delay Log.Close.
func Iterate[T any](ctx context.Context, t *Table, open func() (*Snapshot, Iterator[T], error)) iter.Seq2[T, error] {
	entered := func(call func() error) error {
		if err := t.set.opts.Calls.Begin(ctx); err != nil {
			return err
		}
		defer t.set.opts.Calls.End()
		return call()
	}
	return func(yield func(T, error) bool) {
		var s *Snapshot
		var elements Iterator[T]
		var element, none T
		var ok bool
		if err := entered(func() (err error) { s, elements, err = open(); return err }); err != nil {
			yield(none, err)
			return
		}
		end := sync.OnceValue(func() error {
			elements.Close()
			return s.view.Close()
		})
		defer end()
		defer t.set.scans.Enter(s)()
		next := func() (err error) {
			element, ok, err = elements.Next()
			if err != nil {
				return err
			}
			if err = s.view.Durable(); s.mayAdvance && err == engine.ErrSnapshotLost {
				return nil
			}
			return t.MapError(err)
		}
		for {
			err := entered(next)
			if err == nil && !ok {
				err = t.MapError(end())
			}
			if err != nil {
				yield(none, err)
			}
			if err != nil || !ok || !yield(element, nil) {
				return
			}
		}
	}
}
