// Package remoterows reads table rows from another process, for a dialed Log and for a node without a replica. It pages
// through key ranges, and keeps the results of prefetched reads until they are needed.
package remoterows

import (
	"iter"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

const (
	// The first page of a range is small, because many scans end after a few rows. Later ones grow to pageRowsMax.
	pageRowsFirst, pageRowsMax = 64, 4096
	// pageBytesMin is well below the size at which a server ends a page.
	pageBytesMin = 64 << 10
	// BatchReadsMax and batchKeyBytes end a batch of reads.
	BatchReadsMax, batchKeyBytes = 4096, 256 << 10
	// keptBytesMax is the size of the kept results at which the next batch discards them.
	keptBytesMax = 8 << 20
	// overheadBytes is what a result, a row or a header counts besides its data.
	overheadBytes = 96
)

// FitsFirstPage reports whether every server sends that many rows of a range, with that many bytes, in its first page.
func FitsFirstPage(rows, bytes int) bool { return rows < pageRowsFirst && bytes < pageBytesMin }

// Page is the result of a read.
type Page struct {
	Rows   []storetype.Row
	More   bool // the range may have rows after these
	Newest base.Offset
}

// Fetch makes reads with one round trip, those of each partition in order. A page of a range has up to rowsMax rows.
// An error is that of the first read. The page of any other is nil, or beyond the end of the result, if that read has
// failed or has not fit in the reply. It is then repeated when it is needed.
type Fetch func(reads []engine.Read, rowsMax int) ([]*Page, error)

// View has the methods of engine.Rows that can be prefetched. It is not safe for concurrent use.
type View struct {
	Fetch Fetch

	kept  map[engine.Partition]map[readID]*Page
	bytes int // of all results since kept was last empty
	// end is the end of the range that was last read up to there. A caller that appends to a range reads it again.
	end rangeEnd
}

// readID identifies a read within a partition.
type readID struct {
	kind               engine.ReadKind
	from, to           string
	unbounded, reverse bool
}

func idOf(r engine.Read) readID {
	return readID{r.Kind, string(r.Keys.From), string(r.Keys.To), r.Keys.To == nil, r.Keys.Reverse}
}

// Prefetch is engine.Rows.Prefetch.
func (v *View) Prefetch(next engine.Read, following iter.Seq[engine.Read]) error {
	if v.known(next) != nil {
		return nil
	}
	if v.bytes > keptBytesMax {
		v.kept, v.bytes = nil, 0
	}
	reads := v.batch(next, following)
	rowsMax := pageRowsFirst
	if next.OnlyFirst {
		rowsMax = 1
	}
	pages, err := v.Fetch(reads, rowsMax)
	for i, page := range pages {
		if page != nil {
			v.keep(reads[i], page)
		}
	}
	return err
}

// known returns the result of a read that needs no round trip, or nil.
func (v *View) known(r engine.Read) *Page {
	if page := v.kept[r.In][idOf(r)]; page != nil {
		return page
	}
	return v.end.answer(r)
}

// batch returns next, and the following reads that have no result yet, each once.
func (v *View) batch(next engine.Read, following iter.Seq[engine.Read]) []engine.Read {
	type placed struct {
		in engine.Partition
		readID
	}
	reads, keyBytes := []engine.Read{next}, 0
	added := map[placed]bool{{next.In, idOf(next)}: true}
	for r := range following {
		id := placed{r.In, idOf(r)}
		if added[id] || v.kept[r.In][id.readID] != nil {
			continue
		}
		keyBytes += len(id.from) + len(id.to)
		if len(reads) == BatchReadsMax || keyBytes > batchKeyBytes {
			break
		}
		added[id], reads = true, append(reads, r)
	}
	return reads
}

func (v *View) keep(r engine.Read, page *Page) {
	if v.kept == nil {
		v.kept = make(map[engine.Partition]map[readID]*Page)
	}
	// A transaction relies on no later read being older than Newest, so that discards the partition's earlier results.
	if v.kept[r.In] == nil || r.Kind == engine.ReadNewest {
		v.kept[r.In] = make(map[readID]*Page)
		v.end = rangeEnd{}
	}
	v.kept[r.In][idOf(r)] = page
	v.bytes += overheadBytes + len(r.Keys.From) + len(r.Keys.To)
	for _, row := range page.Rows {
		v.bytes += overheadBytes + len(row.Key) + len(row.Value)
		for _, h := range row.Headers {
			v.bytes += overheadBytes + len(h.Key) + len(h.Value)
		}
	}
}

// page returns the kept result of a read, or fetches it.
func (v *View) page(r engine.Read, rowsMax int) (*Page, error) {
	if page := v.known(r); page != nil {
		return page, nil
	}
	pages, err := v.Fetch([]engine.Read{r}, rowsMax)
	if err != nil {
		return nil, err
	}
	if r.Kind == engine.ReadNewest {
		v.keep(r, pages[0])
	}
	return pages[0], nil
}

// Row is engine.Rows.Row.
func (v *View) Row(p engine.Partition, key []byte) (storetype.Row, bool, error) {
	page, err := v.page(engine.RowRead(p, key), 1)
	if err != nil || len(page.Rows) == 0 {
		return storetype.Row{Offset: base.NoOffset}, false, err
	}
	return page.Rows[0].Clone(), true, nil
}

// Newest is engine.Rows.Newest.
func (v *View) Newest(p engine.Partition) (base.Offset, error) {
	page, err := v.page(engine.Read{Kind: engine.ReadNewest, In: p}, 1)
	if err != nil {
		return 0, err
	}
	return page.Newest, nil
}

// Rows is engine.Rows.Rows. It yields copies, so that a retained row does not keep its whole page in memory.
func (v *View) Rows(p engine.Partition, keys storetype.KeyRange) iter.Seq2[storetype.Row, error] {
	return func(yield func(storetype.Row, error) bool) {
		rest := engine.Read{Kind: engine.ReadRows, In: p, Keys: keys}
		for rowsMax := pageRowsFirst; ; rowsMax = min(8*rowsMax, pageRowsMax) {
			page, err := v.page(rest, rowsMax)
			if err != nil {
				yield(storetype.Row{}, err)
				return
			}
			delete(v.kept[p], idOf(rest)) // an idle iteration holds no more than its current page
			v.end = endOf(rest, page)
			for _, row := range page.Rows {
				if !yield(row.Clone(), nil) {
					return
				}
			}
			if !page.More || len(page.Rows) == 0 {
				return
			}
			if last := page.Rows[len(page.Rows)-1].Key; keys.Reverse {
				rest.Keys.To = append([]byte{}, last...)
			} else {
				rest.Keys.From = append(slices.Clone(last), 0)
			}
		}
	}
}
