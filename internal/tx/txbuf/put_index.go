package txbuf

import (
	"bytes"
	"math/rand/v2"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// putIndex orders the rows that a Buffer has put and not deleted again. Only scans need it, so it is
// updated when one starts.
//
// Each partition has a treap. An update copies the nodes that it changes, so a scan keeps its version
// whatever is written while it runs.
type putIndex struct {
	roots   map[engine.Partition]*putNode
	records int // the number of the Buffer's records that are indexed
}

type putNode struct {
	key         []byte
	record      int // index of the record
	version     int // putIndex.records when the node was created
	priority    uint32
	left, right *putNode
}

// update indexes the records that are new.
func (x *putIndex) update(records []placed) {
	from := x.records
	x.records = len(records)
	for i := from; i < len(records); i++ {
		r := &records[i]
		if r.row < 0 {
			continue
		}
		if x.roots == nil {
			x.roots = make(map[engine.Partition]*putNode)
		}
		below, above := x.split(x.roots[r.part.to], r.Key)
		if r.Value != nil {
			below = x.join(below, &putNode{key: r.Key, record: i, version: x.records, priority: rand.Uint32()})
		}
		x.roots[r.part.to] = x.join(below, above)
	}
}

// split returns the trees of the keys below and above key.
func (x *putIndex) split(n *putNode, key []byte) (below, above *putNode) {
	if n == nil {
		return nil, nil
	}
	switch bytes.Compare(n.key, key) {
	case -1:
		below = x.mutable(n)
		below.right, above = x.split(n.right, key)
	case 1:
		above = x.mutable(n)
		below, above.left = x.split(n.left, key)
	default:
		return n.left, n.right
	}
	return below, above
}

// join returns the tree of the keys of both trees.
func (x *putIndex) join(below, above *putNode) *putNode {
	switch {
	case below == nil:
		return above
	case above == nil:
		return below
	case below.priority > above.priority:
		below = x.mutable(below)
		below.right = x.join(below.right, above)
		return below
	}
	above = x.mutable(above)
	above.left = x.join(below, above.left)
	return above
}

// mutable returns n, or a copy if a scan may be using it.
func (x *putIndex) mutable(n *putNode) *putNode {
	if n.version == x.records {
		return n
	}
	own := *n
	own.version = x.records
	return &own
}

// first returns the first node in the order of a key range whose key is in the range, or nil. If after is
// not nil, the node must also follow that key.
func (n *putNode) first(keys storetype.KeyRange, after []byte) (found *putNode) {
	for n != nil {
		earlier, later := n.left, n.right
		beforeRange := bytes.Compare(n.key, keys.From) < 0
		if keys.Reverse {
			earlier, later = later, earlier
			beforeRange = keys.To != nil && bytes.Compare(n.key, keys.To) >= 0
		}
		if beforeRange || after != nil && keys.Compare(n.key, after) <= 0 {
			n = later
		} else {
			found, n = n, earlier
		}
	}
	if found == nil || !keys.Contains(found.key) {
		return nil
	}
	return found
}
