package index

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/table"
)

// snapshotsMax is how many snapshots Page takes before it scans the table. The first may have aged while the index was built.
const snapshotsMax = 3

// Page returns the first n matches. If a row cannot be indexed, it returns that error together with the matches.
func (r Range) Page(ctx context.Context, n int) ([]Match, error) {
	selected, err := r.selected()
	if err != nil {
		return nil, err
	}
	if err := table.CheckPageSize(n); err != nil {
		return nil, err
	}
	f := r.index.follower
	if err := f.set.opts.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer f.set.opts.Calls.End()
	for attempt := 1; ; attempt++ {
		rows, err := f.table.Snapshot(ctx)
		if err != nil {
			return nil, err
		}
		q := query{ctx: ctx, index: r.index, selected: selected, rows: rows, newest: rows.Newest, limit: min(n, proposalsMax), mayScan: attempt == snapshotsMax, invalidLeft: 1}
		p := page{order: selected}
		err = func() (err error) {
			defer func() { err = cmp.Or(err, rows.Close()) }() // also if a codec panics
			return p.fill(&q, n)
		}()
		if err == nil {
			return p.matches[:min(n, len(p.matches))], p.invalid
		}
		if !errors.Is(err, errNoHistory) {
			return nil, err
		}
	}
}

// page collects matches in order.
type page struct {
	order   span
	matches []Match
	invalid error // of the first row that cannot be indexed
}

// fill adds matches until the first n are known.
func (p *page) fill(q *query, n int) error {
	for proposal, err := range q.proposals() {
		if err = cmp.Or(err, q.ctx.Err()); err != nil {
			return err
		}
		row, err := q.read(proposal)
		if err != nil {
			return err
		}
		p.invalid = cmp.Or(p.invalid, row.invalid)
		for entry := range q.matches(proposal, &row) {
			p.add(Match{row.row, entry})
		}
		// Later proposals can only add matches after this one. Those of invalid rows are outside the order.
		if p.order.has(proposal) && len(p.matches) >= n && p.order.compare(p.matches[n-1].entry, proposal) <= 0 {
			break
		}
	}
	return nil
}

func (p *page) add(m Match) {
	i, found := slices.BinarySearchFunc(p.matches, m, func(a, b Match) int { return p.order.compare(a.entry, b.entry) })
	if !found {
		p.matches = slices.Insert(p.matches, i, m)
	}
}
