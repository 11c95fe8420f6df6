package recordbatch

import "github.com/leatlog/leat/internal/base"

// RecordHeader is one of a record's headers (KIP-82). Keys may repeat; a nil
// Value is stored as null and differs from an empty one.
type RecordHeader struct {
	Key   string
	Value []byte
}

// DecodedHeaderBytes is the in-memory size of a RecordHeader, excluding its contents. An encoded
// header can be as small as 2 bytes.
const DecodedHeaderBytes = 40

// Record is a record returned by an Iterator. Its slices alias the batch or the Decompressor's
// buffer.
type Record struct {
	Offset     base.Offset
	Timestamp  int64  // Unix milliseconds; -1 for none
	Attributes int8   // currently unused by Kafka
	Key        []byte // nil for null
	Value      []byte // nil for null: a tombstone in a compacted topic
	NumHeaders int    // at most half of len(RawHeaders)
	RawHeaders []byte // the headers as encoded, without their count; Headers decodes them
}

// Headers appends the record's headers to dst, which may be nil, and returns the result. Header
// keys are copied, and values alias the same buffer as Key and Value. At a malformed header, it
// returns the preceding headers and a *CorruptError.
func (r *Record) Headers(dst []RecordHeader) ([]RecordHeader, error) {
	b := r.RawHeaders
	p := 0
	for i := 0; i < r.NumHeaders; i++ {
		k, v, next := rawHeader(b, p)
		if next < 0 {
			return dst, r.corruptHeaders()
		}
		dst = append(dst, RecordHeader{Key: string(k), Value: v})
		p = next
	}
	if p != len(b) {
		return dst, r.corruptHeaders()
	}
	return dst, nil
}

// checkHeaders reports whether Headers would succeed.
func (r *Record) checkHeaders() bool {
	p := 0
	for i := 0; i < r.NumHeaders; i++ {
		_, _, p = rawHeader(r.RawHeaders, p)
		if p < 0 {
			return false
		}
	}
	return p == len(r.RawHeaders)
}

func (r *Record) corruptHeaders() error {
	return &CorruptError{BaseOffset: r.Offset, Record: NoRecord, Reason: "malformed record headers"}
}

// rawHeader reads the header at b[p:]. next is the index after it, or -1 if it is malformed.
func rawHeader(b []byte, p int) (key, value []byte, next int) {
	n, p := varint(b, p)
	if p < 0 || n < 0 || n > int64(len(b)-p) {
		return nil, nil, -1
	}
	q := p + int(n)
	key = b[p:q:q]
	n, p = varint(b, q)
	if p < 0 || n < -1 || n > int64(len(b)-p) {
		return nil, nil, -1
	}
	if n >= 0 {
		q = p + int(n)
		return key, b[p:q:q], q
	}
	return key, nil, p
}
