package stream

import (
	"slices"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/tx/update"
)

// Tx is a stream as a transaction sees it.
//
// It finds the stored events with update.Tx.Peek, which neither shows the writes that are yet to be committed nor adds to the read
// set. It then looks up the following versions one by one, which does both.
type Tx struct {
	*Stream
	tx *update.Tx
	// err is the error of the first read that has failed. Later reads find nothing.
	err error
}

// In returns the stream in a transaction.
func (s *Stream) In(tx *update.Tx) *Tx { return &Tx{Stream: s, tx: tx} }

// peek visits stored rows. The following reads share its round trip.
func (t *Tx) peek(read engine.Read, visit func(storetype.Row) bool, following ...engine.Read) {
	if t.err == nil {
		t.err = t.tx.Peek(t.table, t.partition, read, slices.Values(following), visit)
	}
}

// peekVersion returns the version of the first stored row that a scan finds, or 0.
func (t *Tx) peekVersion(scan engine.Read, following ...engine.Read) (version int64) {
	scan.OnlyFirst, scan.Keys.Wanted = true, 1
	t.peek(scan, func(row storetype.Row) bool {
		version = streamkey.Version(row.Key)
		return false
	}, following...)
	return version
}

// peekLast returns the version of the last stored row, or 0 if that is below from.
func (t *Tx) peekLast(from int64, following ...engine.Read) int64 {
	scan := t.scanFrom(from)
	scan.Keys.Reverse = true
	return t.peekVersion(scan, following...)
}

func (t *Tx) get(key []byte) (r engine.Record, ok bool) {
	if t.err == nil {
		r, ok, t.err = t.tx.GetRow(t.table, key, false)
	}
	return r, ok
}

func (t *Tx) has(version int64) bool {
	_, ok := t.get(t.keys.Key(version))
	return ok
}

func (t *Tx) deletion() (d deletion) {
	marker, ok := t.get(t.markerKey)
	if ok {
		d, t.err = deletionOf(marker)
	}
	return d
}

// load returns the stream's State. If the stream is at the expected version, that takes at most one round trip.
func (t *Tx) load(expected int64) State {
	from := max(expected, 1)
	stored := t.peekLast(from, t.lookUpMarker())
	deleted := t.deletion().version
	mayEndEarlier := stored == 0 && deleted+1 < from
	if mayEndEarlier {
		stored = t.peekLast(deleted + 1)
	}
	return State{Version: t.lastAfter(max(stored, deleted)), Deleted: deleted}
}

// lastAfter returns the stream's version, given one that it has reached. Any events beyond that are yet to be committed. To pass n
// of them takes about 2*log2(n) lookups, which include that of the missing row after the last.
func (t *Tx) lastAfter(version int64) int64 {
	step := int64(1)
	for ; t.has(version + step); step *= 2 {
		version += step
	}
	for step /= 2; step > 0; step /= 2 {
		if t.has(version + step) {
			version += step
		}
	}
	return version
}

// isDeleting reports whether the latest deletion has events left.
func (t *Tx) isDeleting(s State) bool {
	return s.Deleted > 0 && s.Version == s.Deleted && t.has(s.Deleted-1)
}

// Append adds events to the stream if it is at the expected version, and returns its new version.
func (t *Tx) Append(expected int64, values [][]byte) (int64, error) {
	s := t.load(expected)
	var rejection error
	switch {
	case expected != Any && expected != s.Version:
		rejection = t.mismatch(expected, s)
	case len(values) > 0 && t.isDeleting(s):
		rejection = ErrDeleting
	}
	if t.err != nil {
		return 0, t.err
	}
	if rejection != nil {
		return 0, rejection
	}
	if len(values) == 0 {
		return s.Version, nil
	}
	events := make([]engine.Record, len(values))
	for i, value := range values {
		events[i] = engine.Record{Topic: t.table.Topic.Name, Key: t.keys.Key(s.Version + 1 + int64(i)), Value: value}
	}
	if err := t.tx.ProduceOwn(t.table, events...); err != nil {
		return 0, err
	}
	return s.Version + int64(len(events)), nil
}

// mismatch returns the error for a stream that is not at the expected version. After a *VersionError, a caller reads the events
// that it lacks and tries again, which a gap would make pointless.
func (t *Tx) mismatch(expected int64, s State) error {
	isBehind := s.Deleted <= expected && expected < s.Version
	if isBehind && !t.has(expected+1) {
		return gapError(t.partition, expected)
	}
	return t.versionError(expected, s)
}

// Read is Stream.Read in the transaction.
func (t *Tx) Read(after int64, yield Yield) error {
	err := t.newReader(after, yield).catchUp(t.readPage)
	if err != errBeyondEnd {
		return unlessLoopEnded(err)
	}
	actual := t.load(Any)
	if t.err != nil {
		return t.err
	}
	return t.versionError(after, actual)
}

// readPage reads the events from a version on. The last page includes those that are yet to be committed.
func (t *Tx) readPage(from int64) (p page, _ error) {
	t.peek(t.scanFrom(from), p.add, t.lookUpMarker())
	p.deleted = t.deletion()
	p.isLast = !p.isFull()
	if !p.isLast {
		return p, t.err
	}
	next := max(from, p.deleted.version+1)
	if len(p.rows) > 0 {
		next = max(next, streamkey.Version(p.rows[len(p.rows)-1].Key)+1)
	}
	for ; ; next++ {
		r, ok := t.get(t.keys.Key(next))
		if !ok {
			return p, t.err
		}
		p.add(storetype.Row{Key: r.Key, Value: r.Value, Headers: r.Headers, Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli()})
	}
}
