package layout

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
)

const (
	rowVersion = 1

	rowDeleted    = 1 << 0
	rowHasHeaders = 1 << 1

	RowHeadBytes = 2 + 8 + 8 + 8
)

// ErrRow is returned for a Row that cannot be decoded.
var ErrRow = errors.New("malformed row")

// Row is the stored form of a row; doc.go shows the layout. It does not own its slices.
type Row struct {
	Offset base.Offset
	// VisibleAt is the base offset of the batch that made the row visible: its own batch, or its
	// transaction's marker.
	VisibleAt  base.Offset
	Timestamp  int64
	Deleted    bool
	NumHeaders int
	Headers    []byte // as in recordbatch.Record.RawHeaders
	Value      []byte
}

// Size returns the encoded size.
func (r *Row) Size() int {
	n := RowHeadBytes + len(r.Value)
	if r.NumHeaders > 0 {
		var b [2 * binary.MaxVarintLen64]byte
		n += binary.PutUvarint(b[:], uint64(r.NumHeaders)) + binary.PutUvarint(b[:], uint64(len(r.Headers))) + len(r.Headers)
	}
	return n
}

// AppendTo appends Size() bytes to b.
func (r *Row) AppendTo(b []byte) []byte {
	flags := byte(0)
	if r.Deleted {
		flags |= rowDeleted
	}
	if r.NumHeaders > 0 {
		flags |= rowHasHeaders
	}
	b = append(b, rowVersion, flags)
	b = binary.BigEndian.AppendUint64(b, uint64(r.Offset))
	b = binary.BigEndian.AppendUint64(b, uint64(r.VisibleAt))
	b = binary.BigEndian.AppendUint64(b, uint64(r.Timestamp))
	if r.NumHeaders > 0 {
		b = binary.AppendUvarint(b, uint64(r.NumHeaders))
		b = binary.AppendUvarint(b, uint64(len(r.Headers)))
		b = append(b, r.Headers...)
	}
	return append(b, r.Value...)
}

// Decode decodes b into r, whose slices then alias b.
func (r *Row) Decode(b []byte) error {
	if len(b) < RowHeadBytes || b[0] != rowVersion || b[1]&^(rowDeleted|rowHasHeaders) != 0 {
		return ErrRow
	}
	*r = Row{
		Deleted:   b[1]&rowDeleted != 0,
		Offset:    base.Offset(binary.BigEndian.Uint64(b[2:])),
		VisibleAt: base.Offset(binary.BigEndian.Uint64(b[10:])),
		Timestamp: int64(binary.BigEndian.Uint64(b[18:])),
	}
	d := binfmt.NewDecoder(b[RowHeadBytes:])
	if b[1]&rowHasHeaders != 0 {
		r.NumHeaders = int(d.UvarintUpTo(math.MaxInt32))
		r.Headers = d.Bytes()
		d.Require(r.NumHeaders > 0)
	}
	if d.Failed() || r.Offset < 0 || r.VisibleAt < 0 || (r.Deleted && d.Len() > 0) {
		return ErrRow
	}
	if !r.Deleted {
		r.Value = d.Take(d.Len())
	}
	return nil
}

// RowsState is the stored per-partition state of the rows.
type RowsState struct {
	// Rows must be built for the batches below End, which predate the table, and have been built up
	// to offset Built. From End on, appends write the rows.
	Built, End base.Offset
	// Swept is a log start offset below which no row remains on disk.
	Swept base.Offset
	// Lost is set once corruption was found, which invalidates all rows.
	Lost bool
	// Changed is one more than the base offset of the last batch or marker that changed rows, or 0.
	// In a replicated partition it is always stored together with the rows.
	Changed base.Offset
}

const (
	rowsStateVersion = 1

	rowsLostFlag    = 1 << 0
	rowsChangedFlag = 1 << 1
)

// ErrRowsState is returned for a RowsState that cannot be decoded.
var ErrRowsState = errors.New("malformed row state")

// Encode returns the stored form of s.
func (s *RowsState) Encode() []byte {
	flags := byte(0)
	if s.Lost {
		flags |= rowsLostFlag
	}
	if s.Changed > 0 {
		flags |= rowsChangedFlag
	}
	b := binary.AppendUvarint([]byte{rowsStateVersion, flags}, uint64(s.Built))
	b = binary.AppendUvarint(b, uint64(s.End))
	b = binary.AppendUvarint(b, uint64(s.Swept))
	if s.Changed > 0 {
		b = binary.AppendUvarint(b, uint64(s.Changed))
	}
	return b
}

// Decode decodes b into s.
func (s *RowsState) Decode(b []byte) error {
	if len(b) < 2 || b[0] != rowsStateVersion || b[1]&^(rowsLostFlag|rowsChangedFlag) != 0 {
		return ErrRowsState
	}
	d := binfmt.NewDecoder(b[2:])
	*s = RowsState{Lost: b[1]&rowsLostFlag != 0}
	s.Built = d.Offset()
	s.End = d.Offset()
	s.Swept = d.Offset()
	if b[1]&rowsChangedFlag != 0 {
		s.Changed = d.Offset()
		d.Require(s.Changed != 0)
	}
	if !d.Done() || s.Built > s.End {
		return ErrRowsState
	}
	return nil
}
