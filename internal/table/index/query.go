package index

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
)

// proposalsMax bounds the entries that a query takes from its index at a time, while the follower waits.
const proposalsMax = 1024

// Match is a row with one of its values in a Range.
type Match struct {
	// Row comes from the index's Decoder.
	Row   any
	entry string
}

// snapshot is the state of a table that a query reads.
type snapshot interface {
	Row(key []byte, following iter.Seq[[]byte]) (r engine.Record, ok bool, err error)
	All() iter.Seq2[engine.Record, error]
}

// errNoHistory means that a query would have to scan the table.
var errNoHistory = errors.New("the index does not reach back to the snapshot")

// query is one run of a Range in a snapshot.
type query struct {
	ctx      context.Context
	index    *Index
	selected span
	rows     snapshot
	newest   []base.Offset // the snapshot's last offset in each partition
	limit    int           // how many entries to take from the index at first
	mayScan  bool          // otherwise the query fails with errNoHistory
	// invalidLeft is how many more rows that cannot be indexed the query reports. A table can consist of such rows.
	invalidLeft int

	extra   []string // proposals that do not come from the follower
	scanned bool     // extra has all entries of the snapshot that the query needs
	packer  packer
	pending []string // the proposals that were taken from the index, and follow the last one yielded
}

// proposals yields the entries of the rows that cannot be indexed, while invalidLeft is positive. It then yields those in the
// selected span, in its order, which include all that the snapshot has. An error ends the iteration.
func (q *query) proposals() iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
	spans:
		for i, rest := range []span{q.index.invalid(), q.selected} {
			for limit := q.limit; !rest.isEmpty(); limit = min(4*limit, proposalsMax) {
				var entries []string
				var err error
				entries, rest, err = q.nextProposals(rest, limit)
				if err != nil {
					yield("", err)
					return
				}
				for n, entry := range entries {
					q.pending = entries[n+1:]
					if !yield(entry, nil) {
						return
					}
					if i == 0 && q.invalidLeft <= 0 {
						continue spans
					}
				}
			}
		}
	}
}

// nextProposals returns the proposals at the start of a span, in order, and the rest of the span.
func (q *query) nextProposals(s span, limit int) (entries []string, rest span, err error) {
	if !q.scanned {
		complete := false
		err = q.index.follower.whenRead(q.ctx, q.index, q.newest, func(st *state) {
			entries, rest, complete = st.propose(q.index, s, q.newest, limit)
		})
		if err == nil && !complete {
			entries, rest, err = nil, span{}, q.scanTable()
		}
		if err != nil {
			return nil, span{}, err
		}
	}
	for _, entry := range q.extra {
		if s.has(entry) && !rest.has(entry) {
			entries = append(entries, entry)
		}
	}
	slices.SortFunc(entries, s.compare)
	return slices.Compact(entries), rest, nil
}

// scanTable derives the proposals from all rows of the snapshot.
func (q *query) scanTable() error {
	if !q.mayScan {
		return errNoHistory
	}
	for r, err := range q.rows.All() {
		if err != nil {
			return err
		}
		if err := q.ctx.Err(); err != nil {
			return err
		}
		q.propose(r)
	}
	q.scanned = true
	return nil
}

// propose adds the entries of a row to the proposals.
func (q *query) propose(r engine.Record) {
	_, packed, invalid := q.evaluate(r)
	for entry := range entriesOf(packed) {
		if invalid != nil || q.selected.has(entry) {
			q.extra = append(q.extra, entry)
		}
	}
}

// evaluate decodes a row, and derives its entries. If that fails, the packed row has the entry of an invalid row.
func (q *query) evaluate(r engine.Record) (row any, packed string, invalid error) {
	q.packer.begin(r.Key)
	row, invalid = q.index.decoder.Decode(r)
	if invalid == nil {
		invalid = q.index.pack(&q.packer, row)
	}
	if invalid != nil {
		q.packer.begin(r.Key)
		q.packer.addInvalid(q.index.number)
	}
	return row, q.packer.finish(), invalid
}

// proposedRow is the row that a proposal names, as the snapshot has it.
type proposedRow struct {
	record  engine.Record
	row     any
	packed  string // "" if there is no such row
	invalid error  // why the row cannot be indexed
}

// read returns the row of a proposal.
func (q *query) read(entry string) (p proposedRow, err error) {
	record, ok, err := q.rows.Row([]byte(keyOfEntry(entry)), q.pendingKeys)
	if err != nil || !ok {
		return p, err
	}
	p.record = record
	p.row, p.packed, p.invalid = q.evaluate(record)
	if p.invalid != nil {
		q.invalidLeft--
	}
	return p, nil
}

func (q *query) pendingKeys(yield func([]byte) bool) {
	for _, entry := range q.pending {
		if !yield([]byte(keyOfEntry(entry))) {
			return
		}
	}
}

// matches yields the entries that a proposal contributes to a query outside a transaction.
//
// A node without a replica has no real snapshot, and reads each row from the leader. A row may then have moved from one
// value in the range to another, which no proposal names. It counts with the values that it has now.
func (q *query) matches(proposal string, row *proposedRow) iter.Seq[string] {
	return func(yield func(string) bool) {
		moved := q.hasMoved(row)
		for entry := range entriesOf(row.packed) {
			if q.selected.has(entry) && (entry == proposal || moved) && !yield(entry) {
				return
			}
		}
	}
}

func (q *query) hasMoved(row *proposedRow) bool {
	return row.packed != "" && row.record.Offset > q.newest[row.record.Partition]
}

// has reports whether a proposal is one of the row's entries.
func (p *proposedRow) has(proposal string) bool {
	for entry := range entriesOf(p.packed) {
		if entry == proposal {
			return true
		}
	}
	return false
}
