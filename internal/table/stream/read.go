package stream

import (
	"context"
	"errors"
	"math"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/remoterows"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
)

// A page ends with the row that reaches one of these limits.
const pageRowsMax, pageBytesMax = 4096, 1 << 20

// Yield gets an event, or a tombstone for a deletion, and reports whether the read continues. It owns the record's bytes.
type Yield func(version int64, r engine.Record) bool

// page has consecutive rows.
type page struct {
	rows  []storetype.Row
	bytes int
	// deleted is at least as new as the first rows.
	deleted deletion
	// isLast is set if no event followed the rows.
	isLast bool
}

// add adds a row, and reports whether another one fits.
func (p *page) add(row storetype.Row) bool {
	p.rows = append(p.rows, row)
	p.bytes += recordbatch.RecordSizeMax(row.Key, row.Value, row.Headers)
	return !p.isFull()
}

func (p *page) isFull() bool { return len(p.rows) >= pageRowsMax || p.bytes >= pageBytesMax }

// fill adds the first rows of a range.
func (p *page) fill(view engine.Rows, read engine.Read) error {
	for row, err := range view.Rows(read.In, read.Keys) {
		if err != nil || !p.add(row) {
			return err
		}
	}
	return nil
}

// errLoopEnded unwinds a reader whose caller has left the loop.
var errLoopEnded = errors.New("leat: loop ended")

func unlessLoopEnded(err error) error {
	if err == errLoopEnded {
		return nil
	}
	return err
}

// errBeyondEnd means that a read starts after a version that the stream has not reached.
var errBeyondEnd = errors.New("leat: the stream has not reached the version")

// reader yields each version of a stream once, in order.
type reader struct {
	*Stream
	yield Yield
	at    int64 // the last version that was yielded, or at which the read starts
	// isReached is set once the stream is known to have had that version.
	isReached bool
}

func (s *Stream) newReader(after int64, yield Yield) *reader {
	return &reader{Stream: s, yield: yield, at: after, isReached: after == 0}
}

// catchUp yields the pages up to the last.
func (r *reader) catchUp(readPage func(from int64) (page, error)) error {
	for {
		from := r.at
		if r.isReached {
			from++
		}
		p, err := readPage(from)
		if err != nil {
			return err
		}
		before := r.at
		err = r.yieldPage(&p)
		// Another process sends a long page in parts. If the stream is deleted in between, rows are missing from the later
		// parts, and the marker of the next page explains that. A gap at the start of a page is real.
		if errors.Is(err, ErrGap) && r.at > before {
			continue
		}
		if err != nil || p.isLast {
			return err
		}
	}
}

func (r *reader) yieldPage(p *page) error {
	r.isReached = r.isReached || p.deleted.version >= r.at || len(p.rows) > 0
	if !r.isReached {
		return errBeyondEnd
	}
	if p.deleted.version > r.at {
		tombstone := p.deleted.marker
		tombstone.Key, tombstone.Value = r.keys.Key(p.deleted.version), nil
		if err := r.emit(p.deleted.version, tombstone); err != nil {
			return err
		}
	}
	for _, row := range p.rows {
		version := streamkey.Version(row.Key)
		if version <= r.at {
			continue
		}
		if version > r.at+1 {
			return gapError(r.partition, r.at)
		}
		if err := r.emit(version, r.record(row)); err != nil {
			return err
		}
	}
	return nil
}

func (r *reader) emit(version int64, record engine.Record) error {
	r.at = version
	if !r.yield(version, record) {
		return errLoopEnded
	}
	return nil
}

// Read yields the latest deletion, if it follows a version, and then the events that follow both. It returns a *VersionError if
// the stream has not reached that version.
func (s *Stream) Read(ctx context.Context, after int64, yield Yield) error {
	return unlessLoopEnded(s.newReader(after, yield).readStored(ctx))
}

// readStored is catchUp outside a transaction. It omits the events that are appended meanwhile, so that a slow loop ends.
func (r *reader) readStored(ctx context.Context) error {
	newest := base.Offset(math.MaxInt64)
	err := r.catchUp(func(from int64) (page, error) { return r.readPage(ctx, from, &newest) })
	if err != errBeyondEnd {
		return err
	}
	state, err := r.State(ctx)
	if err != nil {
		return err
	}
	return r.versionError(r.at, state)
}

// readPage reads the events from a version on, up to the offset newest. The first page that is not the last sets that offset.
func (s *Stream) readPage(ctx context.Context, from int64, newest *base.Offset) (p page, _ error) {
	scan := s.scanFrom(from)
	err := s.table.ReadPartition(ctx, s.partition, []engine.Read{scan, s.lookUpMarker()}, func(view engine.Rows) (err error) {
		if err := p.fill(view, scan); err != nil {
			return err
		}
		p.deleted, err = s.readDeletion(view)
		// A page that has come in parts can end early, if a deletion has removed the rest. Only the next page shows that.
		p.isLast = remoterows.FitsFirstPage(len(p.rows), p.bytes)
		if err == nil && !p.isLast && *newest == math.MaxInt64 {
			*newest, err = view.Newest(scan.In)
		}
		return err
	})
	for i, row := range p.rows {
		if row.Offset > *newest {
			p.rows, p.isLast = p.rows[:i], true
			break
		}
	}
	return p, err
}
