package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/binfmt"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
)

// Row key types. The partition prefix of keys.KindRows alone is the key of the rowsState; in all
// other keys one of these bytes comes next.
const (
	rowCommitted byte = 1 // followed by the record key: a committed row
	rowOpen      byte = 2 // followed by a producer id and the record key: a pending row of an open transaction
	rowReads     byte = 3 // followed by a producer id: the read set of an open transaction in a replicated partition
)

func appendRowKey(b []byte, p base.PartitionID, key []byte) []byte {
	b = binary.BigEndian.AppendUint64(append(b, keys.KindRows), uint64(p))
	return append(append(b, rowCommitted), key...)
}

func appendOpenRowKey(b []byte, p base.PartitionID, producer int64, key []byte) []byte {
	b = binary.BigEndian.AppendUint64(append(b, keys.KindRows), uint64(p))
	b = binary.BigEndian.AppendUint64(append(b, rowOpen), uint64(producer))
	return append(b, key...)
}

func appendRowReadsKey(b []byte, p base.PartitionID, producer int64) []byte {
	b = binary.BigEndian.AppendUint64(append(b, keys.KindRows), uint64(p))
	return binary.BigEndian.AppendUint64(append(b, rowReads), uint64(producer))
}

const (
	rowKeyLen     = keys.PartitionLen + 1 // excluding the record key
	openRowKeyLen = rowKeyLen + 8         // excluding the record key
)

const (
	rowVersion = 1

	rowDeleted    = 1 << 0
	rowHasHeaders = 1 << 1

	rowHeadBytes = 2 + 8 + 8 + 8
)

var errRow = errors.New("malformed row")

// storedRow is the stored form of a row; doc.go shows the layout. It does not own its slices.
type storedRow struct {
	offset base.Offset
	// visibleAt is the base offset of the batch that made the row visible: its own batch, or its
	// transaction's marker.
	visibleAt  base.Offset
	timestamp  int64
	deleted    bool
	numHeaders int
	headers    []byte // as in recordbatch.Record.RawHeaders
	value      []byte
}

func (r *storedRow) size() int {
	n := rowHeadBytes + len(r.value)
	if r.numHeaders > 0 {
		var b [2 * binary.MaxVarintLen64]byte
		n += binary.PutUvarint(b[:], uint64(r.numHeaders)) + binary.PutUvarint(b[:], uint64(len(r.headers))) + len(r.headers)
	}
	return n
}

// appendTo appends size() bytes to b.
func (r *storedRow) appendTo(b []byte) []byte {
	flags := byte(0)
	if r.deleted {
		flags |= rowDeleted
	}
	if r.numHeaders > 0 {
		flags |= rowHasHeaders
	}
	b = append(b, rowVersion, flags)
	b = binary.BigEndian.AppendUint64(b, uint64(r.offset))
	b = binary.BigEndian.AppendUint64(b, uint64(r.visibleAt))
	b = binary.BigEndian.AppendUint64(b, uint64(r.timestamp))
	if r.numHeaders > 0 {
		b = binary.AppendUvarint(b, uint64(r.numHeaders))
		b = binary.AppendUvarint(b, uint64(len(r.headers)))
		b = append(b, r.headers...)
	}
	return append(b, r.value...)
}

// decode decodes b into r, whose slices then alias b.
func (r *storedRow) decode(b []byte) error {
	if len(b) < rowHeadBytes || b[0] != rowVersion || b[1]&^(rowDeleted|rowHasHeaders) != 0 {
		return errRow
	}
	*r = storedRow{
		deleted:   b[1]&rowDeleted != 0,
		offset:    base.Offset(binary.BigEndian.Uint64(b[2:])),
		visibleAt: base.Offset(binary.BigEndian.Uint64(b[10:])),
		timestamp: int64(binary.BigEndian.Uint64(b[18:])),
	}
	d := binfmt.NewDecoder(b[rowHeadBytes:])
	if b[1]&rowHasHeaders != 0 {
		r.numHeaders = int(d.UvarintUpTo(math.MaxInt32))
		r.headers = d.Bytes()
		d.Require(r.numHeaders > 0)
	}
	if d.Failed() || r.offset < 0 || r.visibleAt < 0 || (r.deleted && d.Len() > 0) {
		return errRow
	}
	if !r.deleted {
		r.value = d.Take(d.Len())
	}
	return nil
}

