package server

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
)

const (
	// readerBytes is the memory of a reader, and readersMax their number in one feed.
	readerBytes, readersMax = 512, 100_000
	// offsetsDelay is how long, in real time, changed offsets wait for a result that they can accompany.
	offsetsDelay = 100 * time.Millisecond
)

// feed has the readers of one consumer or watcher. A Fetch call waits for all of them, and holds no memory meanwhile.
type feed struct {
	resource
	wake    chan struct{} // signaled by the readers; capacity 1, never closed
	byID    map[uint64]*reader
	order   []*reader // the least recently served comes first
	charged int       // the highest number of readers so far
}

type reader struct {
	protocol.ReaderChange // the last one; From is -1 once it is answered
	at                    engine.Reader
	err                   error // why at is nil
	sent                  protocol.Offsets
}

func (r *reader) close() {
	if r.at != nil {
		r.at.Close()
		r.at = nil
	}
}

func (c *call) openFeed(*none) (none, error) {
	f := &feed{wake: make(chan struct{}, 1), byID: make(map[uint64]*reader)}
	return none{}, f.keep(c, f, func() {
		for _, r := range f.byID {
			r.close()
		}
	})
}

// fetch applies the changes even if it is canceled, which is how a client ends the wait.
func (c *call) fetch(q *protocol.FetchRequest) ([]protocol.Fetched, error) {
	f, err := acquire[*feed](c, q.Feed)
	if err != nil {
		return nil, err
	}
	defer f.done()
	if err := f.change(q.Changes); err != nil {
		return nil, err
	}
	_, limit := c.Conn.Limits()
	limit = min(q.MaxBytes, limit, protocol.FetchBytesMax)
	var offsetsDue <-chan time.Time
	for due := false; ; {
		ready := limit > 0 && slices.ContainsFunc(f.order, (*reader).ready)
		if ready && (c.Conn.Throttle(c.Ctx, access.ConsumerBytes) != nil || c.Reserve(limit) != nil) {
			return nil, nil // canceled
		}
		var list []protocol.Fetched
		if ready {
			list = f.read(limit)
		}
		if due || len(list) > 0 || slices.ContainsFunc(f.order, func(r *reader) bool { return r.Report }) {
			return f.appendOffsets(list), nil
		}
		if err := c.Reserve(0); err != nil {
			return nil, err
		}
		if offsetsDue == nil && slices.ContainsFunc(f.order, (*reader).moved) {
			offsetsDue = time.After(offsetsDelay)
		}
		select {
		case <-f.wake:
		case <-offsetsDue:
			due = true
		case <-c.Ctx.Done():
			return nil, nil
		}
	}
}

func (f *feed) change(changes []protocol.ReaderChange) error {
	if len(changes) > protocol.ReaderChangesMax {
		return malformed("fetch has %d changes", len(changes))
	}
	defer func() { f.order = slices.DeleteFunc(f.order, func(r *reader) bool { return r.Close }) }()
	for _, q := range changes {
		r := f.byID[q.Reader]
		if r == nil {
			if err := f.makeRoom(); err != nil {
				return err
			}
			q.MaxBytes = min(max(q.MaxBytes, 1), protocol.FetchBytesMax)
			r = &reader{ReaderChange: q}
			f.byID[q.Reader], f.order = r, append(f.order, r)
		}
		r.From, r.Report, r.Close = q.From, r.Report || q.Report, q.Close
		if r.Close {
			delete(f.byID, q.Reader)
			r.close()
		} else if r.at == nil {
			if p := f.authorize(r); p != nil {
				r.at, r.err = p.At.Reader(f.wake, r.MaxBytes, r.Committed)
			}
		}
	}
	return nil
}

func (f *feed) makeRoom() error {
	switch {
	case len(f.byID) < f.charged:
		return nil
	case f.charged == readersMax:
		return fmt.Errorf("%w: a consumer of a dialed Log has at most %d partitions", errors.ErrUnsupported, readersMax)
	}
	err := f.owner.Charge(readerBytes)
	if err == nil {
		f.charged++
	}
	return err
}

