package store

import (
	"bytes"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// tailBatch is a published batch in the tail cache.
type tailBatch struct {
	base, last base.Offset
	bytes      []byte
	memory     *storetype.Memory // a held reference for bytes; nil if the buffer is not reused
	// proposed means that bytes is the Raft proposal, which is shared and must not be modified.
	// Readers get a copy stamped with base and epoch. Most batches on a follower are never read
	// from the cache.
	proposed bool
	epoch    base.LeaderEpoch
}

// stamped returns the batch with its base offset and leader epoch set.
func (b *tailBatch) stamped() tailBatch {
	if !b.proposed {
		return *b
	}
	own := bytes.Clone(b.bytes)
	recordbatch.SetBaseOffset(own, b.base)
	recordbatch.SetLeaderEpoch(own, b.epoch)
	return tailBatch{base: b.base, last: b.last, bytes: own}
}

// tailRing holds the most recent batches of one partition, oldest first. It has no gaps except for
// batches that compaction deleted: batches are added in publication order and evicted only from the
// front. It is guarded by Partition.mu.
type tailRing struct {
	batches []tailBatch
}

func (r *tailRing) push(b tailBatch) { r.batches = append(r.batches, b) }

// dropFront evicts the oldest batch if it begins at the given offset.
func (r *tailRing) dropFront(at base.Offset) bool {
	if len(r.batches) == 0 || r.batches[0].base != at {
		return false
	}
	r.batches[0].memory.Release()
	r.batches[0] = tailBatch{}
	r.batches = r.batches[1:]
	if len(r.batches) == 0 {
		r.batches = nil
	}
	return true
}

// rewrite applies a compaction's edits, which are in offset order, to the cached batches. The
// batches count toward the cache limit at their original size until they are evicted.
func (r *tailRing) rewrite(edits []edit) {
	if len(r.batches) == 0 || len(edits) == 0 || edits[len(edits)-1].at < r.batches[0].base {
		return
	}
	kept := r.batches[:0]
	for _, b := range r.batches {
		for len(edits) > 0 && edits[0].at < b.base {
			edits = edits[1:]
		}
		if len(edits) > 0 && edits[0].at == b.base {
			b.memory.Release()
			b.memory = nil
			if edits[0].batch == nil {
				continue
			}
			b.bytes, b.proposed = edits[0].batch, false
		}
		kept = append(kept, b)
	}
	clear(r.batches[len(kept):])
	r.batches = kept
}

// replace replaces a proposed batch with its stamped copy.
func (r *tailRing) replace(b tailBatch) {
	i := sort.Search(len(r.batches), func(i int) bool { return r.batches[i].base >= b.base })
	if i < len(r.batches) && r.batches[i].base == b.base && r.batches[i].proposed {
		r.batches[i] = b
	}
}

// find returns the batches starting with the one that contains from, or nil if from is older than
// the cache.
func (r *tailRing) find(from base.Offset) []tailBatch {
	if len(r.batches) == 0 || from < r.batches[0].base {
		return nil
	}
	i := sort.Search(len(r.batches), func(i int) bool { return r.batches[i].last >= from })
	return r.batches[i:]
}

// tailCache bounds the total size of a store's rings, with FIFO eviction across partitions. Lock
// order: mu, Partition.mu.
type tailCache struct {
	limitBytes int64

	mu    sync.Mutex
	bytes atomic.Int64 // changed with mu held
	fifo  []tailRef
	head  int
	fresh int64 // bytes added since the last releaseIdle
}

type tailRef struct {
	p     *Partition
	base  base.Offset
	bytes int64
}

// added accounts for a batch pushed to p's ring and evicts the oldest batches beyond the limit.
func (c *tailCache) added(p *Partition, b tailBatch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	size := int64(cap(b.bytes))
	c.fifo = append(c.fifo, tailRef{p, b.base, size})
	c.bytes.Add(size)
	c.fresh += size
	c.evictLocked(c.limitBytes)
}

// releaseIdle empties the cache if less than a sixteenth of its contents were added since the last call, and returns
// the size of what it has evicted.
func (c *tailCache) releaseIdle() (bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if held := c.bytes.Load(); c.fresh < held/16 {
		bytes = held
		c.evictLocked(0)
		c.fifo, c.head = nil, 0
	}
	c.fresh = 0
	return bytes
}

// close leaves the batches to the garbage collector. An eviction would return their buffers to a pool, where they would
// survive the next collection.
func (c *tailCache) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, ref := range c.fifo[c.head:] {
		ref.p.mu.Lock()
		ref.p.tail = tailRing{}
		ref.p.mu.Unlock()
	}
	c.fifo, c.head = nil, 0
	c.bytes.Store(0)
}

func (c *tailCache) evictLocked(limitBytes int64) {
	for c.bytes.Load() > limitBytes && c.head < len(c.fifo) {
		ref := c.fifo[c.head]
		c.fifo[c.head] = tailRef{}
		c.head++
		c.bytes.Add(-ref.bytes)
		ref.p.mu.Lock()
		ref.p.tail.dropFront(ref.base)
		ref.p.mu.Unlock()
	}
	if c.head > 1024 && c.head*2 > len(c.fifo) {
		n := copy(c.fifo, c.fifo[c.head:])
		clear(c.fifo[n:])
		c.fifo, c.head = c.fifo[:n], 0
	}
}
