package recordbatch

import (
	"fmt"

	"github.com/leatlog/leat/internal/base"
)

// Iterator iterates over the records of a batch without allocating. The zero value is exhausted;
// call Reset to start. It is not safe for concurrent use.
//
//	var it recordbatch.Iterator
//	if err := it.Reset(batch, d); err != nil { ... }
//	for it.Next() {
//		use(it.Record())
//	}
//	if err := it.Err(); err != nil { ... }
type Iterator struct {
	buf    []byte // records, decompressed
	pos    int    // of the next record in buf
	left   int32  // records not yet returned
	last   int32  // last offset delta
	base   base.Offset
	baseTS int64
	// appendTS replaces all timestamps if logAppend is set.
	appendTS  int64
	logAppend bool
	rec       Record
	hdr       Header
	err       error
}

// Reset starts iterating over batch, which must be exactly one batch. It does not check the CRC;
// see Verify.
//
// A compressed batch is decompressed by d, and its records are valid until d is used again. If d is
// nil, Reset allocates a buffer of up to DefaultMaxDecompressedBytes. An uncompressed batch must
// not be modified while its records are in use.
//
// Errors come from ParseHeader or Decompress, and are also returned by Err.
func (it *Iterator) Reset(batch []byte, d *Decompressor) error {
	*it = Iterator{}
	h, err := ParseHeader(batch)
	if err == nil && h.Size() != len(batch) {
		err = h.corrupt("%d trailing bytes after the batch", len(batch)-h.Size())
	}
	if err != nil {
		it.err = err
		return err
	}
	body := batch[HeaderSize:]
	if c := h.Codec(); c != None && (h.NumRecords > 0 || len(body) > 0) {
		if d == nil {
			d = NewDecompressor(DefaultMaxDecompressedBytes)
		}
		body, err = d.Decompress(c, body)
		if err != nil {
			if ce, ok := err.(*CorruptError); ok {
				ce.BaseOffset = h.BaseOffset
			}
			it.err = err
			return err
		}
	}
	if int64(h.NumRecords)*minRecordSize > int64(len(body)) {
		it.err = h.corrupt("%d records in %d decompressed bytes", h.NumRecords, len(body))
		return it.err
	}
	it.hdr = h
	it.buf = body
	it.left = h.NumRecords
	it.last = h.LastOffsetDelta
	it.base = h.BaseOffset
	it.baseTS = h.BaseTimestamp
	it.appendTS = h.MaxTimestamp
	it.logAppend = h.TimestampType() == LogAppendTime
	return nil
}

// Header returns the header of the batch. It is valid until the next Reset.
func (it *Iterator) Header() *Header { return &it.hdr }

// Record returns the current record. The next call to Next overwrites the struct. See Reset for the
// lifetime of its slices.
func (it *Iterator) Record() *Record { return &it.rec }

// Bytes returns the size of all records of the batch, decompressed.
func (it *Iterator) Bytes() int { return len(it.buf) }

// Left returns the number of records after the current one.
func (it *Iterator) Left() int { return int(it.left) }

// Err returns the error that ended the iteration, or nil at the end of an intact batch.
func (it *Iterator) Err() error { return it.err }

// Next advances to the next record. It returns false at the end of the batch or at the first
// malformed record; see Err.
func (it *Iterator) Next() bool {
	if it.left <= 0 {
		return it.end()
	}
	// Short varints, the common case, are decoded inline. Key and value are stored together with
	// the other fields, so that the write barrier is checked only once.
	b := it.buf
	n, p := shortVarint(b, it.pos)
	if p == 0 {
		n, p = varintSlow(b, it.pos)
	}
	if p < 0 || n < minRecordSize-1 || n > int64(len(b)-p) {
		return it.fail("record length is truncated, too small, or beyond the end of the batch")
	}
	end := p + int(n)
	b = b[:end:end]
	attributes := int8(b[p])
	p++
	ts, q := shortVarint(b, p)
	if q == 0 {
		ts, q = varintSlow(b, p)
		if q < 0 {
			return it.fail("timestamp delta is malformed")
		}
	}
	delta, p := shortVarint(b, q)
	if p == 0 {
		delta, p = varintSlow(b, q)
	}
	if p < 0 || uint64(delta) > uint64(it.last) {
		return it.fail("offset delta is malformed or outside of the batch")
	}

	var key, value []byte
	n, q = shortVarint(b, p)
	if q == 0 {
		n, q = varintSlow(b, p)
	}
	if q < 0 || n < -1 || n > int64(len(b)-q) {
		return it.fail("key length is malformed or outside of the record")
	}
	p = q
	if n >= 0 {
		p += int(n)
		key = b[q:p:p]
	}
	n, q = shortVarint(b, p)
	if q == 0 {
		n, q = varintSlow(b, p)
	}
	if q < 0 || n < -1 || n > int64(len(b)-q) {
		return it.fail("value length is malformed or outside of the record")
	}
	p = q
	if n >= 0 {
		p += int(n)
		value = b[q:p:p]
	}

	var headers []byte
	n = 0
	if p+1 != end || b[p] != 0 {
		n, p = varintSlow(b, p)
		if p < 0 {
			return it.fail("header count is truncated")
		}
		// A header takes at least two bytes, for its lengths.
		if n < 0 || n > int64(len(b)-p)/2 || (n == 0 && p != end) {
			return it.fail("header count does not match the record")
		}
		headers = b[p:]
	}

	r := &it.rec
	r.Offset = it.base + base.Offset(delta)
	r.Timestamp = it.baseTS + ts
	if it.logAppend {
		r.Timestamp = it.appendTS
	}
	r.Attributes = attributes
	r.Key, r.Value = key, value
	r.NumHeaders, r.RawHeaders = int(n), headers
	it.pos = end
	it.left--
	return true
}

// end checks that no bytes follow the last record.
func (it *Iterator) end() bool {
	if it.err == nil && it.pos != len(it.buf) {
		it.fail(fmt.Sprintf("%d trailing bytes after the last record", len(it.buf)-it.pos))
	}
	return false
}

func (it *Iterator) fail(reason string) bool {
	if it.err == nil {
		it.err = &CorruptError{
			BaseOffset: it.base,
			Record:     int(it.hdr.NumRecords - it.left),
			Reason:     reason,
		}
	}
	it.left = 0
	it.rec = Record{}
	return false
}
