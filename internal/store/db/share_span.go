package db

import (
	"bytes"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/queue"
)

// bulkSharesMax limits bulkShares, since each adds two sstables to a flush.
const bulkSharesMax = 16

// bulkShares are the share partitions that last wrote large steps. Their copies get sstables of their own.
// Every step also writes keys before and after the copies, so each flush would otherwise overlap all earlier
// copies, and compactions would rewrite them again and again.
type bulkShares struct {
	mu     sync.Mutex
	bounds [][]byte // of the copies, in pairs; the newest last
}

// SeparateCopies adds the share partition with the given key prefix to bulkShares.
func (db *DB) SeparateCopies(prefix []byte) {
	b := &db.bulkShares
	from, to := queue.CopyKeys()
	from, to = slices.Concat(prefix, from), slices.Concat(prefix, to)
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.ContainsFunc(b.bounds, func(k []byte) bool { return bytes.Equal(k, from) }) {
		b.bounds = append(b.bounds, from, to)
		b.bounds = b.bounds[max(0, len(b.bounds)-2*bulkSharesMax):]
	}
}

// spanEnd returns the first bound in (from, to), or else to.
func (b *bulkShares) spanEnd(from, to []byte) []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, k := range b.bounds {
		if bytes.Compare(from, k) < 0 && bytes.Compare(k, to) < 0 {
			to = k
		}
	}
	return to
}
