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
	decodeError(*engine.Record) error
	// zeroRow and rowType return the fields of aggregatestate.Position with these names.
	zeroRow() uint32
	rowType() uint32
}

// decodeCopy is Decode with a result that shares no memory with r or with another result.
func (f *Functions[E, K, V]) decodeCopy(r *engine.Record) (E, error) { return f.Decode(clone(r)) }

func (f *Functions[E, K, V]) decodeError(r *engine.Record) error {
	_, err := f.decodeCopy(r)
	return err
}

func clone(r *engine.Record) *engine.Record {
	c := *r
	c.Key, c.Value, c.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
	for i := range c.Headers {
		c.Headers[i].Value = bytes.Clone(c.Headers[i].Value)
	}
	return &c
}

// canKeep reports whether a row could refer to the memory of a record, given their types. A map or a slice can only refer to
// elements of its own type.
func canKeep(row, record reflect.Type) bool {
	inRow, inRecord := make(map[reflect.Type]bool), make(map[reflect.Type]bool)
	addParts(inRow, row)
	addParts(inRecord, record)
	for kept := range inRow {
		switch kept.Kind() {
		case reflect.Pointer, reflect.Interface:
			return true
		case reflect.Map, reflect.Slice:
			for source := range inRecord {
				if source.Kind() == reflect.Interface || (hasElements(source) && source.Elem() == kept.Elem()) {
					return true
				}
			}
		}
	}
	return false
}

// addParts adds t and all the types within it.
func addParts(parts map[reflect.Type]bool, t reflect.Type) {
	if parts[t] || t == reflect.TypeFor[time.Time]() { // its location never changes
		return
	}
	parts[t] = true
	if hasElements(t) {
		addParts(parts, t.Elem())
	}
	switch t.Kind() {
	case reflect.Map:
		addParts(parts, t.Key())
	case reflect.Struct:
		for f := range t.Fields() {
			addParts(parts, f.Type)
		}
	}
}

func hasElements(t reflect.Type) bool {
	return slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Map, reflect.Slice, reflect.Array}, t.Kind())
}
