package store

import (
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// rowChanges remembers the keys of a store's most recent row changes, to validate range reads. It is
// in memory only and differs between replicas, so no Raft command may depend on it.
//
// The changes of a partition form a list from newest to oldest, which starts at
// partitionRows.lastChange. A list that ends too early proves nothing, and the read is rejected.
type rowChanges struct {
	mu       sync.Mutex
	now, old changeBlock // old is discarded when now is full
}

// changeBlockBytes is the size of a changeBlock: about 100,000 changes with keys of 16 bytes.
const changeBlockBytes = 4 << 20

// changeBlock holds the changes numbered after+1 to after+len(list).
type changeBlock struct {
	after uint64
	list  []rowChange
	keys  []byte
}

// rowChange is a change of one row. prev and changed are the partition's lastChange and
// RowsState.Changed before it.
type rowChange struct {
	prev     uint64
	changed  base.Offset
	from, to uint32 // of the key in changeBlock.keys
}

const rowChangeBytes = 24

// add records that the batch or marker at an offset changes the row of a key.
func (c *rowChanges) add(r *partitionRows, key []byte, at base.Offset) {
	c.mu.Lock()
	defer c.mu.Unlock()
	b := &c.now
	if len(b.list)*rowChangeBytes+len(b.keys) >= changeBlockBytes {
		c.now, c.old = changeBlock{after: b.after + uint64(len(b.list)), list: c.old.list[:0], keys: c.old.keys[:0]}, c.now
	}
	b.list = append(b.list, rowChange{r.lastChange, r.Changed, uint32(len(b.keys)), uint32(len(b.keys) + len(key))})
	b.keys = append(b.keys, key...)
	r.lastChange, r.Changed = b.after+uint64(len(b.list)), at+1
}

// mayAffect reports whether a row that was read has changed, or the changes since are no longer known.
func (c *rowChanges) mayAffect(r *partitionRows, read *storetype.RangeCondition) bool {
	return !c.each(r, read.Newest, func(key []byte) bool { return !read.Contains(key) })
}

// each calls fn for the keys that changed after offset newest, from the latest change back. It returns
// false as soon as fn does, or if the changes are no longer known.
func (c *rowChanges) each(r *partitionRows, newest base.Offset, fn func(key []byte) bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for n, changed := r.lastChange, r.Changed; changed > newest+1; {
		b := &c.now
		if n <= b.after {
			b = &c.old
		}
		if n <= b.after {
			return false
		}
		x := &b.list[n-b.after-1]
		if !fn(b.keys[x.from:x.to]) {
			return false
		}
		n, changed = x.prev, x.changed
	}
	return true
}
