package table

import (
	"bytes"
	"container/list"
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

const (
	// ReadAheadBytes limits the initial rows that all iterations of Table.Changes have read and not yet yielded.
	ReadAheadBytes = 32 << 20
	// pageShare is the inverse of the part of that budget that the only page may take.
	pageShare = 4
	// pageBytesFirst is the size of an iteration's first page. Each later one is up to four times as large.
	pageBytesFirst = 64 << 10
	// The approximate sizes of a row and of a header, without their keys and values.
	rowOverhead, headerOverhead = 128, 40
)

// readAhead is the memory budget for pages of initial rows. When the budget is exceeded, it drops the oldest pages,
// whose readers read them again when they continue. A stalled reader therefore blocks no other.
type readAhead struct {
	budget memory.Budget // scales ReadAheadBytes

	mu      sync.Mutex
	readers list.List // of the *pagedRows that have a page or are reading one, oldest page first
	bytes   int
}

// reserve returns the size of r's next page, which is at most want and a fair share of the budget.
func (a *readAhead) reserve(r *pagedRows, want int) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dropLocked(r)
	size := min(want, a.budget.Scale(ReadAheadBytes)/(pageShare+a.readers.Len()))
	a.chargeLocked(r, size)
	return size
}

// keep replaces r's reservation with the page that it has read.
func (a *readAhead) keep(r *pagedRows, p *page, size int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dropLocked(r)
	a.chargeLocked(r, size)
	r.page.Store(p)
}

// release drops r's page.
func (a *readAhead) release(r *pagedRows) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.dropLocked(r)
}

func (a *readAhead) chargeLocked(r *pagedRows, size int) {
	for a.bytes+size > a.budget.Scale(ReadAheadBytes) && a.readers.Len() > 0 {
		a.dropLocked(a.readers.Front().Value.(*pagedRows))
	}
	r.entry, r.bytes = a.readers.PushBack(r), size
	a.bytes += size
}

func (a *readAhead) dropLocked(r *pagedRows) {
	if r.entry != nil {
		a.readers.Remove(r.entry)
		a.bytes -= r.bytes
		r.entry = nil
		r.page.Store(nil)
	}
}

// pagedRows returns the same rows as txbuf.Rows. That type buffers rows for each partition, so pagedRows keeps it
// open only while it fills a page.
type pagedRows struct {
	budget *readAhead
	view   engine.Rows
	parts  []engine.Partition
	keys   storetype.KeyRange

	page      atomic.Pointer[page] // nil if the budget has dropped it
	pageBytes int                  // the size to ask for next
	// The last row returned. A misplaced row may have the same key in a later partition.
	started       bool
	lastKey       []byte
	lastPartition int32

	// guarded by budget.mu
	entry *list.Element
	bytes int
}

// page holds consecutive rows of a table.
type page struct {
	rows []txbuf.Row
	last bool  // no row follows
	err  error // follows the rows
}

// Next returns the next row, or false at the end.
func (r *pagedRows) Next() (txbuf.Row, bool, error) {
	p := r.page.Load()
	if p == nil || len(p.rows) == 0 && !p.last {
		p = r.read()
	}
	if len(p.rows) == 0 {
		return txbuf.Row{}, false, p.err
	}
	row := p.rows[0]
	p.rows[0], p.rows = txbuf.Row{}, p.rows[1:]
	r.started, r.lastKey, r.lastPartition = true, append(r.lastKey[:0], row.Key...), row.Partition
	return row, true, nil
}

// read returns the page that follows the last row returned. Only the last page can be empty.
func (r *pagedRows) read() *page {
	limit := r.budget.reserve(r, max(r.pageBytes, pageBytesFirst))
	r.pageBytes = 4 * limit
	rows := txbuf.NewRows(r.view, r.parts, r.rest())
	defer rows.Close()
	p, size := new(page), 0
	for size == 0 || size < limit {
		row, ok, err := rows.Next()
		if !ok {
			p.last, p.err = true, err
			break
		}
		if r.started && row.Partition <= r.lastPartition && bytes.Equal(row.Key, r.lastKey) {
			continue
		}
		p.rows, size = append(p.rows, row), size+rowBytes(&row)
	}
	r.budget.keep(r, p, size)
	return p
}

// rest returns the key range from the last row returned on, including that row.
func (r *pagedRows) rest() storetype.KeyRange {
	rest := r.keys
	if r.started && rest.Reverse {
		rest.To = append(bytes.Clone(r.lastKey), 0)
	} else if r.started {
		rest.From = bytes.Clone(r.lastKey)
	}
	return rest
}

// Close releases the page.
func (r *pagedRows) Close() { r.budget.release(r) }

// rowBytes returns the memory that a row takes in a page.
func rowBytes(r *txbuf.Row) int {
	n := rowOverhead + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += headerOverhead + len(h.Key) + len(h.Value)
	}
	return n
}
