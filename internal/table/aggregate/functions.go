package aggregate

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table/keyshape"
)

// ErrDeleteRow is the result of a fold that deletes its row.
var ErrDeleteRow = errors.New("leat: delete the row")

// Functions are the program's functions and codecs. E is a decoded record. All of them may panic.
type Functions[E, K, V any] struct {
	// Decode may be called concurrently. Its error names the record, which is left out if Skip accepts that error.
	Decode      func(*engine.Record) (E, error)
	Skip        func(error) bool
	Rows        func(E) []K
	Fold        func(K, *V, E) error
	Expires     func(K) time.Time // may be nil
	EncodeKey   func(K) ([]byte, error)
	KeyShape    keyshape.Shape // by which errors show a key as the tools accept it
	EncodeValue func(V) ([]byte, error)
	DecodeValue func([]byte) (V, error)
	// ValueCodec tells the built-in codecs apart, and is "" for others.
	ValueCodec string
}

// Folder is a *Functions without its types.
type Folder interface {
	newBatch(*expiry) batch
	// foldAlone returns a checksum of the rows that a record would give by itself, or 0 if the functions fail for it.
	foldAlone(*engine.Record) uint32
	// zeroRow and rowType return the fields of aggregatestate.Position with these names.
	zeroRow() uint32
	rowType() uint32
}

// decodeCopy is Decode with a result that shares no memory with r or with another result.
func (f *Functions[E, K, V]) decodeCopy(r *engine.Record) (E, error) { return f.Decode(clone(r)) }

func clone(r *engine.Record) *engine.Record {
	c := *r
	c.Key, c.Value, c.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
	for i := range c.Headers {
		c.Headers[i].Value = bytes.Clone(c.Headers[i].Value)
	}
	return &c
}

// canShare reports whether a value of type t can refer to memory that another value changes.
func canShare(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Slice, reflect.Interface:
		return true
	case reflect.Array:
		return canShare(t.Elem())
	case reflect.Struct:
		if t == reflect.TypeFor[time.Time]() { // its location never changes
			return false
		}
		for f := range t.Fields() {
			if canShare(f.Type) {
				return true
			}
		}
	}
	return false
}
