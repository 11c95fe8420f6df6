package access

import (
	"hash/maphash"
	"slices"
)

// trie is an immutable hash map. A change copies the path to one leaf and shares the rest, so that its
// cost is logarithmic in the size. The zero value is empty.
type trie[K comparable, V any] struct {
	seed maphash.Seed
	root *trieNode[K, V]
}

// trieNode is an inner node if it has children, and otherwise a leaf.
type trieNode[K comparable, V any] struct {
	children *[1 << trieBits]*trieNode[K, V]
	entries  []trieEntry[K, V]
}

type trieEntry[K comparable, V any] struct {
	hash  uint64
	key   K
	value V
}

const (
	trieBits    = 4 // hash bits per level
	trieLeafMax = 8 // entries per leaf, unless their hashes are equal
)

func trieIndex(hash uint64, shift int) uint64 { return hash >> shift & (1<<trieBits - 1) }

// get returns the value of key, or the zero value.
func (t *trie[K, V]) get(key K) (value V) {
	if t.root == nil {
		return value
	}
	hash, n := maphash.Comparable(t.seed, key), t.root
	for shift := 0; n != nil && n.children != nil; shift += trieBits {
		n = n.children[trieIndex(hash, shift)]
	}
	if n != nil {
		for i := range n.entries {
			if e := &n.entries[i]; e.hash == hash && e.key == key {
				return e.value
			}
		}
	}
	return value
}

// with returns a copy of the trie with key set to value, or with key removed if present is false.
func (t trie[K, V]) with(key K, value V, present bool) trie[K, V] {
	if t.root == nil {
		t.seed = maphash.MakeSeed()
	}
	t.root = t.root.with(trieEntry[K, V]{maphash.Comparable(t.seed, key), key, value}, present, 0)
	return t
}

// with returns a changed copy of n, or nil if that is empty. n may be nil.
func (n *trieNode[K, V]) with(e trieEntry[K, V], present bool, shift int) *trieNode[K, V] {
	var children [1 << trieBits]*trieNode[K, V]
	if n != nil && n.children != nil {
		children = *n.children
		i := trieIndex(e.hash, shift)
		children[i] = children[i].with(e, present, shift+trieBits)
	} else {
		var entries []trieEntry[K, V]
		if n != nil {
			entries = slices.DeleteFunc(slices.Clone(n.entries), func(old trieEntry[K, V]) bool { return old.key == e.key })
		}
		if present {
			entries = append(entries, e)
		}
		if len(entries) > 0 && (len(entries) <= trieLeafMax || shift >= 64) {
			return &trieNode[K, V]{entries: entries}
		}
		for _, e := range entries {
			i := trieIndex(e.hash, shift)
			children[i] = children[i].with(e, true, shift+trieBits)
		}
	}
	if children == [1 << trieBits]*trieNode[K, V]{} {
		return nil
	}
	return &trieNode[K, V]{children: new(children)}
}

// all yields the keys and values in no particular order.
func (t *trie[K, V]) all(yield func(K, V) bool) { t.root.walk(yield) }

func (n *trieNode[K, V]) walk(yield func(K, V) bool) bool {
	if n == nil {
		return true
	}
	if n.children != nil {
		for _, child := range n.children {
			if !child.walk(yield) {
				return false
			}
		}
	}
	for i := range n.entries {
		if !yield(n.entries[i].key, n.entries[i].value) {
			return false
		}
	}
	return true
}
