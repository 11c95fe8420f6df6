package kv

import (
	"unsafe"

	"github.com/cockroachdb/pebble/v2"
)

// Iterator is a pebble.Iterator.
type Iterator struct{ _ byte }

func iterator(it *pebble.Iterator, err error) (*Iterator, error) {
	return (*Iterator)(unsafe.Pointer(it)), err
}
func iter(it *Iterator) *pebble.Iterator { return (*pebble.Iterator)(unsafe.Pointer(it)) }

func (it *Iterator) First() bool                   { return iter(it).First() }
func (it *Iterator) Last() bool                    { return iter(it).Last() }
func (it *Iterator) Next() bool                    { return iter(it).Next() }
func (it *Iterator) NextPrefix() bool              { return iter(it).NextPrefix() }
func (it *Iterator) Prev() bool                    { return iter(it).Prev() }
func (it *Iterator) SeekGE(key []byte) bool        { return iter(it).SeekGE(key) }
func (it *Iterator) SeekLT(key []byte) bool        { return iter(it).SeekLT(key) }
func (it *Iterator) Valid() bool                   { return iter(it).Valid() }
func (it *Iterator) Key() []byte                   { return iter(it).Key() }
func (it *Iterator) Value() []byte                 { return iter(it).Value() }
func (it *Iterator) ValueAndErr() ([]byte, error)  { return iter(it).ValueAndErr() }
func (it *Iterator) LazyValue() pebble.LazyValue   { return iter(it).LazyValue() }
func (it *Iterator) SetBounds(lower, upper []byte) { iter(it).SetBounds(lower, upper) }
func (it *Iterator) Clone(o pebble.CloneOptions) (*Iterator, error) {
	return iterator(iter(it).Clone(o))
}
func (it *Iterator) Stats() pebble.IteratorStats { return iter(it).Stats() }
func (it *Iterator) Error() error                { return iter(it).Error() }
func (it *Iterator) Close() error                { return iter(it).Close() }
