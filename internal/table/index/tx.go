package index

import (
	"iter"

	"github.com/leatlog/leat/internal/tx/update"
)

// invalidMax limits the rows that Scan reports because they cannot be indexed.
const invalidMax = 100

// Scan yields the matches that a transaction sees. It first yields the errors of rows that cannot be indexed, and
// continues after those. Any other error ends the iteration.
func (r Range) Scan(tx *update.Tx) iter.Seq2[Match, error] {
	return func(yield func(Match, error) bool) {
		if err := r.scan(tx, yield); err != nil {
			yield(Match{}, err)
		}
	}
}

func (r Range) scan(tx *update.Tx, yield func(Match, error) bool) error {
	selected, err := r.selected()
	if err != nil {
		return err
	}
	rows, err := tx.ReadTable(r.index.follower.table)
	if err != nil {
		return err
	}
	const limit = 32 // many loops end after a few rows
	q := query{ctx: tx.Context(), index: r.index, selected: selected, rows: rows, newest: rows.Newest, limit: limit, mayScan: true, invalidLeft: invalidMax}
	for own, err := range rows.Written() {
		if err != nil {
			return err
		}
		q.propose(own)
	}
	for entry, err := range q.proposals() {
		if err != nil {
			return rows.Fail(err)
		}
		p, err := q.read(entry)
		if err != nil {
			return err
		}
		if p.has(entry) && !yield(Match{p.row, entry}, p.invalid) {
			if p.invalid != nil {
				// The table has failed the query, and would fail every other. Process must not hold that against its record.
				_ = rows.Fail(p.invalid) // the loop has the error already
			}
			break
		}
	}
	return nil
}
