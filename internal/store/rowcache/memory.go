package rowcache

import "sync"

// rowChunks allocates a Cache's chunks from slabs of growing size. With millions of rows, TLB
// misses on 4 KiB pages dominate the lookup time, and huge pages require large slabs.
type rowChunks struct {
	mu   sync.Mutex
	slab []byte // unused part of the current slab
	size int    // size of the current slab
}

const (
	rowSlabMin = rowShards * rowChunkBytes // every shard soon needs a chunk
	rowSlabMax = 16 << 20
)

func (c *rowChunks) next() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.slab) == 0 {
		c.size = min(max(rowSlabMin, 2*c.size), rowSlabMax)
		c.slab = make([]byte, c.size)
		wantHugePages(c.slab)
	}
	chunk := c.slab[:0:rowChunkBytes]
	c.slab = c.slab[rowChunkBytes:]
	return chunk
}

func (c *rowChunks) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slab, c.size = nil, 0
}
