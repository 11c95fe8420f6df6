package watch

import (
	"bytes"
	"cmp"
	"math/rand/v2"

	"github.com/leatlog/leat/internal/engine/storetype"
)

// rangeTree finds the watchers whose ranges contain a key. It is an interval tree on a treap, so an
// operation takes logarithmic time, plus that of its results. The zero value is empty.
type rangeTree struct {
	root     *rangeNode
	inserted uint64
}

type rangeNode struct {
	keys        storetype.KeyRange
	watcher     *Watcher
	serial      uint64 // orders ranges with the same start
	priority    uint32
	left, right *rangeNode
	end         []byte // the highest To in the subtree; nil if one is unbounded
}

// insert adds a range, and returns its node for delete.
func (t *rangeTree) insert(keys storetype.KeyRange, w *Watcher) *rangeNode {
	t.inserted++
	n := &rangeNode{keys: keys, watcher: w, serial: t.inserted, priority: rand.Uint32(), end: keys.To}
	before, after := t.root.split(n)
	t.root = join(join(before, n), after)
	return n
}

func (t *rangeTree) delete(n *rangeNode) { t.root = join(t.root.split(n)) }

// containing calls fn for each range that contains key, and returns the number of nodes that it visited.
func (t *rangeTree) containing(key []byte, fn func(*Watcher)) int { return t.root.containing(key, fn) }

func (n *rangeNode) containing(key []byte, fn func(*Watcher)) (visited int) {
	for ; n != nil && (n.end == nil || bytes.Compare(key, n.end) < 0); n = n.right {
		visited += 1 + n.left.containing(key, fn)
		if bytes.Compare(key, n.keys.From) < 0 {
			break
		}
		if n.keys.Contains(key) {
			fn(n.watcher)
		}
	}
	return visited
}

// split returns the trees of the nodes before and after at.
func (n *rangeNode) split(at *rangeNode) (before, after *rangeNode) {
	switch {
	case n == nil:
		return nil, nil
	case n == at:
		return n.left, n.right
	case cmp.Or(bytes.Compare(n.keys.From, at.keys.From), cmp.Compare(n.serial, at.serial)) < 0:
		n.right, after = n.right.split(at)
		return n.updated(), after
	}
	before, n.left = n.left.split(at)
	return before, n.updated()
}

// join returns the tree of the nodes of both trees.
func join(before, after *rangeNode) *rangeNode {
	switch {
	case before == nil:
		return after
	case after == nil:
		return before
	case before.priority > after.priority:
		before.right = join(before.right, after)
		return before.updated()
	}
	after.left = join(before, after.left)
	return after.updated()
}

// updated recomputes n.end, and returns n.
func (n *rangeNode) updated() *rangeNode {
	n.end = n.keys.To
	for _, child := range [...]*rangeNode{n.left, n.right} {
		if child != nil && n.end != nil && (child.end == nil || bytes.Compare(child.end, n.end) > 0) {
			n.end = child.end
		}
	}
	return n
}
