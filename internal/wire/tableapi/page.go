package tableapi

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Row is a decoded row. Its slices alias the response.
type Row struct {
	Partition int32
	recordbatch.Record
}

// Page is the result of a Request.
type Page struct {
	Rows []Row
	More bool // the range may continue after the last row; never set without a row
	// Layout is the result of ParseLayout. It is not part of the field that ParsePage decodes.
	Layout Layout
	// Stream is likewise the result of ParseStreamState.
	Stream StreamState
}

// ParsePage decodes the field of a response.
func ParsePage(field []byte) (page Page, err error) {
	if len(field) == 0 || field[0] > 1 || field[0] == 1 && len(field) == 1 {
		return Page{}, errors.New("page of rows has an invalid header")
	}
	page.More = field[0] == 1
	for rest := field[1:]; len(rest) > 0; {
		var row Row
		row, rest, err = parseRow(rest)
		if err != nil {
			return Page{}, fmt.Errorf("row %d of a page is malformed: %w", len(page.Rows), err)
		}
		page.Rows = append(page.Rows, row)
	}
	return page, nil
}

func parseRow(b []byte) (row Row, rest []byte, err error) {
	if len(b) < 4 {
		return row, nil, errors.New("partition is truncated")
	}
	batch, rest, err := recordbatch.Next(b[4:])
	if err != nil {
		return row, nil, err
	}
	h, err := recordbatch.Verify(batch)
	if err != nil {
		return row, nil, err
	}
	var it recordbatch.Iterator
	if h.Codec() != recordbatch.None || h.NumRecords != 1 || it.Reset(batch, nil) != nil || !it.Next() {
		return row, nil, cmp.Or(it.Err(), errors.New("batch is compressed, or does not have one record"))
	}
	return Row{int32(binary.BigEndian.Uint32(b)), *it.Record()}, rest, nil
}

// Builder encodes a page. It is not safe for concurrent use.
type Builder struct {
	bytesMax int
	rowsMax  int64 // 0 for no limit
	field    []byte
	rows     int64
	lastKey  []byte
	batch    recordbatch.Builder
	layout   Layout

	streamState []byte // encoded; nil for none
}

// NewBuilder returns an empty page that ends with the row that reaches either limit. A rowsMax of 0
// is no limit.
func NewBuilder(bytesMax int, rowsMax int64) *Builder {
	return &Builder{bytesMax: bytesMax, rowsMax: rowsMax, field: []byte{0}}
}

// Add appends a row and retains its key. If the page is full, it calls Interrupt instead and returns
// false. The first row always fits. So does a misplaced row with the key of the previous row,
// because the next page starts after that key.
func (b *Builder) Add(partition int32, offset base.Offset, timestamp int64, key, value []byte, headers []recordbatch.RecordHeader) (bool, error) {
	if b.rows > 0 && (len(b.field) >= b.bytesMax || b.rowsMax > 0 && b.rows >= b.rowsMax) && !bytes.Equal(key, b.lastKey) {
		b.Interrupt()
		return false, nil
	}
	if err := b.batch.Append(timestamp, key, value, headers); err != nil {
		return false, err
	}
	batch, err := b.batch.Finish(recordbatch.FinishOptions{BaseOffset: offset, ProducerID: recordbatch.NoProducerID})
	if err != nil {
		return false, err
	}
	b.field = append(binary.BigEndian.AppendUint32(b.field, uint32(partition)), batch...)
	b.rows, b.lastKey = b.rows+1, key
	return true, nil
}

// Interrupt ends the page before the end of the range. It returns false if the page has no row, from
// which the client could continue.
func (b *Builder) Interrupt() bool {
	if b.rows > 0 {
		b.field[0] = 1
	}
	return b.rows > 0
}

// Size returns the encoded size of the page.
func (b *Builder) Size() int { return len(b.field) }

// Finish adds the page to a response.
func (b *Builder) Finish(resp *kmsg.DescribeProducersResponse) {
	resp.UnknownTags.Set(tag, b.field)
	if b.streamState != nil {
		resp.UnknownTags.Set(streamStateTag, b.streamState)
	}
}
