package power

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"
)

// blockBytes is the unit in which file data is kept or lost.
const blockBytes = 4096

// inode is a file or a directory.
type inode struct {
	id       uint64
	mode     uint32 // includes the file type bits
	links    uint32 // hard link count
	modified time.Time

	// data is a file's content. Its spare capacity is always zeroed.
	data []byte
	// synced is the file's length at its last fsync. before holds the synced content of the blocks
	// modified since.
	synced int
	before map[int][]byte

	// names holds a directory's entries. It is nil for a file.
	names map[string]*inode
	// stable holds the entries at the last fsync, and changes the modifications since.
	stable  map[string]*inode
	changes []*change
}

// change is a modification of directory entries that is kept or lost atomically.
type change struct {
	durable bool // one of its directories has been synced
	edits   []edit
}

// edit points a directory entry at an inode, or removes the entry if to is nil.
type edit struct {
	dir  *inode
	name string
	to   *inode
}

func newDirectory(id uint64, mode uint32) *inode {
	return &inode{id: id, mode: mode, modified: time.Now(), names: make(map[string]*inode)}
}

// apply applies the change to the live directories.
func (c *change) apply() {
	for _, e := range c.edits {
		if old := e.dir.names[e.name]; old != nil {
			old.links--
		}
		if e.to == nil {
			delete(e.dir.names, e.name)
		} else {
			e.to.links++
			e.dir.names[e.name] = e.to
		}
		e.dir.modified = time.Now()
		if n := len(e.dir.changes); n == 0 || e.dir.changes[n-1] != c {
			e.dir.changes = append(e.dir.changes, c)
		}
	}
}

// save preserves the synced content of the blocks in [from, to) before their first modification.
func (f *inode) save(from, to int) {
	for b := from / blockBytes; b*blockBytes < min(to, f.synced); b++ {
		if _, ok := f.before[b]; !ok {
			if f.before == nil {
				f.before = make(map[int][]byte)
			}
			f.before[b] = slices.Clone(block(f.data[:min(len(f.data), f.synced)], b))
		}
	}
}

// block returns the part of data in block b.
func block(data []byte, b int) []byte {
	return data[min(b*blockBytes, len(data)):min((b+1)*blockBytes, len(data))]
}

func (f *inode) resize(size int) {
	if size < len(f.data) {
		f.save(size, len(f.data))
		clear(f.data[size:])
	}
	f.data = resized(f.data, size)
	f.modified = time.Now()
}

// resized returns data with the given length. The spare capacity must be zeroed on entry and is
// zeroed on return.
func resized(data []byte, size int) []byte {
	if size > cap(data) {
		data = append(data, make([]byte, size-len(data))...)
	}
	return data[:size]
}

func (f *inode) write(data []byte, at int) {
	f.save(at, at+len(data))
	if end := at + len(data); end > len(f.data) {
		f.data = resized(f.data, end)
	}
	copy(f.data[at:], data)
	f.modified = time.Now()
}

// sync makes a file's content or a directory's entries durable.
func (f *inode) sync() {
	if f.names == nil {
		f.synced, f.before = len(f.data), nil
		return
	}
	for _, c := range f.changes {
		c.durable = true
	}
	f.stable, f.changes = maps.Clone(f.names), nil
}

// loss computes the state after a power loss. It copies each surviving inode once.
type loss struct {
	rng       *rand.Rand
	percent   int // probability that unsynced data is kept
	survivors map[*inode]*inode
	kept      map[*change]bool
	last      uint64 // last allocated inode ID
}

func (l *loss) chance() bool { return l.rng.IntN(100) < l.percent }

// copy returns the surviving state of an inode.
func (l *loss) copy(f *inode) *inode {
	if c := l.survivors[f]; c != nil {
		return c
	}
	l.last++
	c := &inode{id: l.last, mode: f.mode, modified: f.modified}
	l.survivors[f] = c
	if f.names == nil {
		c.data = l.content(f)
		c.synced = len(c.data)
		return c
	}
	names := maps.Clone(f.stable)
	if names == nil {
		names = make(map[string]*inode)
	}
	for _, change := range f.changes {
		kept, decided := l.kept[change]
		if !decided {
			kept = change.durable || l.chance()
			l.kept[change] = kept
		}
		for _, e := range change.edits {
			switch {
			case !kept || e.dir != f:
			case e.to == nil:
				delete(names, e.name)
			default:
				names[e.name] = e.to
			}
		}
	}
	c.names = make(map[string]*inode)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		to := l.copy(names[name])
		to.links++
		c.names[name] = to
	}
	c.stable = maps.Clone(c.names)
	return c
}

// content returns the surviving content of a file.
func (l *loss) content(f *inode) []byte {
	data := make([]byte, f.synced)
	copy(data, f.data)
	for b, old := range f.before {
		clear(block(data, b))
		copy(block(data, b), old)
	}
	for b := 0; b*blockBytes < len(f.data); b++ {
		_, changed := f.before[b]
		if now := block(f.data, b); (changed || b*blockBytes+len(now) > f.synced) && l.chance() {
			data = resized(data, max(len(data), b*blockBytes+len(now)))
			copy(block(data, b), now)
		}
	}
	if len(f.data) < len(data) && l.chance() {
		clear(data[len(f.data):])
		data = data[:len(f.data)]
	}
	return data
}
