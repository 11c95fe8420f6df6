package txbuf

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// A Row is a row of a table. Its Offset is -1 if the current transaction wrote it.
type Row struct {
	Partition int32
	storetype.Row
}

// Time returns the timestamp of the row's record.
func (r *Row) Time() time.Time { return time.UnixMilli(r.Timestamp) }

// Rows iterates over the rows of several partitions in the order of a key range. It must be closed.
type Rows struct {
	view  engine.Rows
	keys  storetype.KeyRange
	read  *scan        // in a transaction's read set, or nil
	parts []*rowCursor // cursors with a row, sorted by that row
	moved []*rowCursor // cursors that must be advanced
}

// rowCursor is the position of Rows in one partition. Between rows, only the view stays open.
type rowCursor struct {
	number int32
	first  engine.Read   // what its first pull reads; zero afterwards
	row    storetype.Row // the next row
	pull   func() (storetype.Row, error, bool)
	stop   func()
}

// NewRows returns the rows in a key range from parts, which is indexed by partition number.
func NewRows(v engine.Rows, parts []engine.Partition, keys storetype.KeyRange) *Rows {
	s := &Rows{view: v, keys: keys}
	for n, p := range parts {
		s.add(int32(n), p, keys, v.Rows(p, keys))
	}
	return s
}

// add adds the rows of a partition, which come from a key range of the view.
func (s *Rows) add(number int32, in engine.Partition, keys storetype.KeyRange, rows iter.Seq2[storetype.Row, error]) {
	p := &rowCursor{number: number, first: engine.Read{Kind: engine.ReadRows, In: in, Keys: keys}}
	p.pull, p.stop = iter.Pull2(func(yield func(storetype.Row, error) bool) {
		goroutine.GrowStack() // Pull2 has started a goroutine
		rows(yield)
	})
	s.moved = append(s.moved, p)
}

// Close releases the iterator.
func (s *Rows) Close() {
	for _, p := range append(s.parts, s.moved...) {
		p.stop()
	}
	*s = Rows{}
}

// Next returns the next row, or false at the end. The caller owns the row's bytes.
func (s *Rows) Next() (Row, bool, error) {
	for len(s.moved) > 0 {
		p := s.moved[len(s.moved)-1]
		if p.first.Kind != 0 {
			if err := s.view.Prefetch(p.first, s.firstReads); err != nil {
				return Row{}, false, err
			}
			p.first = engine.Read{}
		}
		r, err, ok := p.pull()
		if err != nil {
			return Row{}, false, err
		}
		s.moved = s.moved[:len(s.moved)-1]
		if !ok {
			continue
		}
		p.row = r
		i, _ := slices.BinarySearchFunc(s.parts, p, func(a, b *rowCursor) int {
			return cmp.Or(s.keys.Compare(a.row.Key, b.row.Key), cmp.Compare(a.number, b.number))
		})
		s.parts = slices.Insert(s.parts, i, p)
	}
	if len(s.parts) == 0 {
		s.read.end()
		return Row{}, false, nil
	}
	p := s.parts[0]
	s.parts = slices.Delete(s.parts, 0, 1)
	s.moved = append(s.moved, p)
	s.read.reached(p.row.Key)
	return Row{p.number, p.row}, true, nil
}

// firstReads yields the reads of the cursors, before the first row, in the order in which Next pulls them.
func (s *Rows) firstReads(yield func(engine.Read) bool) {
	for _, p := range slices.Backward(s.moved) {
		if !yield(p.first) {
			return
		}
	}
}
