package index

import (
	"iter"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/tx/update"
)

const (
	// invalidMax limits the rows that a scan reports because they cannot be indexed.
	invalidMax = 100
	// scanLimit is how many entries a scan takes from the index at first. Many loops end after a few rows.
	scanLimit = 32
)

// ScanTx yields the matches that a transaction sees. It first yields the errors of rows that cannot be indexed, and
// continues after those. Any other error ends the iteration.
func (r Range) ScanTx(tx *update.Tx) iter.Seq2[Match, error] {
	return func(yield func(Match, error) bool) {
		if err := r.scanTx(tx, yield); err != nil {
			yield(Match{}, err)
		}
	}
}

func (r Range) scanTx(tx *update.Tx, yield func(Match, error) bool) error {
	selected, err := r.selected()
	if err != nil {
		return err
	}
	rows, err := tx.ReadTable(r.index.follower.table)
	if err != nil {
		return err
	}
	q := query{ctx: tx.Context(), index: r.index, selected: selected, rows: rows, newest: rows.Newest, limit: scanLimit, mayScan: true, invalidLeft: invalidMax}
	if err := q.proposeWritten(rows); err != nil {
		return err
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

// written has the entries of the rows that a transaction has written, so that its queries evaluate each row once. It also keeps
// the entries of a row that was written again, because a query checks every proposal against its row.
type written struct {
	mu      sync.Mutex // not held while the program's functions run
	entries sortedSet
	records int // of the transaction, whose rows entries has
}

// proposeWritten adds the entries of the transaction's own rows to the proposals.
func (q *query) proposeWritten(rows *update.TableRead) error {
	derived, err := rows.Derived(q.index, func() any { return new(written) })
	if err != nil {
		return err
	}
	w := derived.(*written)
	w.mu.Lock()
	from := w.records
	w.mu.Unlock()
	var added []string
	for own, err := range rows.Written(from) {
		if err != nil {
			return err
		}
		_, packed, _ := q.evaluate(own) // an invalid row has an entry too
		added = slices.AppendSeq(added, entriesOf(packed))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, entry := range added {
		w.entries.put(entry)
	}
	w.records = max(w.records, rows.Records())
	q.extra = slices.AppendSeq(slices.AppendSeq(q.extra, w.entries.within(q.index.invalid())), w.entries.within(q.selected))
	return nil
}
