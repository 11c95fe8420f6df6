package txbuf

import (
	"bytes"
	"errors"
	"hash/maphash"
	"iter"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// A Buffer tracks up to rowsReadMax row reads individually, whose keys have up to readBytesMax. Beyond that, it depends on
// the whole partition of each further row. So a transaction can read any amount, and its commit stays small.
const rowsReadMax, readBytesMax = 10_000, 4 << 20

// errBehind is returned for a range read while Buffer.Behind is set, because the end offsets of
// that transaction are not known yet. The transaction's function must be run again.
var errBehind = errors.New("cannot read a range while the previous transaction is committing: retry the read")

// touchedRows indexes, by key, the table rows that a Buffer has read or written.
type touchedRows struct {
	seed maphash.Seed
	at   map[uint64]int32 // key hash to 1 + index in list of the last row with that hash
	list []touchedRow
	keys []byte // arena for the keys; keys added before it grew remain in its old arrays
}

type touchedRow struct {
	in  engine.Partition
	key []byte
	// read is the offset of the row that was read, -1 if the row did not exist, or unread. A value
	// below unread refers to a record of Buffer.Behind; see behind.
	read   base.Offset
	newest int32 // 1 + index of the latest record that writes the row, or 0
	number int32 // index in list
	other  int32 // 1 + index of another row with the same hash, or 0
}

const unread base.Offset = -2

// behind returns a placeholder for the offset, not yet known, of a record of Buffer.Behind.
func behind(record int32) base.Offset { return unread - 1 - base.Offset(record) }

// find returns the row with the given key, or nil.
func (t *touchedRows) find(in engine.Partition, key []byte) *touchedRow {
	if len(t.list) == 0 {
		return nil
	}
	for i := t.at[maphash.Bytes(t.seed, key)]; i > 0; {
		r := &t.list[i-1]
		if r.in == in && bytes.Equal(r.key, key) {
			return r
		}
		i = r.other
	}
	return nil
}

// add adds a row that is not present yet. It invalidates pointers to other rows.
func (t *touchedRows) add(in engine.Partition, key []byte) *touchedRow {
	if t.at == nil {
		t.seed, t.at = maphash.MakeSeed(), make(map[uint64]int32)
	}
	from := len(t.keys)
	t.keys = append(t.keys, key...)
	hash := maphash.Bytes(t.seed, key)
	t.list = append(t.list, touchedRow{in: in, key: t.keys[from:len(t.keys):len(t.keys)], read: unread, number: int32(len(t.list)), other: t.at[hash]})
	t.at[hash] = int32(len(t.list))
	return &t.list[len(t.list)-1]
}

func (t *touchedRows) reset() {
	clear(t.at)
	clear(t.list)
	t.list = t.list[:0]
	t.keys = make([]byte, 0, len(t.keys)) // the commit may still reference the old keys
}

// reads is the read set of a Buffer, apart from the individual rows in touchedRows. The commit is
// rejected if any of it has changed.
type reads struct {
	view          engine.Rows                      // nil before the first read
	single        int                              // number of rows tracked individually
	keyBytes      int                              // size of their keys
	ranges        map[engine.Partition]base.Offset // partitions that are tracked as a whole
	rangeRejected bool                             // errBehind was returned
	changed       bool                             // two reads of a row have differed
	tables        map[engine.Partition]*tableScans // by each table's first partition
	scans         int                              // number of scans in tables
	last          map[engine.Partition]storetype.LastRecord
}

// noteRow adds a row to the read set. A view that reads from a leader is no snapshot, so the row may
// differ from an earlier read.
func (u *Buffer) noteRow(p engine.Partition, key []byte, at base.Offset) {
	r := u.rows.find(p, key)
	if r != nil && r.read != unread {
		u.reads.changed = u.reads.changed || r.read != at
		return
	}
	if _, all := u.reads.ranges[p]; all {
		return
	}
	if r == nil {
		r = u.rows.add(p, key)
	}
	r.read = at
	u.reads.single++
	u.reads.keyBytes += len(key)
}

// beforeRow adds a row's partition to the read set if the row cannot be tracked individually. It must precede the read.
func (u *Buffer) beforeRow(p engine.Partition, key []byte) error {
	if u.reads.single < rowsReadMax && u.reads.keyBytes+len(key) <= readBytesMax {
		return nil
	}
	if r := u.rows.find(p, key); r != nil && r.read != unread {
		return nil
	}
	return u.noteRanges([]engine.Partition{p})
}

// noteRanges adds whole partitions to the read set, so that any further write to them is a conflict. It
// covers only later reads.
func (u *Buffer) noteRanges(parts []engine.Partition) error {
	var added []engine.Partition
	for _, p := range parts {
		if _, all := u.reads.ranges[p]; !all {
			added = append(added, p)
		}
	}
	if len(added) == 0 {
		return nil
	}
	if u.Behind != nil {
		u.reads.rangeRejected = true
		return errBehind
	}
	newest, err := engine.NewestOffsets(u.reads.view, added, nil)
	if err != nil {
		return err
	}
	if u.reads.ranges == nil {
		u.reads.ranges = make(map[engine.Partition]base.Offset)
	}
	for i, p := range added {
		u.reads.ranges[p] = newest[i]
	}
	return nil
}

// ReadAll adds whole partitions to the read set, and returns their last offsets in the view.
func (u *Buffer) ReadAll(parts []engine.Partition) (newest []base.Offset, err error) {
	if err := u.openView(parts); err != nil {
		return nil, err
	}
	if err := u.noteRanges(parts); err != nil {
		return nil, err
	}
	// A read-only transaction of a cluster keeps its own read set.
	if validated, ok := u.reads.view.(engine.ValidatedRows); ok {
		if err := validated.ReadAll(parts); err != nil {
			return nil, err
		}
	}
	for _, p := range parts {
		newest = append(newest, u.reads.ranges[p])
	}
	return newest, nil
}

// WrittenKeys returns the keys that u's records from an index on have written in some partitions. A key may occur repeatedly.
func (u *Buffer) WrittenKeys(parts []engine.Partition, from int) (keys [][]byte) {
	for i := from; i < len(u.records); i++ {
		if r := &u.records[i]; r.row >= 0 && slices.Contains(parts, r.part.to) {
			keys = append(keys, append([]byte{}, u.rows.list[r.row].key...))
		}
	}
	return keys
}

// Derived returns what a reader has derived from u's records, or else the result of create. u keeps it until a record is removed.
func (u *Buffer) Derived(reader any, create func() any) any {
	if u.derived == nil {
		u.derived = make(map[any]any)
	}
	if u.derived[reader] == nil {
		u.derived[reader] = create()
	}
	return u.derived[reader]
}

// appendReadSet appends the transaction's read set to seen. u.Behind must already be stored.
func (u *Buffer) appendReadSet(seen engine.Seen) engine.Seen {
	if u.reads.view != nil {
		u.asOf = u.reads.view.AsOf()
	} else if u.Behind != nil {
		u.asOf = u.Behind.asOf
	}
	asOf := u.asOf
	for i := range u.rows.list {
		r := &u.rows.list[i]
		if r.read == unread {
			continue
		}
		at := r.read
		if at < unread {
			record := &u.Behind.records[unread-1-at]
			at = u.Behind.stored.by[r.in].at + base.Offset(record.nth)
			asOf = min(asOf, u.Behind.asOf) // another writer may have changed the row before the view was created
		}
		seen.Rows = append(seen.Rows, engine.RowSeen{In: r.in, Key: r.key, Offset: at})
	}
	for p, c := range u.rangesRead() {
		seen.Ranges = append(seen.Ranges, engine.RangeSeen{In: p, RangeCondition: c})
	}
	for p, last := range u.reads.last {
		seen.Lasts = append(seen.Lasts, engine.LastSeen{In: p, LastRecord: last})
	}
	if asOf > 0 && (seen.AsOf == 0 || asOf < seen.AsOf) {
		seen.AsOf = asOf
	}
	return seen
}

// HasRead reports whether the transaction has read any rows.
func (u *Buffer) HasRead() bool { return u.reads.view != nil || u.reads.single > 0 }

// WantsRange reports whether a range read, or a read beyond the limits of beforeRow, failed because Behind is
// set.
func (u *Buffer) WantsRange() bool { return u.reads.rangeRejected }

// Fits reports whether the records are certain to fit in one batch per partition.
func (u *Buffer) Fits() bool {
	for _, p := range u.parts {
		if recordbatch.HeaderSize+p.bytes > p.state.MaxMessageBytes {
			return false
		}
	}
	return true
}

// Bytes returns a lower bound on the size of the records.
func (u *Buffer) Bytes() int { return u.bytes }

// EndReads closes the view and ends read tracking. If durable is set, it first blocks until the
// data that was read is durable. Callers set it when they use that data for anything but a commit.
func (u *Buffer) EndReads(durable bool) (err error) {
	if v := u.reads.view; v != nil {
		if durable {
			err = v.Durable()
		}
		err = errors.Join(err, v.Close())
	}
	u.reads, u.resume = reads{}, nil
	return err
}

// readView returns the transaction's view of the tables. It opens the partition first, as the view
// requires.
func (u *Buffer) readView(p engine.Partition) (engine.Rows, error) {
	_, err := p.Local()
	if errors.Is(err, engine.ErrNoReplica) {
		err = nil // another node has a replica
	}
	if err == nil && u.reads.view == nil && u.BeforeReads != nil {
		err = u.BeforeReads()
	}
	if err == nil && u.reads.view == nil {
		u.reads.view, err = u.View()
	}
	return u.reads.view, err
}

// openView is readView for several partitions.
func (u *Buffer) openView(parts []engine.Partition) error {
	for _, p := range parts {
		if _, err := u.readView(p); err != nil {
			return err
		}
	}
	return nil
}

// Get returns a row, whose bytes the caller owns. Its Offset is -1 if u or u.Behind wrote it.
func (u *Buffer) Get(p engine.Partition, key []byte) (row storetype.Row, ok bool, err error) {
	return u.GetBefore(len(u.records), p, key, nil)
}

// GetBefore is like Get, but ignores the records from index n on. If following is not nil, it is prefetched with the row.
func (u *Buffer) GetBefore(n int, p engine.Partition, key []byte, following iter.Seq[engine.Read]) (row storetype.Row, ok bool, err error) {
	if r := u.writeBefore(n, p, key); r > 0 {
		row = u.records[r-1].asRow()
		return row.Clone(), row.Value != nil, nil
	}
	if u.Behind != nil {
		if r := u.Behind.latestWrite(p, key); r > 0 {
			if err := u.beforeRow(p, key); err != nil {
				return row, false, err
			}
			row, at := u.Behind.records[r-1].asRow(), behind(r-1)
			if row.Value == nil {
				at = -1
			}
			u.noteRow(p, key, at)
			return row.Clone(), row.Value != nil, nil
		}
	}
	v, err := u.readView(p)
	if err == nil {
		err = u.beforeRow(p, key)
	}
	if err == nil && following != nil {
		err = v.Prefetch(engine.RowRead(p, key), following)
	}
	if err != nil {
		return row, false, err
	}
	row, ok, err = v.Row(p, key)
	if err != nil {
		return row, false, err
	}
	at := row.Offset
	if !ok {
		at = -1
	}
	u.noteRow(p, key, at)
	return row, ok, nil
}

// WroteSince reports whether a record with index n or higher writes a row. Expire does not count.
func (u *Buffer) WroteSince(n int, p engine.Partition, key []byte) bool {
	r := u.latestWrite(p, key)
	return int(r) > n && !u.records[r-1].expires
}

// asRow returns the row that the record writes. It shares the record's bytes.
func (r *placed) asRow() storetype.Row {
	return storetype.Row{Key: r.Key, Value: r.Value, Headers: r.Headers, Offset: -1, Timestamp: r.ms}
}

// latestWrite returns 1 + the index of the latest record that writes a row, or 0.
func (u *Buffer) latestWrite(p engine.Partition, key []byte) int32 {
	if r := u.rows.find(p, key); r != nil {
		return r.newest
	}
	return 0
}

// noteNewest makes the last record the latest write of its row.
func (u *Buffer) noteNewest() {
	n := int32(len(u.records))
	r := &u.records[n-1]
	row := u.rows.find(r.part.to, r.Key)
	if row == nil {
		row = u.rows.add(r.part.to, r.Key)
	}
	r.row, r.before, row.newest = row.number, row.newest, n
}

// Scan returns the rows in a key range from parts, which is indexed by partition number.
// The result does not reflect the transaction's later writes.
func (u *Buffer) Scan(parts []engine.Partition, keys storetype.KeyRange) (*Rows, error) {
	read, err := u.noteScan(parts, keys)
	if err != nil {
		return nil, err
	}
	u.puts.update(u.records)
	rows := &Rows{view: u.reads.view, keys: keys, read: read}
	for n, p := range parts {
		stored, merged := u.rowsWithWrites(p, keys)
		rows.add(int32(n), p, stored, merged)
	}
	return rows, nil
}

// Peek visits the rows of a range as the view has them, until visit returns false. It neither shows the writes that are yet to be
// committed, nor adds to the read set. The following reads share its round trip.
func (u *Buffer) Peek(read engine.Read, following iter.Seq[engine.Read], visit func(storetype.Row) bool) error {
	v, err := u.readView(read.In)
	if err != nil {
		return err
	}
	if err := v.Prefetch(read, following); err != nil {
		return err
	}
	for row, err := range v.Rows(read.In, read.Keys) {
		if err != nil || !visit(row) {
			return err
		}
	}
	return nil
}