// authorize returns a reader's partition, or closes the reader and returns nil. ACLs can change at any time.
func (f *feed) authorize(r *reader) *catalog.Partition {
	p, err := f.owner.partition(aclRead, r.In)
	if err != nil {
		r.close()
		r.err = err
	}
	return p
}

// ready reports whether the reader's request may have a result.
func (r *reader) ready() bool {
	if r.From < 0 || r.at == nil {
		return r.From >= 0
	}
	if r.at.AtEnd(r.From) {
		return false
	}
	first, open := r.at.Unstable()
	return !open || r.From < first || r.From > r.at.HighWatermark()
}

// read returns results of about limit bytes.
func (f *feed) read(limit int) (list []protocol.Fetched) {
	size, served := 0, 0
	for i := 0; i < len(f.order) && size < limit; i++ {
		r := f.order[i]
		if !r.ready() {
			continue
		}
		result := protocol.Fetched{Reader: r.Reader, From: r.From, Next: r.From}
		if r.at == nil || f.authorize(r) == nil {
			result.Err = r.err
		} else {
			size += f.readInto(&result, r, min(r.MaxBytes, limit-size))
		}
		if result.IsResult() {
			r.From, r.Report, r.sent = -1, false, r.offsets()
			result.Offsets = r.sent
			list, size, served = append(list, result), size+128, i+1
		}
	}
	if size >= limit {
		f.order = append(f.order[served:], f.order[:served]...)
	}
	f.owner.Conn.Charge(access.ConsumerBytes, float64(size))
	return list
}

// readInto reads once, and returns the bytes.
func (f *feed) readInto(result *protocol.Fetched, r *reader, maxBytes int) int {
	got := storetype.Fetch{Committed: r.Committed}
	err := r.at.Read(&got, r.From, maxBytes)
	result.TombstonesFrom = r.at.TombstonesFrom()
	compactedTo := r.at.CompactedTo()
	switch bad, corrupt := errors.AsType[*storetype.CorruptBatchError](err); {
	case len(got.Batches) > 0: // the next read has the error
		for _, b := range got.Batches {
			result.Batches = append(result.Batches, b)
		}
		h, err := recordbatch.ParseHeader(got.Batches[len(got.Batches)-1])
		result.Aborted, result.Next, result.Err = got.Aborted, h.NextOffset(), err
	case errors.Is(err, storetype.ErrDownloading): // the reader signals later
	case corrupt:
		result.Next, result.Err = r.at.NextBatch(bad.Offset)
		if result.Err == nil {
			result.Err = err
		}
	case err != nil:
		result.Err = err
	default: // compaction has left a gap, or the reader has changed its source
		result.Next = got.HighWatermark
		if r.Committed {
			result.Next = min(result.Next, got.LastStable)
		}
		base.Signal(f.wake)
	}
	result.SetCompactedTo(compactedTo)
	return got.Bytes
}

func (r *reader) offsets() protocol.Offsets {
	if r.at == nil {
		return r.sent
	}
	o := protocol.Offsets{OffsetRange: protocol.OffsetRange{Low: r.at.LogStart(), High: r.at.HighWatermark()}}
	o.Stable = o.High
	if first, open := r.at.Unstable(); open {
		o.Stable = min(o.Stable, first)
	}
	return o
}

func (r *reader) moved() bool { return r.offsets() != r.sent }

// appendOffsets adds the offsets that the client has asked for, or that have changed. They keep its lag current.
func (f *feed) appendOffsets(list []protocol.Fetched) []protocol.Fetched {
	for _, r := range f.order {
		if r.Report || r.moved() && f.authorize(r) != nil {
			r.Report, r.sent = false, r.offsets()
			list = append(list, protocol.Fetched{Reader: r.Reader, Offsets: r.sent, From: r.From, Next: r.From})
		}
	}
	return list
}
