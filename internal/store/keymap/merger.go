package keymap

import (
	"errors"
	"fmt"
	"math"
)

// pauseBlocks is the number of blocks that a merge reads between two pauses.
const pauseBlocks = 64

// endOfRuns follows the last entry of a merge. It differs from every key, whose next is positive, and
// sorts after every offset.
var endOfRuns = entry{hi: math.MaxUint64}

// merger merges runs of one file.
type merger struct {
	file   *runFile
	heap   []*cursor // a min-heap of the runs that are not exhausted
	blocks int       // read since the last pause
}

// cursor is a position in a run.
type cursor struct {
	entry
	rest     []byte // the following entries of the block in buf
	buf      []byte
	from, to int64 // the blocks that are left
}

// merge returns a merger of the runs [from, to).
func (f *runFile) merge(from, to int) (*merger, error) {
	m := &merger{file: f}
	for i := from; i < to; i++ {
		c := &cursor{buf: make([]byte, f.blockBytes), from: f.bounds[i], to: f.bounds[i+1]}
		if more, err := m.advance(c); err != nil {
			return nil, err
		} else if more {
			m.heap = append(m.heap, c)
		}
	}
	for i := len(m.heap)/2 - 1; i >= 0; i-- {
		m.siftDown(i)
	}
	return m, nil
}

// each calls fn for the merged entries of the runs [from, to).
func (f *runFile) each(from, to int, pause func() error, fn func(entry) error) error {
	m, err := f.merge(from, to)
	for err == nil {
		var e entry
		e, err = m.next(pause)
		if err != nil || e == endOfRuns {
			break
		}
		err = fn(e)
	}
	return err
}

// reduce replaces the file with one that has at most fanIn runs.
func (f *runFile) reduce(pause func() error) error {
	for f.runs() > f.fanIn {
		out, err := f.newFile(f.keyed)
		for i := 0; i < f.runs() && err == nil; i += f.fanIn {
			if err = f.each(i, min(i+f.fanIn, f.runs()), pause, out.add); err == nil {
				err = out.endRun()
			}
		}
		if err = errors.Join(err, f.close()); err != nil {
			return errors.Join(err, out.close())
		}
		*f = *out
	}
	return nil
}

// next returns the lowest entry that is left, or endOfRuns. Of the entries with one hash it returns only
// the one with the highest offset. pause may be nil.
func (m *merger) next(pause func() error) (entry, error) {
	if m.blocks >= pauseBlocks && pause != nil {
		m.blocks = 0
		if err := pause(); err != nil {
			return entry{}, err
		}
	}
	if len(m.heap) == 0 {
		return endOfRuns, nil
	}
	e := m.heap[0].entry
	for len(m.heap) > 0 && compareEntries(m.heap[0].entry, e) == 0 {
		e.next = max(e.next, m.heap[0].next)
		if more, err := m.advance(m.heap[0]); err != nil {
			return entry{}, err
		} else if !more {
			last := len(m.heap) - 1
			m.heap[0], m.heap = m.heap[last], m.heap[:last]
		}
		m.siftDown(0)
	}
	return e, nil
}

// advance moves c to the next entry of its run, and reports whether there is one.
func (m *merger) advance(c *cursor) (more bool, err error) {
	if len(c.rest) == 0 {
		if c.from == c.to {
			return false, nil
		}
		c.rest, err = m.file.readBlock(c.from, c.buf)
		if err != nil {
			return false, err
		}
		c.entry = entry{}
		c.from++
		m.blocks++
	}
	c.rest, more = m.file.decode(&c.entry, c.rest)
	if !more {
		return false, fmt.Errorf("%w: malformed entry in block %d", ErrSpill, c.from-1)
	}
	return true, nil
}

func (m *merger) siftDown(i int) {
	for h := m.heap; ; {
		least := i
		for child := 2*i + 1; child <= 2*i+2 && child < len(h); child++ {
			if compareEntries(h[child].entry, h[least].entry) < 0 {
				least = child
			}
		}
		if least == i {
			return
		}
		h[i], h[least], i = h[least], h[i], least
	}
}
