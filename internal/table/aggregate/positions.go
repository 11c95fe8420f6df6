package aggregate

import (
	"cmp"
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// everyVersion selects all rows of a table of positions.
var everyVersion storetype.KeyRange

// keysOf selects the rows of one version's position.
func keysOf(version int) storetype.KeyRange {
	from, to := aggregatestate.KeyRange(version)
	return storetype.KeyRange{From: from, To: to}
}

// readPositions returns the positions in a range of keys.
func readPositions(ctx context.Context, positions *table.Table, keys storetype.KeyRange) (aggregatestate.Versions, error) {
	all := make(aggregatestate.Versions)
	for r, err := range positions.Scan(ctx, keys, table.Current) {
		if err != nil {
			return nil, err
		}
		if all.Apply(r.Key, r.Value, r.Offset) != nil {
			return nil, nameInUse(positions.Topic.Name, "has other rows")
		}
	}
	return all, nil
}

// readPosition returns the position of one version. If there is none, it is zero and at base.NoOffset.
func readPosition(ctx context.Context, positions *table.Table, version int) (aggregatestate.Stored, error) {
	all, err := readPositions(ctx, positions, keysOf(version))
	p, ok := all[version]
	if !ok {
		p.At = base.NoOffset
	}
	return p, err
}

func (s *session) load(ctx context.Context) (aggregatestate.Stored, error) {
	return readPosition(ctx, s.positions, s.opts.Version)
}

// store replaces a version's position, together with its sample unless that is nil, and with rows of this session's table. A zero
// position is deleted. It returns the position that is stored afterwards, or update.ErrConflict if old is outdated.
func (s *session) store(ctx context.Context, version int, old aggregatestate.Stored, next *aggregatestate.Position, x *sample,
	rows []engine.Record) (_ aggregatestate.Stored, lastRow base.Offset, _ error) {
	changed := next.Rows(version, &old.Position)
	if x != nil {
		changed = append([]aggregatestate.Row{x.Row(version)}, changed...)
	}
	records := make([]engine.Record, len(changed))
	for i, row := range changed {
		records[i] = engine.Record{Topic: s.positions.Topic.Name, Key: row.Key, Value: row.Value}
	}
	var committed *update.Tx
	err := s.env.Updates.Update(ctx, func(tx *update.Tx) error {
		committed = tx
		if err := tx.ExpectRow(s.positions, aggregatestate.Key(version), old.At); err != nil {
			return err
		}
		return cmp.Or(tx.ProduceOwn(s.rows, rows...), tx.ProduceOwn(s.positions, records...))
	})
	if err != nil {
		return old, 0, err
	}
	stored, written := aggregatestate.Stored{Position: *next}, 0
	for p := range committed.Positions() {
		written++
		if written == len(rows) {
			lastRow = p.Offset
		}
		stored.At = p.Offset // the head is last
	}
	return stored, lastRow, nil
}
