package mirror

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

const (
	// roundEntriesMax bounds the entries of a round.
	roundEntriesMax = 16 << 10
	// heldBytesMax bounds the memory of a round whose records have many headers, or which Map has shortened.
	heldBytesMax = 2 * windowMax
	// Upper bounds on what the encoding adds to a record in a batch of its own, and to each header.
	recordOverhead, headerOverhead = 256, 10
	// copyOverhead is what the encoding and the origin header usually add to a record.
	copyOverhead = 64
)

// round is the records that are sent together.
type round struct {
	entries []*entry // those beyond the length are reused
	sent    int      // entries with a record to send
	bytes   int
	held    int  // bytes of the source records and of decoded headers
	largest int  // bytes of one record
	last    bool // no further round may join the transaction
	pending sync.WaitGroup

	// deadline, if not zero, is when the round is abandoned, because the target would soon delete a record on arrival.
	deadline time.Time

	// halted, if not nil, is a cursor that fails with haltErr after the round.
	halted  *cursor
	haltErr error

	headers []leat.Header // scratch space
}

// entry moves a cursor forward, past one record or past offsets that have none.
type entry struct {
	cursor *cursor
	next   int64  // the source offset after the entry
	read   bool   // the source has a record at next-1
	sum    uint32 // of that record
	millis uint32 // the lower half of its timestamp
	send   bool   // record is its copy
	bytes  int
	record kgo.Record
	origin [56]byte // backs the origin header

	err     error // the result, once the round is sent
	promise func(*kgo.Record, error)
}

func (r *round) reset() {
	for _, e := range r.entries {
		clear(e.record.Headers)
		e.record = kgo.Record{Headers: e.record.Headers[:0]} // releases the fetched data
		if cap(e.record.Headers) > 8 {
			e.record.Headers = nil
		}
	}
	*r = round{entries: r.entries[:0]}
}

// hasSpace reports whether the round may take another record. The overhead counts while the link limits the window.
func (r *round) hasSpace(w *window) bool {
	return r.bytes < w.bytes && (w.bytes == w.max || r.wireBytes() < w.bytes) && r.held < heldBytesMax && len(r.entries) < roundEntriesMax
}

// wireBytes estimates the size of the round's batches before compression.
func (r *round) wireBytes() int { return r.bytes + r.sent*copyOverhead }

// sendBy makes the deadline no later than t.
func (r *round) sendBy(t time.Time) {
	if r.deadline.IsZero() || t.Before(r.deadline) {
		r.deadline = t
	}
}

func (r *round) add(cur *cursor, next int64) *entry {
	r.entries = slices.Grow(r.entries, 1)[:len(r.entries)+1]
	e := r.entries[len(r.entries)-1]
	if e == nil {
		e = new(entry)
		e.promise = func(_ *kgo.Record, err error) {
			e.err = err
			r.pending.Done()
		}
		r.entries[len(r.entries)-1] = e
	}
	e.cursor, e.next, e.read, e.send, e.err = cur, next, false, false, nil
	return e
}

// fill starts a round with the chunks that are at hand. done has the earlier rounds of the transaction.
func (c *copier) fill(ctx context.Context, done *progress) {
	r := &c.round
	r.reset()
	for ch := c.poll(ctx); ch != nil; ch = c.poll(ctx) {
		cur := ch.cursor
		searchEnd, isFirst := cur.searchEnd(), len(r.entries) == 0 && len(done.counts) == 0
		// The search for a rejected record must fail no other partition, and verifyQueue needs all progress settled.
		r.last = searchEnd > 0 && !isFirst || ch.failed != nil || ch.dials > cur.sourceDials || !cur.state.Allows(ch.end)
		if r.last {
			return
		}
		ended, err := c.take(ctx, ch, searchEnd)
		if ended {
			c.pop()
		}
		if err != nil {
			r.halted, r.haltErr = cur, err
		}
		r.last = err != nil || searchEnd > 0
		if r.last || !ended {
			return
		}
	}
}

