package store

import (
	"errors"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// batchPool reuses Pebble batches and their memory.
type batchPool struct {
	db       *pebble.DB
	spareMax int
	bytesMax int // memory that a pooled batch may retain

	mu    sync.Mutex
	spare []*pebble.Batch
}

// get returns an empty batch.
func (p *batchPool) get() *pebble.Batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.spare); n > 0 {
		b := p.spare[n-1]
		p.spare = p.spare[:n-1]
		return b
	}
	return p.db.NewBatch(pebble.WithMaxRetainedSizeBytes(p.bytesMax))
}

// put returns a batch to the pool. A batch whose write failed must be left to the garbage collector
// instead, because Pebble may still reference it.
func (p *batchPool) put(b *pebble.Batch) {
	b.Reset()
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.spare) < p.spareMax {
		p.spare = append(p.spare, b)
	}
}

// close releases the pooled batches. Call it before closing the database.
func (p *batchPool) close() (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.spare {
		err = errors.Join(err, b.Close())
	}
	p.spare = nil
	return err
}
