// Package rowfilter has the Bloom filters that tell, without a read of the database, that a table has no row for a key.
//
// Pebble's own filters do not serve that purpose below L0. A lookup needs the whole filter of an sstable, which can exceed
// a megabyte, and reads it again whenever writes have displaced it from the block cache.
package rowfilter

import (
	"hash/maphash"
	"sync/atomic"
)

const (
	// A filter wants bytesPerKey, with which about 1 in 200 absent keys passes. With minBytesPerKey, 1 in 30 does.
	bytesPerKey, minBytesPerKey = 2, 1
	// minBytes leaves a small table room to grow.
	minBytes = 4 << 10
	// probes is the number of bits that each key sets. They are in one word, so that a lookup has one cache miss.
	probes    = 4
	wordBytes = 8
)

// Filter is a set of keys that may seem to have further keys, but never lacks one that was added. It is safe for
// concurrent use.
type Filter struct {
	seed  maphash.Seed
	words []atomic.Uint64
}

// MaxKeys returns the number of keys up to which a filter of that size is useful.
func MaxKeys(bytes int64) int64 { return bytes / minBytesPerKey }

// New returns an empty filter for a number of keys. It returns nil if no useful one fits into bytesMax.
func New(keys, bytesMax int64) *Filter {
	if keys > MaxKeys(bytesMax) || bytesMax < minBytes {
		return nil
	}
	bytes := min(max(keys*bytesPerKey, minBytes), bytesMax)
	return &Filter{seed: maphash.MakeSeed(), words: make([]atomic.Uint64, bytes/wordBytes)}
}

// Bytes returns the memory of the filter.
func (f *Filter) Bytes() int64 { return int64(len(f.words)) * wordBytes }

// Add adds a key.
func (f *Filter) Add(key []byte) {
	word, bits := f.locate(key)
	word.Or(bits)
}

// MayContain reports false only if the key was never added.
func (f *Filter) MayContain(key []byte) bool {
	word, bits := f.locate(key)
	return word.Load()&bits == bits
}

// locate chooses the word by the upper half of the key's hash, and the bits by the lower half.
func (f *Filter) locate(key []byte) (word *atomic.Uint64, bits uint64) {
	hash := maphash.Bytes(f.seed, key)
	word = &f.words[(hash>>32)*uint64(len(f.words))>>32]
	for range probes {
		bits |= 1 << (hash % 64)
		hash /= 64
	}
	return word, bits
}
