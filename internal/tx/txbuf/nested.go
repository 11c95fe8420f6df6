package txbuf

import "github.com/leatlog/leat/internal/engine"

// nestedRow is a row that a transaction wrote while the function of another transaction was
// running.
type nestedRow struct {
	in  engine.Partition
	key string
}

// NoteNested records the rows that inner writes, and their tables. inner commits on the goroutine
// of u's function, while that function runs. Writes that precede u's first read are visible to u,
// and cause no conflict.
func (u *Buffer) NoteNested(inner *Buffer) {
	if !u.HasRead() {
		return
	}
	for i := range inner.records {
		r := &inner.records[i]
		if !r.part.state.Table || len(u.nested) >= rowsReadMax {
			continue
		}
		if u.nested == nil {
			u.nested = make(map[nestedRow]string)
		}
		u.nested[nestedRow{r.part.to, string(r.Key)}] = r.Topic
	}
}

// ConflictWithNested returns a table in which u has read a row that a nested transaction wrote, or
// "". It must be called before EndReads.
func (u *Buffer) ConflictWithNested() (table string) {
	if len(u.nested) == 0 {
		return ""
	}
	ranges := u.rangesRead()
	for row, table := range u.nested {
		c, ranged := ranges[row.in]
		if r := u.rows.find(row.in, []byte(row.key)); ranged && c.Contains([]byte(row.key)) || r != nil && r.read != unread {
			return table
		}
	}
	return ""
}
