package remoterows

import (
	"bytes"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// rangeEnd is the highest part of a range that has been read. The zero value answers nothing.
type rangeEnd struct {
	in   engine.Partition
	keys storetype.KeyRange
	rows []storetype.Row // all rows of keys: none, or one with the key keys.From
}

// endOf returns what a page shows about the end of its range.
func endOf(r engine.Read, page *Page) rangeEnd {
	end := rangeEnd{in: r.In, keys: storetype.KeyRange{From: r.Keys.From, To: r.Keys.To}}
	var last storetype.Row
	switch {
	case r.Keys.To == nil, page.More && !r.Keys.Reverse:
		return rangeEnd{}
	case len(page.Rows) == 0:
		return end
	case r.Keys.Reverse:
		last = page.Rows[0].Clone()
	default:
		last = page.Rows[len(page.Rows)-1].Clone()
	}
	end.rows, end.keys.From = []storetype.Row{last}, last.Key
	return end
}

// answer returns the result of a read, or nil if that depends on other rows.
func (e *rangeEnd) answer(r engine.Read) *Page {
	if r.In != e.in {
		return nil
	}
	isEmpty := len(e.rows) == 0 || bytes.Compare(r.Keys.From, e.keys.From) > 0
	switch {
	case r.Kind == engine.ReadRow && e.keys.Contains(r.Keys.From) && isEmpty:
		return new(Page)
	case r.Kind != engine.ReadRows || !bytes.Equal(r.Keys.To, e.keys.To) || r.Keys.To == nil:
		return nil
	case r.Keys.Reverse && !isEmpty: // the first row is known, and the next page would have any others
		return &Page{Rows: e.rows, More: true}
	case isEmpty && bytes.Compare(r.Keys.From, e.keys.From) >= 0:
		return new(Page)
	}
	return nil
}