// setRow writes a row under a key of keys.KindRows. It returns the encoded value, which aliases the
// batch.
func (p *Partition) setRow(b *pebble.Batch, key []byte, r *storedRow) ([]byte, error) {
	p.rows.Load().gaps.put(key, r)
	op := b.SetDeferred(len(key), r.size())
	copy(op.Key, key)
	r.appendTo(op.Value[:0])
	return op.Value, op.Finish()
}

// isRow reports whether a key of keys.KindRows is that of a committed row.
func isRow(key []byte) bool { return key[keys.PartitionLen] == rowCommitted }

// Row is the latest value of a key. The holder of a Row owns its slices.
type Row struct {
	Key, Value []byte // Value is never nil
	Headers    []recordbatch.RecordHeader
	Offset     base.Offset
	Timestamp  int64 // Unix milliseconds
}

// row converts a row that is not deleted. The result aliases key and r.
func (r *storedRow) row(key []byte) (Row, error) {
	out := Row{Key: key, Value: r.value, Offset: r.offset, Timestamp: r.timestamp}
	if r.numHeaders == 0 {
		return out, nil
	}
	record := recordbatch.Record{Offset: r.offset, NumHeaders: r.numHeaders, RawHeaders: r.headers}
	var err error
	if out.Headers, err = record.Headers(nil); err != nil {
		return Row{}, fmt.Errorf("%w: %w", errRow, err)
	}
	return out, nil
}

// rowsState is the stored per-partition state of the rows.
type rowsState struct {
	// Rows must be built for the batches below end, which predate KeepRows, and have been built up
	// to offset built. From end on, appends write the rows.
	built, end base.Offset
	// swept is a log start offset below which no row remains on disk.
	swept base.Offset
	// lost is set once corruption was found, which invalidates all rows.
	lost bool
	// changed is one more than the base offset of the last batch or marker that changed rows, or 0.
	// In a replicated partition it is always stored together with the rows.
	changed base.Offset
}

const (
	rowsStateVersion = 1

	rowsLostFlag    = 1 << 0
	rowsChangedFlag = 1 << 1
)

var errRowsState = errors.New("malformed row state")

func (s *rowsState) encode() []byte {
	flags := byte(0)
	if s.lost {
		flags |= rowsLostFlag
	}
	if s.changed > 0 {
		flags |= rowsChangedFlag
	}
	b := binary.AppendUvarint([]byte{rowsStateVersion, flags}, uint64(s.built))
	b = binary.AppendUvarint(b, uint64(s.end))
	b = binary.AppendUvarint(b, uint64(s.swept))
	if s.changed > 0 {
		b = binary.AppendUvarint(b, uint64(s.changed))
	}
	return b
}

func (s *rowsState) decode(b []byte) error {
	if len(b) < 2 || b[0] != rowsStateVersion || b[1]&^(rowsLostFlag|rowsChangedFlag) != 0 {
		return errRowsState
	}
	d := binfmt.NewDecoder(b[2:])
	*s = rowsState{lost: b[1]&rowsLostFlag != 0}
	s.built = d.Offset()
	s.end = d.Offset()
	s.swept = d.Offset()
	if b[1]&rowsChangedFlag != 0 {
		s.changed = d.Offset()
		d.Require(s.changed != 0)
	}
	if !d.Done() || s.built > s.end {
		return errRowsState
	}
	return nil
}

// rowError wraps a row decoding error in ErrCorrupt.
func rowError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}
