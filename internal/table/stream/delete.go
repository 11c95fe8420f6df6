package stream

import (
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/tx/update"
)

// progress is how far one call has come with a deletion.
type progress struct {
	version int64 // of the deletion, or 0 before the first transaction
	next    int64 // no version below it has a row
	isDone  bool
}

// Delete deletes the stream's events, or completes the deletion that an earlier call has begun. The caller must have entered
// the Log's calls.
func (s *Stream) Delete(ctx context.Context, updates *update.Runner) error {
	return s.continueDeletion(ctx, updates, progress{})
}

// On a full disk, the tombstones of a long stream use up the reserve, and then free space with the rows that they delete. A deletion
// that has made progress waits for that in up to diskPausesMax pauses of real time.
const diskPause, diskPausesMax = time.Second, 30

func (s *Stream) continueDeletion(ctx context.Context, updates *update.Runner, done progress) error {
	for pausesLeft := 0; !done.isDone; {
		var next progress
		err := updates.Update(ctx, func(tx *update.Tx) (err error) {
			next, err = s.In(tx).deleteSome(done, s.tombstonesPerCommit())
			return err
		})
		switch {
		case err == nil:
			done, pausesLeft = next, diskPausesMax
		case errors.Is(err, storetype.ErrDiskFull) && pausesLeft > 0:
			pausesLeft--
			_ = base.Sleep(ctx, base.SystemClock{}, diskPause) // Update checks the context
		default:
			return err
		}
	}
	return nil
}

// tombstonesPerCommit returns a number of tombstones that takes half of a batch. The rest is for the marker and the announcement.
func (s *Stream) tombstonesPerCommit() int64 {
	const bytesBesideKey = 24
	batchBytes := min(s.table.Topic.Config().MaxMessageBytes, txbuf.BytesMax/4)
	return int64(max(1, batchBytes/2/(len(s.keys.Key(1))+bytesBesideKey)))
}

// Delete is Stream.Delete in one transaction.
func (t *Tx) Delete() error {
	_, err := t.deleteSome(progress{}, txbuf.RecordsMax+1) // a stream that it leaves unfinished fails as too large
	return err
}

// deleteSome continues a deletion with up to limit tombstones, and returns the progress that the commit will make.
func (t *Tx) deleteSome(p progress, limit int64) (progress, error) {
	s := t.load(Any)
	first := t.firstRow(s, p.next)
	if t.err != nil {
		return p, t.err
	}
	var records []engine.Record
	add := func(r engine.Record) {
		r.Topic = t.table.Topic.Name
		records = append(records, r)
	}
	switch {
	case p.version != 0 && s.Version != p.version: // another call has completed the deletion, and the stream has continued
		return progress{isDone: true}, nil
	case s.Version > s.Deleted:
		p.version = s.Version + 1
		add(engine.Record{Key: t.markerKey, Value: []byte{}, Headers: streamkey.DeletionHeaders(p.version)})
	case first <= s.Deleted:
		p.version = s.Deleted
	default:
		return progress{isDone: true}, nil
	}
	p.next = min(first+limit, p.version)
	for version := first; version < p.next; version++ {
		add(engine.Record{Key: t.keys.Key(version)})
	}
	p.isDone = p.next == p.version
	if p.isDone {
		add(engine.Record{Key: t.keys.Key(p.version), Headers: streamkey.DeletionHeaders(p.version)})
	}
	return p, t.tx.ProduceOwn(t.table, records...)
}

// firstRow returns a version below which the stream has no row. It is above the latest deletion unless that has left rows. No row
// is below from, which spares the scan the tombstones of earlier transactions.
//
// It scans, because a salvage can bring back any deleted row, and remove any other.
func (t *Tx) firstRow(s State, from int64) int64 {
	from = max(from, 1)
	if s.Deleted == 0 {
		return from
	}
	stored := t.peekVersion(t.scanFrom(from))
	hasOldRow := stored > 0 && stored <= s.Deleted && t.has(stored)
	if hasOldRow || t.isDeleting(s) {
		return max(from, stored)
	}
	return s.Deleted + 1
}
