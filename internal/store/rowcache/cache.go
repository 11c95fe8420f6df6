// Package rowcache caches the rows of a store's tables in memory, outside Pebble.
package rowcache

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"sync"
	"sync/atomic"
)

// Cache caches recently read rows. A Pebble lookup among the log's sstables takes ten times as
// long, even if they are in memory.
//
// Each cached row has a commit clock from which on it matches the database; a read at an
// earlier clock misses. The commit leader updates a row before the commit that changes it is
// applied. A reader adds a row only if no row with a similar hash has changed since the read.
// Rows that are added only under the lock of their writer, with Put and Replace, may have a clock of their own.
//
// If a partition had no rows at its first lookup, the cache holds all its rows for as long as they
// fit, so a lookup of a new key needs no database read.
//
// The cache takes memory from Pebble's block cache in chunks, until ReleaseIdle. Old rows that
// were not read again are evicted.
type Cache struct {
	seed      maphash.Seed
	budget    atomic.Int64 // bytes available for more chunks
	reserve   func(bytes int) (release func())
	evictions atomic.Uint64 // incremented whenever rows that exist in the database are dropped, for any reason
	chunks    rowChunks
	shards    [rowShards]rowShard
}

const (
	rowShards     = 32
	rowChunkBytes = 1 << rowChunkBits
	rowChunkBits  = 15
	rowCachedMax  = 2 << 10 // key plus value; larger rows are read from the database
	// chunkTakes includes the index's share for a chunk's rows.
	chunkTakes = rowChunkBytes + rowChunkBytes/4
)

// rowShard holds a subset of the cached rows, selected by key hash.
type rowShard struct {
	mu     sync.Mutex
	index  rowIndex
	chunks [][]byte // filled in order, as a ring
	next   int      // the chunk being filled
	// releases end the reservation of each chunk.
	releases []func()
	used     bool // since the last ReleaseIdle
	// changed holds the clock of the last change to any row, by the top bits of the hash.
	changed [256]uint64
}

// rowIndex maps hashes to row locations, encoded as chunk<<rowChunkBits | position. It uses open
// addressing, because a Go map would cause more cache misses, which dominate the lookup time.
//
// Invariants: a slot is 0, or holds the upper half of the hash and the location plus one; no slot
// between an entry's home slot and its actual slot is empty; at least a quarter of the slots are
// empty.
type rowIndex struct {
	slots []uint64
	used  int
}

const rowIndexMin = 64 // slots

func rowSlot(hash uint64, at uint32) uint64 { return hash>>32<<32 | uint64(at+1) }

func (x *rowIndex) home(slot uint64) int { return int(slot>>32) & (len(x.slots) - 1) }
func (x *rowIndex) after(i int) int      { return (i + 1) & (len(x.slots) - 1) }

// find returns the slot with the given hash whose location satisfies is, or -1.
func (x *rowIndex) find(hash uint64, is func(at uint32) bool) int {
	if x.used == 0 {
		return -1
	}
	for i := x.home(hash); x.slots[i] != 0; i = x.after(i) {
		if (x.slots[i]^hash)>>32 == 0 && is(uint32(x.slots[i])-1) {
			return i
		}
	}
	return -1
}

func (x *rowIndex) add(slot uint64) {
	if x.used >= len(x.slots)/4*3 {
		old := x.slots
		x.slots, x.used = make([]uint64, max(rowIndexMin, 2*len(old))), 0
		wantHugePages(x.slots)
		for _, slot := range old {
			if slot != 0 {
				x.add(slot)
			}
		}
	}
	i := x.home(slot)
	for x.slots[i] != 0 {
		i = x.after(i)
	}
	x.slots[i] = slot
	x.used++
}

// remove empties a slot and shifts back the later entries that would become unreachable.
func (x *rowIndex) remove(i int) {
	x.used--
	for next := x.after(i); x.slots[next] != 0; next = x.after(next) {
		// Move the entry unless its home slot is in (i, next].
		if (next-x.home(x.slots[next]))&(len(x.slots)-1) >= (next-i)&(len(x.slots)-1) {
			x.slots[i] = x.slots[next]
			i = next
		}
	}
	x.slots[i] = 0
}

// A cachedRow is a header, the key and the value. The value's capacity is the length of the first
// value stored.
type cachedRow []byte

const cachedRowHead = 2 + 2 + 2 + 2 + 8 + 8

