package index

import (
	"iter"
	"slices"
	"sort"
	"strings"
)

// blockMax is the most items in one block of a sortedSet. An insertion moves half of them on average.
const blockMax = 128

// sortedSet holds strings in the order of their keys. It is a B-tree of two levels, which needs about 20 bytes for an item.
// A general B-tree map needs twice that, and so as much as the entries themselves.
type sortedSet struct {
	// keyOf returns the part of an item by which it is sorted. If it is nil, that is the whole item.
	keyOf  func(item string) string
	blocks [][]string // none is empty
	// firsts has the key of each block's first item. Searching blocks instead would cost another cache miss for each step.
	// They are copies, which lie closer together in memory than the rows do.
	firsts []string
	len    int
}

func (s *sortedSet) key(item string) string {
	if s.keyOf == nil {
		return item
	}
	return s.keyOf(item)
}

// find returns the position at which the item with a key is, or would be inserted. The set must not be empty.
func (s *sortedSet) find(key string) (block, i int, found bool) {
	block, found = slices.BinarySearch(s.firsts, key)
	if found || block == 0 {
		return block, 0, found
	}
	items := s.blocks[block-1]
	i = sort.Search(len(items), func(i int) bool { return s.key(items[i]) >= key })
	return block - 1, i, i < len(items) && s.key(items[i]) == key
}

// put adds an item, and returns the one that it replaces, or "".
func (s *sortedSet) put(item string) (old string) {
	key := s.key(item)
	if s.len == 0 {
		s.insertBlock(0, []string{item})
		s.len++
		return ""
	}
	block, i, found := s.find(key)
	if found {
		old, s.blocks[block][i] = s.blocks[block][i], item
	} else {
		s.blocks[block] = insert(s.blocks[block], i, item)
		s.len++
	}
	if i == 0 {
		s.firsts[block] = strings.Clone(key)
	}
	if items := s.blocks[block]; len(items) > blockMax {
		half := len(items) / 2
		s.blocks[block] = slices.Clone(items[:half])
		s.insertBlock(block+1, slices.Clone(items[half:]))
	}
	return old
}

// insert is slices.Insert, but grows a full block by a few items instead of doubling it.
func insert(items []string, i int, item string) []string {
	if len(items) == cap(items) {
		items = append(make([]string, 0, len(items)+blockMax/8), items...)
	}
	return slices.Insert(items, i, item)
}

func (s *sortedSet) insertBlock(at int, items []string) {
	s.blocks = slices.Insert(s.blocks, at, items)
	s.firsts = slices.Insert(s.firsts, at, strings.Clone(s.key(items[0])))
}

// remove removes the item with a key, and returns it, or "".
func (s *sortedSet) remove(key string) (old string) {
	if s.len == 0 {
		return ""
	}
	block, i, found := s.find(key)
	if !found {
		return ""
	}
	old = s.blocks[block][i]
	items := slices.Delete(s.blocks[block], i, i+1)
	s.len--
	if len(items) == 0 {
		s.blocks = slices.Delete(s.blocks, block, block+1)
		s.firsts = slices.Delete(s.firsts, block, block+1)
		return old
	}
	if 2*len(items) < cap(items) {
		items = slices.Clone(items) // returns the memory of a block that has lost most of its items
	}
	s.blocks[block] = items
	if i == 0 {
		s.firsts[block] = strings.Clone(s.key(items[0]))
	}
	return old
}

// within yields the items whose keys are in a span, in its order.
func (s *sortedSet) within(sp span) iter.Seq[string] {
	return func(yield func(string) bool) {
		if s.len == 0 {
			return
		}
		start, step := sp.from, 1
		if sp.reverse {
			start, step = sp.to, -1
		}
		block, i, _ := s.find(start)
		if sp.reverse {
			i-- // the span excludes its upper bound
		}
		for {
			for items := s.blocks[block]; 0 <= i && i < len(items); i += step {
				if !sp.has(s.key(items[i])) || !yield(items[i]) {
					return
				}
			}
			block += step
			if block < 0 || block == len(s.blocks) {
				return
			}
			i = 0
			if sp.reverse {
				i = len(s.blocks[block]) - 1
			}
		}
	}
}
