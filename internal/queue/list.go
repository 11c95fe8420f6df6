package queue

import "bytes"

// The stored lists of items, in the order of their key kinds.
const (
	availableList = iota
	suspectList
	delayedList
	deadList
	lists
)

// list is the read position in a stored list, which is sorted by rank: a due time or a sequence.
type list struct {
	// from is at or below the first key. A scan from the list's start would pass over the tombstones
	// of all items that were taken before.
	from []byte
	// rank is at or below the rank of the first item.
	rank int64
	// pushed is the lowest key added in this step, or nil. It lowers from only in End: until then the
	// items that this step has taken are still stored.
	pushed []byte
}

// push adds an item that has a copy to a list.
func (q *Queue) push(to int, rank int64, it item) {
	key := makeKey(kindAvailable+byte(to), rank, int64(it.offset))
	q.set(key, it.encode())
	q.lengths[to]++
	q.index(key, &it, true)
	if l := &q.lists[to]; l.pushed == nil || bytes.Compare(key, l.pushed) < 0 {
		l.pushed = key
	}
}

// unlist removes an item from its list.
func (q *Queue) unlist(key []byte, it *item) {
	q.set(key, nil)
	q.lengths[key[0]-kindAvailable]--
	q.index(key, it, false)
}

// take removes stored items with ranks up to maxRank from a list and passes them to fn, for as long as
// more returns true and their records fit.
func (a *acquisition) take(from int, maxRank int64, more func() bool, fn func(item)) {
	q := a.q
	l := &q.lists[from]
	if q.lengths[from] == 0 || l.rank > maxRank || !more() {
		return
	}
	l.rank = Never
	each := func(key, value []byte) bool {
		it, err := decodeItem(value)
		q.fail(err)
		if q.err != nil {
			return false
		}
		if rank := q.keyNumber(key); rank > maxRank || !more() || !a.copyFits(it) {
			l.rank = rank
			return false
		}
		q.unlist(key, &it)
		l.from = append(bytes.Clone(key), 0)
		fn(it)
		return true
	}
	q.withCopies(func() { q.scan(l.from, each) })
}

// endLists makes the items that this step has pushed visible to take.
func (q *Queue) endLists() {
	for i := range q.lists {
		l := &q.lists[i]
		if l.pushed == nil {
			continue
		}
		if bytes.Compare(l.pushed, l.from) < 0 {
			l.from = l.pushed
		}
		l.rank, l.pushed = min(l.rank, q.keyNumber(l.pushed)), nil
	}
}
