package txbuf

import (
	"bytes"
	"iter"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// scanStart is the bound at which scans of a partition start.
type scanStart struct {
	in                 engine.Partition
	bound              string
	unbounded, reverse bool
}

// rowsWithWrites returns the range that it reads from the view, and the rows of a partition as the records so far leave them.
// u.puts must be current.
//
// A function that keeps deleting the first row of a range would step over all those rows in each scan.
// So u.resume has, for the start of a scan, the bound up to which the transaction has replaced or deleted
// every stored row.
func (u *Buffer) rowsWithWrites(p engine.Partition, keys storetype.KeyRange) (storetype.KeyRange, iter.Seq2[storetype.Row, error]) {
	puts, records := u.puts.roots[p], len(u.records)
	rest := keys
	bound := &rest.From
	if keys.Reverse {
		bound = &rest.To
	}
	start := scanStart{p, string(*bound), *bound == nil, keys.Reverse}
	if resume, ok := u.resume[start]; ok {
		*bound = resume
	}
	stored := u.reads.view.Rows(p, rest)
	return rest, func(yield func(storetype.Row, error) bool) {
		next := puts.first(keys, nil)
		// putsThrough yields the puts up to and including key, or all remaining puts if key is nil.
		putsThrough := func(key []byte) bool {
			for ; next != nil && (key == nil || keys.Compare(next.key, key) <= 0); next = puts.first(keys, next.key) {
				if !yield(u.records[next.record].asRow().Clone(), nil) {
					return false
				}
			}
			return true
		}
		leading := true // every stored row so far has been written
		// The stored rows and the transaction's own puts are merged in key order. A stored row that the transaction has
		// written is skipped: it is either deleted, or putsThrough yields its new value.
		for r, err := range stored {
			if err != nil {
				yield(r, err)
				return
			}
			written := u.writeBefore(records, p, r.Key) > 0
			leading = leading && written
			if leading {
				u.resumeAfter(start, r.Key)
			}
			if !putsThrough(r.Key) || !written && !yield(r, nil) {
				return
			}
		}
		putsThrough(nil)
	}
}

// resumeAfter makes the later scans from start skip the stored rows through key.
func (u *Buffer) resumeAfter(start scanStart, key []byte) {
	if u.resume == nil || len(u.resume) > scansMax {
		u.resume = make(map[scanStart][]byte)
	}
	if start.reverse {
		u.resume[start] = append([]byte{}, key...)
	} else {
		u.resume[start] = append(bytes.Clone(key), 0)
	}
}

// writeBefore is latestWrite among the records with an index below n.
func (u *Buffer) writeBefore(n int, p engine.Partition, key []byte) int32 {
	r := u.latestWrite(p, key)
	for int(r) > n {
		r = u.records[r-1].before
	}
	return r
}