func (r cachedRow) keyLen() int   { return int(binary.LittleEndian.Uint16(r)) }
func (r cachedRow) valueLen() int { return int(binary.LittleEndian.Uint16(r[2:])) }
func (r cachedRow) valueCap() int { return int(binary.LittleEndian.Uint16(r[4:])) }
func (r cachedRow) used() bool    { return r[6] != 0 }
func (r cachedRow) hash() uint64  { return binary.LittleEndian.Uint64(r[8:]) }
func (r cachedRow) since() uint64 { return binary.LittleEndian.Uint64(r[16:]) }
func (r cachedRow) len() int      { return cachedRowHead + r.keyLen() + r.valueCap() }
func (r cachedRow) key() []byte   { return r[cachedRowHead:][:r.keyLen()] }
func (r cachedRow) value() []byte { return r[cachedRowHead+r.keyLen():][:r.valueLen()] }

// set replaces the value, which must fit in valueCap.
func (r cachedRow) set(value []byte, since uint64) {
	binary.LittleEndian.PutUint16(r[2:], uint16(len(value)))
	binary.LittleEndian.PutUint64(r[16:], since)
	copy(r[cachedRowHead+r.keyLen():], value)
}

func appendCachedRow(b []byte, hash uint64, key, value []byte, since uint64) []byte {
	b = binary.LittleEndian.AppendUint16(b, uint16(len(key)))
	b = binary.LittleEndian.AppendUint16(b, uint16(len(value)))
	b = binary.LittleEndian.AppendUint16(b, uint16(len(value)))
	b = append(b, 0, 0)
	b = binary.LittleEndian.AppendUint64(b, hash)
	b = binary.LittleEndian.AppendUint64(b, since)
	return append(append(b, key...), value...)
}

// Init sets the cache's size limit. reserve is called for each allocation.
func (c *Cache) Init(bytesMax int64, reserve func(bytes int) (release func())) {
	c.seed, c.reserve = maphash.MakeSeed(), reserve
	c.budget.Store(bytesMax)
}

func (c *Cache) shard(key []byte) (*rowShard, uint64) {
	h := maphash.Bytes(c.seed, key)
	return &c.shards[h%rowShards], h
}

// find returns the row with the given key and its slot, or nil.
func (s *rowShard) find(hash uint64, key []byte) (r cachedRow, slot int) {
	s.used = true
	slot = s.index.find(hash, func(at uint32) bool {
		r = s.row(at)
		return bytes.Equal(r.key(), key)
	})
	if slot < 0 {
		return nil, -1
	}
	return r, slot
}

func (s *rowShard) row(at uint32) cachedRow {
	return s.chunks[at>>rowChunkBits][at%rowChunkBytes:]
}

func (s *rowShard) changedSince(hash uint64) *uint64 { return &s.changed[hash>>56] }

// Generation returns the value that the caller must record for a partition before its first row is
// written, and then pass as whole.
func (c *Cache) Generation() uint64 { return c.evictions.Load() + 1 }

// IsComplete reports whether the cache holds all rows of the partition with the given
// generation. The caller must hold the lock of the shard that it reads, which eviction also
// holds.
func (c *Cache) IsComplete(whole uint64) bool { return whole == c.Generation() }

// Get appends the row as of clock asOf to into, and reports whether the cache has the answer. It
// appends nothing if the row does not exist. whole is the partition's recorded Generation, or 0.
func (c *Cache) Get(into, key []byte, asOf, whole uint64) ([]byte, bool) {
	s, hash := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	r, _ := s.find(hash, key)
	if r == nil {
		return into, c.IsComplete(whole)
	}
	if r.since() > asOf {
		return into, false
	}
	if !r.used() {
		r[6] = 1
	}
	return append(into, r.value()...), true
}

// Add caches a row that was read at clock asOf or later. An empty value means that the row does not
// exist.
func (c *Cache) Add(key, value []byte, asOf uint64) {
	if len(key)+len(value) > rowCachedMax {
		return
	}
	s, hash := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if *s.changedSince(hash) <= asOf {
		c.put(s, hash, key, value, asOf)
	}
}

// Change must be called before a commit that changes a row is applied. An empty value deletes the
// row. An uncached row is added only if the cache holds the whole partition.
func (c *Cache) Change(key, value []byte, clock, whole uint64) {
	s, hash := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	*s.changedSince(hash) = clock
	c.replace(s, hash, key, value, clock, whole)
}