// take adds the records of a chunk to the round, up to the offset end if that is not 0. It reports whether the chunk has ended.
func (c *copier) take(ctx context.Context, ch *chunk, end int64) (ended bool, err error) {
	r, cur, from := &c.round, ch.cursor, ch.reader
	batchBytes := int(cur.route.target.batchBytes())
	began, now, backlogBytes := time.Now(), cur.route.now(c.wall), cur.route.backlogBytesMax()
	var target echoReader
	if from.next == ch.from {
		c.noteFetch(ch)
	}
	for r.hasSpace(&c.window) && (end == 0 || from.next < end) {
		passed := from.next
		rec := from.read()
		if from.gap && !ch.gapChecked { // before the round has an entry beyond the gap, in case the check fails
			ch.gapChecked = true
			if err := c.checkGap(ctx, ch, passed); err != nil {
				return true, err
			}
		}
		if rec == nil {
			if from.next > passed {
				r.add(cur, from.next)
			} else if from.next == ch.from && from.next >= ch.data.LastStableOffset && from.err == nil {
				c.clearFault(cur) // there is nothing to copy
			}
			if from.next >= ch.data.LastStableOffset {
				cur.backlog = backlog{}
			}
			return true, c.source.partitionError(cur.route.source, cur.Partition, from.err)
		}
		r.held += len(rec.Key) + len(rec.Value) + len(rec.RawHeaders) + rec.NumHeaders*recordbatch.DecodedHeaderBytes
		e := r.add(cur, from.next)
		err := c.convert(ctx, rec, e, &target)
		if err == nil && e.send && !c.cfg.IgnoreTargetRetention {
			if err = cur.route.checkArrival(&e.record, rec.Timestamp, now); err == nil {
				err = cur.checkBacklog(e.bytes, backlogBytes)
			}
			if err == nil && cur.route.expiresEarly(&e.record, rec.Timestamp) {
				r.sendBy(began.Add(cur.route.target.keeps.flightTime(&e.record, now)))
			}
			err = cur.recordError(rec, err)
		}
		if err != nil {
			r.entries = r.entries[:len(r.entries)-1]
			return true, err
		}
		r.bytes += e.bytes
		if !e.send {
			continue
		}
		r.sent++
		// kgo fails a record that exceeds the batch limit by itself, and would still send those after it.
		r.largest = max(r.largest, e.bytes)
		if e.bytes+recordOverhead+headerOverhead*len(e.record.Headers) > batchBytes {
			break
		}
	}
	return false, nil
}

// convert fills an entry from a source record.
func (c *copier) convert(ctx context.Context, rec *recordbatch.Record, e *entry, target *echoReader) (err error) {
	cur, route := e.cursor, e.cursor.route
	e.read, e.sum, e.millis = true, checksum(rec), uint32(rec.Timestamp)
	e.bytes = len(rec.Key) + len(rec.Value) + len(rec.RawHeaders)
	c.round.headers, err = rec.Headers(c.round.headers[:0])
	if err != nil {
		return cur.recordError(rec, err)
	}
	origin, isEcho := placeIn(c.round.headers, route.target.id)
	if isEcho {
		if !route.hasSkipped {
			c.cfg.Logger.Info("mirror: skipping records that came from the target topic, or from a copy of its data directory", "topic", cur.Topic)
		}
		route.hasSkipped = true
		if err := c.checkEcho(ctx, cur, target, rec, origin); err != errForeignEcho {
			return err
		}
	}
	r := leat.Record{Timestamp: time.UnixMilli(rec.Timestamp), Key: rec.Key, Value: rec.Value, Headers: c.round.headers}
	if c.cfg.Map != nil {
		mapped := r // escapes to the heap
		mapped.Topic, mapped.Partition, mapped.Offset, mapped.Headers = cur.Topic, cur.Partition, rec.Offset, slices.Clone(r.Headers)
		if keep, err := c.callMap(&mapped); err != nil || !keep {
			return cur.recordError(rec, err)
		}
		mapped.Headers = withOrigins(mapped.Headers, r.Headers)
		r = mapped
	}
	if isEcho { // Map has not dropped it
		return cur.recordError(rec, errForeignEcho)
	}
	// kgo encodes a timestamp by way of its nanoseconds, which would overflow. It replaces the zero time.
	if at := r.Timestamp; !time.Unix(0, at.UnixNano()).Equal(at) && !at.IsZero() && !route.target.keeps.fromAppend {
		return cur.recordError(rec, fmt.Errorf("its timestamp %d is outside the years 1678 to 2261", at.UnixMilli()))
	}
	e.send, e.bytes = true, len(r.Key)+len(r.Value)
	headers := e.record.Headers
	for _, h := range r.Headers {
		headers, e.bytes = append(headers, kgo.RecordHeader(h)), e.bytes+len(h.Key)+len(h.Value)
	}
	value := strconv.AppendInt(append(e.origin[:0], cur.origin...), int64(rec.Offset), 10)
	e.record = kgo.Record{Topic: route.target.name, Partition: route.partitionOf(cur.Partition, r.Key), Timestamp: r.Timestamp,
		Key: r.Key, Value: r.Value, Headers: append(headers, kgo.RecordHeader{Key: OriginHeader, Value: value})}
	return nil
}

