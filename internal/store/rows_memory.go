package store

import "sync"

// rowChunks allocates a rowCache's chunks from slabs of growing size. With millions of rows, TLB
// misses on 4 KiB pages dominate the lookup time, and huge pages require large slabs.
type rowChunks struct {
	mu    sync.Mutex
	piece []byte // unused part of the current slab
	size  int    // size of the current slab
}

const (
	rowPieceMin = rowShards * rowChunkBytes // every shard soon needs a chunk
	rowPieceMax = 16 << 20
)

func (c *rowChunks) next() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.piece) == 0 {
		c.size = min(max(rowPieceMin, 2*c.size), rowPieceMax)
		c.piece = make([]byte, c.size)
		wantHugePages(c.piece)
	}
	chunk := c.piece[:0:rowChunkBytes]
	c.piece = c.piece[rowChunkBytes:]
	return chunk
}