// Put is Add for a caller that excludes the row's writer.
func (c *Cache) Put(key, value []byte, asOf uint64) {
	if len(key)+len(value) > rowCachedMax {
		return
	}
	s, hash := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	c.put(s, hash, key, value, asOf)
}

// Replace is Change for a row that is never passed to Add.
func (c *Cache) Replace(key, value []byte, clock, whole uint64) {
	s, hash := c.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	c.replace(s, hash, key, value, clock, whole)
}

func (c *Cache) replace(s *rowShard, hash uint64, key, value []byte, clock, whole uint64) {
	r, slot := s.find(hash, key)
	if r == nil && (len(value) == 0 || !c.IsComplete(whole)) {
		return
	}
	if len(key)+len(value) > rowCachedMax {
		if r != nil {
			s.index.remove(slot)
		}
		c.evictions.Add(1)
		return
	}
	c.put(s, hash, key, value, clock)
}

// put stores a row's value.
func (c *Cache) put(s *rowShard, hash uint64, key, value []byte, since uint64) {
	r, slot := s.find(hash, key)
	if r != nil && len(value) <= r.valueCap() {
		r.set(value, since)
		return
	}
	if r != nil {
		s.index.remove(slot)
	}
	if !c.ensureSpace(s, cachedRowHead+len(key)+len(value)) {
		c.evictions.Add(1)
		return
	}
	b := &s.chunks[s.next]
	s.index.add(rowSlot(hash, uint32(s.next<<rowChunkBits|len(*b))))
	*b = appendCachedRow(*b, hash, key, value, since)
}

// ensureSpace makes n bytes available in the current chunk, and reports whether it succeeded.
func (c *Cache) ensureSpace(s *rowShard, n int) bool {
	if len(s.chunks) > 0 && len(s.chunks[s.next])+n <= rowChunkBytes {
		return true
	}
	if c.budget.Add(-chunkTakes) >= 0 {
		s.releases = append(s.releases, c.reserve(chunkTakes))
		s.chunks = append(s.chunks, c.chunks.next())
		s.next = len(s.chunks) - 1
		return true
	}
	c.budget.Add(chunkTakes)
	if len(s.chunks) == 0 {
		return false
	}
	s.next = (s.next + 1) % len(s.chunks)
	s.clean(s.next)
	c.evictions.Add(1)
	return true
}

// clean evicts rows from a chunk. Rows that were read since the last clean are kept, up to half of
// the chunk.
func (s *rowShard) clean(chunk int) {
	b := s.chunks[chunk]
	kept := b[:0]
	for from := 0; from < len(b); {
		r := cachedRow(b[from:])
		r = r[:r.len()]
		at := uint32(chunk<<rowChunkBits | from)
		from += len(r)
		slot := s.index.find(r.hash(), func(there uint32) bool { return there == at })
		if slot < 0 {
			continue // the row was replaced
		}
		if !r.used() || len(kept)+len(r) > rowChunkBytes/2 {
			s.index.remove(slot)
			continue
		}
		r[6] = 0
		s.index.slots[slot] = rowSlot(r.hash(), uint32(chunk<<rowChunkBits|len(kept)))
		kept = append(kept, r...)
	}
	s.chunks[chunk] = kept
}

// Forget empties the cache. It must be called before applying a commit that may change any row.
func (c *Cache) Forget(clock uint64) {
	c.evictions.Add(1)
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		s.index = rowIndex{}
		for n := range s.chunks {
			s.chunks[n] = s.chunks[n][:0]
		}
		for n := range s.changed {
			s.changed[n] = clock
		}
		s.mu.Unlock()
	}
}

// ReleaseIdle evicts all rows and gives up their memory, if no row was looked up or changed since its last call. It
// returns the size of that memory.
func (c *Cache) ReleaseIdle() (bytes int64) {
	// All locks are held, or a partition could take the next Generation and then lose its first rows.
	used := false
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		defer s.mu.Unlock()
		used, s.used = used || s.used, false
		bytes += int64(len(s.chunks)) * chunkTakes
	}
	if used || bytes == 0 {
		return 0
	}
	c.evictions.Add(1)
	for i := range c.shards {
		s := &c.shards[i]
		for _, release := range s.releases {
			release()
		}
		s.index, s.chunks, s.next, s.releases = rowIndex{}, nil, 0, nil
	}
	c.chunks.reset()
	c.budget.Add(bytes)
	return bytes
}
