package recordbatch

import "iter"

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
