package console

import (
	"bytes"
	"context"
	"encoding/hex"
	"net/url"
	"slices"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// Pages of rows meet at a boundary between two keys. The parameter from selects the page that starts at a
// boundary, and to selects the page that ends there. Either costs one scan of rowsMax+1 rows.

// pageRange returns the keys with a prefix that a page scans, and the boundary that its query names, if any.
func pageRange(prefix []byte, q url.Values) (keys tableapi.Range, boundary []byte, err error) {
	all := leat.Prefix(prefix)
	keys = tableapi.Range{From: all.From, To: all.To, Reverse: q.Get("to") != ""}
	text := q.Get("from")
	if keys.Reverse {
		text = q.Get("to")
	}
	switch boundary, err = hex.DecodeString(text); {
	case text == "":
		return keys, nil, nil
	case err != nil || !bytes.HasPrefix(boundary, prefix):
		return keys, nil, badRequest("%q is not a valid position to continue from. Search again.", text)
	case keys.Reverse:
		keys.To = boundary
	default:
		keys.From = boundary
	}
	return keys, boundary, nil
}

// browse sets the rows of a page, in key order, and the links to the adjacent pages.
func (c *Console) browse(ctx context.Context, table *adminclient.Table, d *tableData, keys tableapi.Range, start []byte) error {
	var last, end []byte // end is the boundary at which the scan stops, if more rows follow
	reader := c.rowReader(d.Topic, d.Shapes)
	err := table.Scan(ctx, keys, rowsMax+1, func(rows []tableapi.Row) error {
		for i := range rows {
			if len(d.Rows) == rowsMax {
				end = boundaryBetween(last, rows[i].Key)
				break
			}
			r := reader.read(ctx, d.Topic.Name, &rows[i].Record)
			shown := r.row(rows[i].Partition)
			if d.Encoding != adminclient.AutoKeys { // as the user types keys
				shown.Key = newKeyPreview([]byte(d.Keys.Format(r.Key)))
				shown.Key.Bytes = len(r.Key)
			}
			d.Rows, last = append(d.Rows, shown), r.Key
		}
		return nil
	})
	if keys.Reverse {
		slices.Reverse(d.Rows)
		start, end = end, start
	}
	d.Previous, d.Next = d.link("to", start), d.link("from", end)
	return err
}

// boundaryBetween returns the shortest key above the lower of two keys that is not above the higher. It keeps
// addresses short, even if keys are long.
func boundaryBetween(a, b []byte) []byte {
	if bytes.Compare(a, b) > 0 {
		a, b = b, a
	}
	n := 0
	for n < len(a) && a[n] == b[n] {
		n++
	}
	return b[:min(n+1, len(b))]
}

// link returns the URL of the page on one side of a boundary, or "" without a boundary.
func (d *tableData) link(side string, boundary []byte) string {
	if len(boundary) == 0 {
		return ""
	}
	return link("table", "topic", d.Topic.Name, "match", "prefix", "key", d.Key, "encoding", string(d.Encoding), side, hex.EncodeToString(boundary))
}
