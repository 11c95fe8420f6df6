package produce

import "github.com/leatlog/leat/internal/engine"

// nestedRow is a row that an update wrote while the function of another one was running.
type nestedRow struct {
	in  engine.Partition
	key string
}

// NoteNested records the rows that inner writes, with their tables. inner is committed while the function of u
// runs, on its goroutine. Writes before the first read of u are visible to it, and cause no conflict.
func (u *Update) NoteNested(inner *Update) {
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

// ConflictWithNested returns a table in which u has read what a nested update wrote, or "". It must be called
// before EndReads.
func (u *Update) ConflictWithNested() (table string) {
	for row, table := range u.nested {
		_, ranged := u.reads.ranges[row.in]
		if r := u.rows.find(row.in, []byte(row.key)); ranged || r != nil && r.read != unread {
			return table
		}
	}
	return ""
}
