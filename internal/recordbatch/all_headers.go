package recordbatch

import (
	"encoding/binary"
	"iter"
)

// AllHeaders yields the key and value of each header without allocating; both alias RawHeaders. It stops
// at a malformed header, which Headers reports.
func (r *Record) AllHeaders() iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		for i, p := 0, 0; i < r.NumHeaders; i++ {
			var key, value []byte
			key, value, p = rawHeader(r.RawHeaders, p)
			if p < 0 || !yield(key, value) {
				return
			}
		}
	}
}

// SetHeaders replaces the record's headers with a copy of these.
func (r *Record) SetHeaders(headers []RecordHeader) {
	var b []byte
	for _, h := range headers {
		valueLength := int64(len(h.Value))
		if h.Value == nil {
			valueLength = -1
		}
		b = append(binary.AppendVarint(b, int64(len(h.Key))), h.Key...)
		b = append(binary.AppendVarint(b, valueLength), h.Value...)
	}
	r.NumHeaders, r.RawHeaders = len(headers), b
}
