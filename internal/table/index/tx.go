package index

import (
	"iter"
	"slices"
	"sync/atomic"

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
		if !p.has(entry) {
			continue
		}
		if p.invalid != nil {
			// The table has failed the query, and would fail every other. Process must not hold that against its record.
			_ = rows.Fail(p.invalid) // the loop gets the error below
		}
		if !yield(Match{p.row, entry}, p.invalid) {
			break
		}
	}
	return nil
}

// written has the entries of the rows that a transaction has written, so that its queries evaluate each version once.
type written struct {
	entries sortedSet
	rows    map[string]string // packed, by key
	records int               // of the transaction, whose rows entries has
}

// proposeWritten adds the entries of the transaction's own rows to the proposals. It takes the transaction's written for
// itself, and returns it afterwards, because no lock may be held while the program's functions run.
func (q *query) proposeWritten(rows *update.TableRead) error {
	derived, err := rows.Derived(q.index, func() any { return new(atomic.Pointer[written]) })
	if err != nil {
		return err
	}
	shared := derived.(*atomic.Pointer[written])
	w := shared.Swap(nil)
	if w == nil || w.records > rows.Records() { // the first query, or one beside another
		w = &written{rows: make(map[string]string)}
	}
	keys, err := rows.WrittenKeys(w.records)
	if err != nil {
		return err
	}
	for _, key := range keys {
		own, ok, err := rows.Row(key, nil)
		if err != nil {
			return err
		}
		var packed string
		if ok {
			_, packed, _ = q.evaluate(own) // an invalid row has an entry too
		}
		w.replace(string(key), packed)
	}
	w.records = rows.Records()
	q.extra = slices.AppendSeq(slices.AppendSeq(q.extra, w.entries.within(q.index.invalid())), w.entries.within(q.selected))
	shared.Store(w)
	return nil
}

// replace replaces the entries of a key by those of a packed row, which is "" for a deleted one.
func (w *written) replace(key, packed string) {
	for entry := range entriesOf(w.rows[key]) {
		w.entries.remove(entry)
	}
	w.rows[key] = packed
	for entry := range entriesOf(packed) {
		w.entries.put(entry)
	}
}
