package aggregate

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"hash/crc32"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table/jsoncodec"
)

// A position has checksums of the functions' results, by which another process recognizes that its functions differ. They are
// taken from JSON, because the program's codec need not give the same bytes each time. A later release must compute the same ones.
//
// A fold over a map can give several results for one record. So a sum is stored only if it occurs runsToStore times in a row,
// and is contradicted only by another sum that occurs runsToContradict times in a row. Whatever the probability of each result,
// an unchanged fold does both for one record in at most 10^-7 of the cases.
const runsToStore, runsToContradict = 3, 300

// resultBytesMax bounds the cost of a sample. A record that alone gives a larger row is not compared.
const resultBytesMax = 256 << 10

// stableSum returns the result of foldAlone, or 0 if it varies.
func stableSum(f Folder, r *engine.Record) uint32 {
	sum := f.foldAlone(r)
	if sum == 0 || !repeats(f, r, sum, runsToStore-1) {
		return 0
	}
	return sum
}

// contradicts reports whether the functions never give a stored sum for a record.
func contradicts(f Folder, r *engine.Record, stored uint32) bool {
	sum := f.foldAlone(r)
	return sum != stored && repeats(f, r, sum, runsToContradict-1)
}

func repeats(f Folder, r *engine.Record, sum uint32, times int) bool {
	for range times {
		if f.foldAlone(r) != sum {
			return false
		}
	}
	return true
}

// foldAlone folds the record twice, which tells a sum from an assignment.
func (f *Functions[E, K, V]) foldAlone(r *engine.Record) (sum uint32) {
	defer func() {
		if recover() != nil { // a fold may rely on earlier records
			sum = 0
		}
	}()
	e, err := f.decodeCopy(r)
	if err != nil {
		return 0
	}
	for _, key := range f.Rows(e) {
		var row V
		var expires int64
		if f.Expires != nil && !f.Expires(key).IsZero() {
			expires = f.Expires(key).UnixNano()
		}
		foldErr := errors.Join(f.foldCopy(key, &row, r), f.foldCopy(key, &row, r))
		deleted := errors.Is(foldErr, ErrDeleteRow)
		if deleted {
			foldErr = nil
		}
		encoded, keyErr := f.EncodeKey(key)
		results, jsonErr := json.Marshal([]any{encoded, row, expires, deleted})
		if errors.Join(foldErr, keyErr, jsonErr) != nil || len(results) > resultBytesMax {
			return 0
		}
		sum += portableSum(results) // in any order of the keys
	}
	return sum | 1<<31
}

func (f *Functions[E, K, V]) foldCopy(key K, row *V, r *engine.Record) error {
	e, err := f.decodeCopy(r)
	if err != nil {
		return err
	}
	return f.Fold(key, row, e)
}

// portableSum returns a checksum of valid JSON, without what differs between runs of one program: the zones of times, and the
// last digits of fractions, which depend on the order of additions and on the processor.
func portableSum(valid []byte) (sum uint32) {
	d := jsontext.NewDecoder(bytes.NewBuffer(valid), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for {
		token, err := d.ReadToken()
		if err != nil { // the end
			return sum
		}
		text := token.String()
		switch token.Kind() {
		case '"':
			if t, err := time.Parse(time.RFC3339Nano, text); err == nil {
				text = t.UTC().Format(time.RFC3339Nano)
			}
		case '0':
			if f, err := strconv.ParseFloat(text, 64); err == nil && strings.ContainsAny(text, ".eE") {
				text = strconv.FormatFloat(f, 'g', 9, 64)
			}
		}
		sum = crc32.Update(sum, crc32.IEEETable, []byte(text+"\x00"))
	}
}

func (f *Functions[E, K, V]) zeroRow() uint32 {
	defer func() { _ = recover() }() // a type that JSON cannot encode has the checksum 0
	zero, _ := json.Marshal(new(V))
	return crc32.ChecksumIEEE(zero)
}

func (f *Functions[E, K, V]) rowType() uint32 {
	return crc32.ChecksumIEEE([]byte(f.ValueCodec + " " + jsoncodec.New[V]().ValueType()))
}