func (c *copier) callMap(r *leat.Record) (keep bool, err error) {
	defer func() {
		if v := recover(); v != nil {
			err = &goroutine.PanicError{Callback: "Map", Value: v}
		}
	}()
	return c.cfg.Map(r)
}

// noteFetch takes the bounds of a response.
func (c *copier) noteFetch(ch *chunk) {
	cur, source := ch.cursor, ch.cursor.route.source
	// Renewing Synced costs a commit, so it is only as precise as checkGap needs.
	if source.isCompacted() && cur.state.Next >= cur.markEnd {
		kept, gained := max(source.bound(deleteRetention), 1), int64(cur.markAt-cur.state.Synced)
		if gained > max(source.limit(deleteRetention)/16, watchInterval.Milliseconds()) || gained > 0 && kept != cur.state.Kept {
			cur.state.Synced, cur.state.Kept = cur.markAt, kept
		}
		now := cur.route.sourceNow(c.wall)
		cur.state.Synced = min(cur.state.Synced, now) // a clock that was ahead must not hide later outages
		cur.markEnd, cur.markAt = ch.data.LastStableOffset, now-mirrorstate.Time(time.Since(ch.began).Milliseconds())
	}
	c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) {
		p.state.Synced, p.end, p.fetched = cur.state.Synced, max(p.end, ch.data.HighWatermark), c.tracker.tickLocked()
		p.state.Kept, p.verified = cur.state.Kept, p.fetched
		if !p.listedAt.IsZero() && p.end == ch.data.HighWatermark && !c.source.isLocal { // the response replaces a listing
			p.start, p.stateEnd, p.fetchedAt = max(p.start, min(ch.data.LogStartOffset, p.state.Next)), p.end, ch.began.Add(ch.took)
			p.keepFresh(p.fetchedAt, c.source.pace.idleFetchWait())
		}
	})
}

// checkGap sets DeletionsMissing if a tombstone that the mirror needs can be among the records that compaction has removed
// from a chunk. at is the first of their offsets.
func (c *copier) checkGap(ctx context.Context, ch *chunk, at int64) error {
	cur := ch.cursor
	needed := max(at, cur.state.NeedsTombstonesFrom)
	if !cur.route.source.isCompacted() || cur.state.DeletionsMissing || needed >= ch.end {
		return nil
	}
	deleted, err := c.source.deletions(ctx, cur.route.source, cur.Partition)
	if err != nil {
		return err
	}
	// Kafka does not tell what it has removed. Its tombstones can have expired if the mirror has been behind for long enough.
	behind := int64(cur.route.sourceNow(c.wall) - cur.state.Synced)
	missing := behind > cur.tombstoneMillis()
	if deleted != nil {
		missing = needed < deleted.TombstonesFrom
	}
	if missing {
		cur.state.DeletionsMissing = true
		c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) { p.state.DeletionsMissing = true })
		c.cfg.Logger.Error("mirror: deletions may be missing from the target, because the mirror was behind for longer than delete.retention.ms",
			"topic", cur.Topic, "partition", cur.Partition, "offset", ch.from)
	}
	return nil
}
