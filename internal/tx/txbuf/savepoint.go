package txbuf

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// A Savepoint separates the transactions that share a Buffer. Undo must not pass it, and Reset
// invalidates it. The zero value is the start.
type Savepoint struct {
	records, rows, bytes int
	reads                reads
}

// Savepoint returns the current end of u.
func (u *Buffer) Savepoint() Savepoint {
	return Savepoint{len(u.records), len(u.rows.list), u.bytes, u.reads}
}

// BytesSince returns the growth of Bytes since a savepoint.
func (u *Buffer) BytesSince(s *Savepoint) int { return u.bytes - s.bytes }

// StoreUntil commits the part of u before a savepoint, by passing it to store. u remains usable, with the
// same view. Its next commit omits the stored records, and requires that their rows have not changed since.
// u must not become another Buffer's Behind.
//
// The first commit may also depend on ranges that were read after the savepoint. The next one conflicts
// with the first if it depends on a range that includes a stored record. It depends on the scans before
// the savepoint only if there is also one after it.
func (u *Buffer) StoreUntil(s *Savepoint, store func(*Buffer) error) error {
	head := *u
	head.records, head.rows.list, head.reads = u.records[:s.records], u.rows.list[:s.rows], s.reads
	if err := store(&head); err != nil {
		return err
	}
	if u.reads.scans == s.reads.scans {
		u.reads.tables, u.resume = nil, nil
	}
	counts := make(map[*part]base.Offset)
	for ; u.skip < s.records; u.skip++ {
		r := &u.records[u.skip]
		at := head.stored.by[r.part.to].at + counts[r.part]
		counts[r.part]++
		if r.Value == nil {
			at = -1
		}
		if r.row >= 0 {
			u.rows.list[r.row].read = at
		}
	}
	return nil
}

// NearSizeLimit reports whether u, or one of its batches, has less free space than the given number of
// bytes or than a quarter of its limit.
func (u *Buffer) NearSizeLimit(bytes int) bool {
	near := func(size, limit int) bool { return limit-size < max(bytes, limit/4) }
	for _, p := range u.parts {
		if near(recordbatch.HeaderSize+p.bytes, p.state.MaxMessageBytes) {
			return true
		}
	}
	return near(u.bytes, BytesMax)
}

// NearCountLimit reports whether u has half of the records that it can hold, or has read half of the rows that it can track individually.
func (u *Buffer) NearCountLimit() bool {
	return len(u.records) >= RecordsMax/2 || u.reads.single >= rowsReadMax/2 || u.reads.keyBytes >= readBytesMax/2
}
