package kv

import (
	"io"
	"unsafe"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/batchrepr"
)

// Batch is a pebble.Batch. Its methods lack the write options, which Pebble ignores.
type Batch struct{ _ byte }

// PebbleBatch returns the batch behind a handle.
func PebbleBatch(b *Batch) *pebble.Batch { return (*pebble.Batch)(unsafe.Pointer(b)) }
func batchOf(b *pebble.Batch) *Batch     { return (*Batch)(unsafe.Pointer(b)) }

func (b *Batch) Set(key, value []byte) error       { return PebbleBatch(b).Set(key, value, nil) }
func (b *Batch) Delete(key []byte) error           { return PebbleBatch(b).Delete(key, nil) }
func (b *Batch) DeleteRange(from, to []byte) error { return PebbleBatch(b).DeleteRange(from, to, nil) }
func (b *Batch) RangeKeyDelete(from, to []byte) error {
	return PebbleBatch(b).RangeKeyDelete(from, to, nil)
}
func (b *Batch) LogData(data []byte) error                 { return PebbleBatch(b).LogData(data, nil) }
func (b *Batch) Apply(other *Batch) error                  { return PebbleBatch(b).Apply(PebbleBatch(other), nil) }
func (b *Batch) Get(key []byte) ([]byte, io.Closer, error) { return PebbleBatch(b).Get(key) }
func (b *Batch) NewIter(o *pebble.IterOptions) (*Iterator, error) {
	return iterator(PebbleBatch(b).NewIter(o))
}
func (b *Batch) Reader() batchrepr.Reader  { return PebbleBatch(b).Reader() }
func (b *Batch) Empty() bool               { return PebbleBatch(b).Empty() }
func (b *Batch) Len() int                  { return PebbleBatch(b).Len() }
func (b *Batch) Count() uint32             { return PebbleBatch(b).Count() }
func (b *Batch) Repr() []byte              { return PebbleBatch(b).Repr() }
func (b *Batch) SetRepr(data []byte) error { return PebbleBatch(b).SetRepr(data) }
func (b *Batch) SyncWait() error           { return PebbleBatch(b).SyncWait() }
func (b *Batch) Reset()                    { PebbleBatch(b).Reset() }
func (b *Batch) Close() error              { return PebbleBatch(b).Close() }

func (b *Batch) SetDeferred(keyLen, valueLen int) *pebble.DeferredBatchOp {
	return PebbleBatch(b).SetDeferred(keyLen, valueLen)
}
