package aggregate

import (
	"encoding/json"
	"errors"
	"hash/crc32"

	"github.com/leatlog/leat/internal/engine"
)

// A position has checksums of the functions' results, by which another process recognizes that its functions differ. They are
// taken from JSON, because the program's codec need not give the same bytes each time. A later release must compute the same ones.

// foldAlone folds the record twice, which tells a sum from an assignment.
func (f *Functions[E, K, V]) foldAlone(r *engine.Record) (sum uint32) {
	defer func() {
		if recover() != nil { // a fold may rely on earlier records
			sum = 0
		}
	}()
	portable := *r
	portable.Timestamp = r.Timestamp.UTC()
	e, err := f.Decode(&portable)
	if err != nil {
		return 0
	}
	for _, key := range f.Rows(e) {
		var row V
		var expires int64
		if f.Expires != nil && !f.Expires(key).IsZero() {
			expires = f.Expires(key).UnixNano()
		}
		foldErr := errors.Join(f.Fold(key, &row, e), f.Fold(key, &row, e))
		encoded, keyErr := f.EncodeKey(key)
		results, jsonErr := json.Marshal([]any{encoded, row, expires})
		if errors.Join(foldErr, keyErr, jsonErr) != nil {
			return 0
		}
		sum += crc32.ChecksumIEEE(results) // in any order of the keys
	}
	return sum | 1<<31
}

func (f *Functions[E, K, V]) rowType() uint32 {
	defer func() { _ = recover() }() // a type that JSON cannot encode has the checksum 0
	zero, _ := json.Marshal(new(V))
	return crc32.ChecksumIEEE(zero)
}

// sample returns aggregatestate.Progress.Folded for a record. Results that vary from call to call cannot be compared.
func (s *session) sample(r *engine.Record) uint32 {
	if sum := s.opts.Folder.foldAlone(r); sum == s.opts.Folder.foldAlone(r) {
		return sum
	}
	return 0
}
