package index

import (
	"cmp"
	"context"
	"iter"

	"github.com/leatlog/leat/internal/table"
)

// Scan is ScanTx in a snapshot of its own.
func (r Range) Scan(ctx context.Context) iter.Seq2[Match, error] {
	t := r.index.follower.table
	all := table.Iterate(ctx, t, func() (*table.Snapshot, table.Iterator[found], error) {
		selected, err := r.selected()
		if err != nil {
			return nil, nil, err
		}
		rows, err := t.Snapshot(ctx)
		if err != nil {
			return nil, nil, err
		}
		q := &query{ctx: ctx, index: r.index, selected: selected, rows: rows, newest: rows.Newest, limit: scanLimit, mayScan: true, invalidLeft: invalidMax}
		s := new(scan)
		s.pull, s.stop = iter.Pull2(q.scan)
		return rows, s, nil
	})
	return func(yield func(Match, error) bool) {
		for f, err := range all {
			if !yield(f.Match, cmp.Or(err, f.invalid)) {
				return
			}
		}
	}
}

// found is a match, or a row that cannot be indexed.
type found struct {
	Match
	invalid error
}

// scan is a table.Iterator.
type scan struct {
	pull func() (found, error, bool)
	stop func()
}

func (s *scan) Next() (found, bool, error) {
	f, err, ok := s.pull()
	return f, ok && err == nil, err
}

func (s *scan) Close() { s.stop() }

// scan yields what the query finds. An error ends the iteration.
func (q *query) scan(yield func(found, error) bool) {
	moved := make(map[string]bool) // the entries of rows that have moved, which several proposals can name
	for proposal, err := range q.proposals() {
		var row proposedRow
		if err = cmp.Or(err, q.ctx.Err()); err == nil {
			row, err = q.read(proposal)
		}
		if err != nil {
			yield(found{}, err)
			return
		}
		if row.invalid != nil && row.has(proposal) && !yield(found{Match{row.row, proposal}, row.invalid}, nil) {
			return
		}
		for entry := range q.matches(proposal, &row) {
			if !moved[entry] && !yield(found{Match: Match{row.row, entry}}, nil) {
				return
			}
			if q.hasMoved(&row) {
				moved[entry] = true
			}
		}
	}
}
