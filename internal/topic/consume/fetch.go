package consume

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
)

// fetchBuffer holds the batches fetched from one partition while they are being delivered. A
// consumer has only one, so its memory does not grow with the number of partitions.
type fetchBuffer struct {
	p       *Cursor // nil if the buffer is empty
	fetch   storetype.Fetch
	from    base.Offset // offset of the fetch
	batch   int         // index of the next batch to open
	open    bool        // the iterator is inside a batch
	it      recordbatch.Iterator
	next    base.Offset // position after the records decoded so far
	failure error       // error to return after the decoded records, or nil
}

// decompressedBytesMax ends a Poll, or the read-ahead of Records, once it has decompressed this much. The
// records keep their batches in memory, which limits on stored bytes do not bound.
const decompressedBytesMax = 64 << 20

// run is a sequence of decoded records of one partition. Delivering it moves the position from at
// to next.
type run struct {
	p        *Cursor
	at, next base.Offset
	records  []engine.Record // set only if the run is retained
}

// reset empties the buffer.
func (pc *fetchBuffer) reset() {
	clear(pc.fetch.Batches)
	*pc = fetchBuffer{fetch: storetype.Fetch{Batches: pc.fetch.Batches[:0]}}
}

// exhausted reports whether the buffer has no records and no error left.
func (pc *fetchBuffer) exhausted() bool {
	return !pc.open && pc.batch == len(pc.fetch.Batches) && pc.failure == nil
}

// goTo repositions the buffer and reports whether it covers the position.
func (pc *fetchBuffer) goTo(p *Cursor, at base.Offset) bool {
	switch {
	case pc.p != p || at < pc.from || at > pc.next && pc.exhausted():
		return false
	case at == pc.next:
		return true
	case at < pc.next:
		pc.batch, pc.open = 0, false
	}
	pc.next, pc.failure = at, nil
	return true
}

// takeLocked appends one run to dst, up to limit records in total, from the next partition in
// round-robin order that has records. The caller must advance the position. An error is returned
// only if dst is empty, and is repeated only after its backoff.
func (c *Consumer) takeLocked(dst []engine.Record, limit int) ([]engine.Record, run, error) {
	if len(dst) == 0 {
		c.decompressed = 0
	}
	if out, r := c.takeLeftLocked(dst, limit); r.p != nil {
		return out, r, nil
	}
	c.retryIn = 0
	if len(c.pendingErrs) > 0 && len(dst) == 0 {
		err := c.pendingErrs[0]
		c.pendingErrs = c.pendingErrs[1:]
		return dst, run{}, err
	}
	for range c.rotation {
		p := c.rotation[c.rotationAt]
		if p.failure != nil && !p.paused && c.inBackoffLocked(p.failure) {
			c.rotateLocked()
			continue
		}
		out, r, err := c.takeFromLocked(p, dst, limit)
		if err != nil {
			if len(dst) > 0 {
				return dst, run{}, nil // the next call starts with this partition
			}
			c.rotateLocked()
			if c.noteErrorLocked(p, err) {
				return dst, run{}, err
			}
			continue
		}
		if !p.paused {
			p.failure = nil
		}
		if c.buffered.p == p && c.buffered.exhausted() {
			c.buffered.reset()
		}
		if c.buffered.p != p {
			c.rotateLocked()
		}
		if len(out) > len(dst) {
			return out, r, nil
		}
	}
	return dst, run{}, nil
}

// takeFromLocked is takeLocked for one partition.
func (c *Consumer) takeFromLocked(p *Cursor, dst []engine.Record, limit int) ([]engine.Record, run, error) {
	n := len(dst)
	for !p.paused {
		if p.part.Topic.Deleted() {
			return dst, run{}, engine.WithTopic(p.tp.Topic, engine.ErrTopicDeleted)
		}
		at := p.Position()
		if at < p.r.LogStart() || !c.buffered.goTo(p, at) {
			if p.r.AtEnd(at) || c.waitsForTransaction(p, at) {
				break
			}
			moved, err := c.readLocked(p, at)
			if errors.Is(err, storetype.ErrDownloading) { // the partition wakes the consumer later
				break
			}
			if err != nil {
				return dst, run{}, err
			}
			if moved {
				continue
			}
		}
		var err error
		dst, err = c.buffered.decode(c, dst, limit)
		if err != nil {
			return dst[:n], run{}, err
		}
		if len(dst) > n {
			p.noteEmpty(dst[len(dst)-1].Offset+1, c.buffered.next)
			return dst, run{p: p, at: at, next: c.buffered.next}, nil
		}
		// The buffer held only control batches or skipped records.
		p.noteEmpty(at, c.buffered.next)
		p.position.CompareAndSwap(int64(at), int64(c.buffered.next))
		if c.buffered.exhausted() {
			c.buffered.reset()
		}
	}
	if c.buffered.p == p {
		c.buffered.reset()
	}
	return dst, run{}, nil
}

// waitsForTransaction reports whether an open transaction blocks reading at the offset. The end of
// the transaction wakes the consumer.
func (c *Consumer) waitsForTransaction(p *Cursor, at base.Offset) bool {
	first, open := p.r.Unstable()
	return open && at >= first && at <= p.r.HighWatermark()
}

// readLocked fetches from a partition into the buffer. moved reports that nothing was fetched and
// the position changed instead.
func (c *Consumer) readLocked(p *Cursor, at base.Offset) (moved bool, err error) {
	pc := &c.buffered
	pc.reset()
	pc.fetch.Committed = !c.opts.Uncommitted
	err = p.r.Read(&pc.fetch, at, c.opts.FetchBytes)
	c.read += pc.fetch.Bytes
	if err != nil && len(pc.fetch.Batches) == 0 {
		return c.failedLocked(p, at, err)
	}
	if c.opts.RejectGaps && engine.HasGap(&pc.fetch, at) {
		return false, &GapError{p.tp, at}
	}
	if err := c.checkTombstones(p, &pc.fetch, at); err != nil {
		return false, err
	}
	if len(pc.fetch.Batches) > 0 {
		p.AtLogStart.Store(false)
		c.env.Metrics.Fetched(pc.fetch.Bytes)
		// Deliver these batches first; the next read hits any error again.
		pc.p, pc.from, pc.next = p, at, at
		return false, nil
	}
	// With no batches, compaction has removed everything below the fetch's high watermark, so
	// continue there. A reader that merely has no data yet must report the requested offset as the
	// high watermark, never an end offset learned elsewhere, or records would be skipped.
	next := pc.fetch.HighWatermark
	if pc.fetch.Committed {
		next = max(at, min(next, pc.fetch.LastStable))
	}
	p.noteEmpty(at, next)
	p.position.CompareAndSwap(int64(at), int64(next))
	return true, nil
}

// failedLocked applies the reset policy to a read error, or translates the error.
func (c *Consumer) failedLocked(p *Cursor, at base.Offset, err error) (moved bool, _ error) {
	oor, outOfRange := errors.AsType[*storetype.OffsetOutOfRangeError](err)
	if outOfRange && at > oor.HighWatermark {
		p.behind.Store(new(oor.HighWatermark))
	}
	var bad *storetype.CorruptBatchError
	switch {
	case outOfRange && at < oor.LogStart && p.AtLogStart.Load():
		p.noteEmpty(at, oor.LogStart)
		p.position.CompareAndSwap(int64(at), int64(oor.LogStart))
		return true, nil
	case outOfRange && c.opts.Reset != ResetNone:
		to := oor.LogStart
		if c.opts.Reset == ResetLatest {
			to = oor.HighWatermark
			if first, open := p.r.Unstable(); open {
				to = min(to, first)
			}
		}
		p.noteEmpty(at, to)
		p.position.CompareAndSwap(int64(at), int64(to))
		c.env.Metrics.SkippedOffsets.Add(int64(max(0, to-at)))
		c.env.Logger.Warn("consumer position reset", "topic", p.tp.Topic, "partition", p.tp.Partition,
			"offset", at, "to", to, "log_start", oor.LogStart, "high_watermark", oor.HighWatermark)
		return true, nil
	case outOfRange && c.opts.Group != "":
		return false, fmt.Errorf("%w; to continue, reset the offsets of group %q, or pass WithResetPolicy(ResetEarliest)", p.part.MapError(err), c.opts.Group)
	case errors.As(err, &bad):
		next, nextErr := p.r.NextBatch(bad.Offset)
		if nextErr != nil {
			return false, errors.Join(p.part.MapError(err), nextErr)
		}
		return false, c.corrupt(p, at, next, err)
	}
	return false, p.part.MapError(err)
}

func (c *Consumer) corrupt(p *Cursor, at, next base.Offset, err error) error {
	return &CorruptRecordsError{Topic: p.tp.Topic, Partition: p.tp.Partition, Offset: at, Next: next, Err: err}
}

// decode appends records until dst has limit records or the buffer is exhausted. It returns an
// error only after all records before the error have been returned.
func (pc *fetchBuffer) decode(c *Consumer, dst []engine.Record, limit int) ([]engine.Record, error) {
	n := len(dst)
	for len(dst) < limit && pc.failure == nil {
		if !pc.open {
			if pc.batch == len(pc.fetch.Batches) || len(dst) > n && c.decompressed >= c.env.Memory.Scale(decompressedBytesMax) {
				break
			}
			pc.openBatch(c, pc.fetch.Batches[pc.batch])
			pc.batch++
			continue
		}
		dst = pc.decodeBatch(c, dst, limit)
	}
	if len(dst) == n && pc.failure != nil {
		err := pc.failure
		pc.reset()
		return dst, err
	}
	return dst, nil
}

// ahead returns the number of records left according to the batch headers, capped at limit; n of
// them are in the open batch. It is used to size the result exactly.
func (pc *fetchBuffer) ahead(n, limit int) int {
	for _, b := range pc.fetch.Batches[pc.batch:] {
		if n >= limit {
			return limit
		}
		if h, err := recordbatch.ParseHeader(b); err == nil && !h.IsControl() && !pc.fetch.IsAborted(&h) {
			n += int(h.NumRecords)
		}
	}
	return min(n, limit)
}

// openBatch starts iterating over a batch, or skips it.
func (pc *fetchBuffer) openBatch(c *Consumer, batch []byte) {
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		pc.failure = c.corrupt(pc.p, pc.next, pc.next+1, err)
		return
	}
	if h.LastOffset() < pc.next {
		return
	}
	if h.IsControl() || pc.fetch.IsAborted(&h) {
		pc.next = h.NextOffset()
		return
	}
	if err := pc.it.Reset(batch, c.decompressor); err != nil {
		pc.failure = c.corrupt(pc.p, pc.next, h.NextOffset(), err)
		return
	}
	if h.Codec() != recordbatch.None {
		c.decompressor.Detach() // the caller will own the records
		c.decompressed += pc.it.Bytes()
	}
	pc.open = true
}

// decodeBatch appends records of the open batch.
func (pc *fetchBuffer) decodeBatch(c *Consumer, dst []engine.Record, limit int) []engine.Record {
	// Copy the iterator to the stack to avoid GC write barriers.
	it := pc.it
	h := it.Header()
	topic, number, epoch, next := pc.p.tp.Topic, pc.p.tp.Partition, h.LeaderEpoch, pc.next
	ms, at := int64(-1), time.Time{} // cached: records of a batch often share a timestamp
	hasStreams := pc.p.part.Topic.HasStreams()
	// Call Next once more after the last record, so that the buffer is seen as exhausted and the
	// next partition is read.
	for len(dst) < limit || next > h.LastOffset() {
		if !it.Next() {
			pc.open = false
			if err := it.Err(); err != nil {
				pc.failure = c.corrupt(pc.p, next, h.NextOffset(), err)
				break
			}
			next = max(next, h.NextOffset()) // a Seek may have moved past the batch
			break
		}
		in := it.Record()
		if in.Offset < next {
			continue
		}
		if hasStreams && streamkey.IsBookkeeping(in) {
			next = in.Offset + 1
			continue
		}
		if len(dst) == cap(dst) {
			dst = slices.Grow(dst, pc.ahead(it.Left()+1, limit-len(dst)))
		}
		dst = dst[:len(dst)+1]
		out := &dst[len(dst)-1]
		out.Topic, out.Partition = topic, number
		out.Offset, out.LeaderEpoch = in.Offset, epoch
		if in.Timestamp != ms {
			ms, at = in.Timestamp, base.FromUnixMillis(in.Timestamp)
		}
		out.Timestamp = at
		out.Key, out.Value, out.Headers = in.Key, in.Value, nil
		if in.NumHeaders > 0 {
			var err error
			out.Headers, err = c.decodeHeaders(in)
			if err != nil {
				dst = dst[:len(dst)-1]
				pc.open = false
				pc.failure = c.corrupt(pc.p, in.Offset, in.Offset+1, err)
				break
			}
		}
		next = in.Offset + 1
	}
	pc.it, pc.next = it, next
	return dst
}

// headersChunk is the number of headers allocated at once.
const headersChunk = 64

func (c *Consumer) decodeHeaders(r *recordbatch.Record) ([]recordbatch.RecordHeader, error) {
	if cap(c.headers)-len(c.headers) < r.NumHeaders {
		c.headers = make([]recordbatch.RecordHeader, 0, max(headersChunk, r.NumHeaders))
	}
	n := len(c.headers)
	hs, err := r.Headers(c.headers)
	if err != nil {
		return nil, err
	}
	c.headers = hs
	return hs[n:len(hs):len(hs)], nil
}

// inBackoffLocked reports whether a failed partition is still in backoff, and schedules a wakeup
// for its retry.
func (c *Consumer) inBackoffLocked(r *statelog.Pace) bool {
	left := r.Delay()
	if left > 0 && (c.retryIn == 0 || left < c.retryIn) {
		c.retryIn = left
	}
	return left > 0
}

// noteErrorLocked records a partition's error and reports whether Poll should return it. A topic's
// deletion is reported once, not once per partition.
func (c *Consumer) noteErrorLocked(p *Cursor, err error) bool {
	if p.failure == nil {
		p.failure = &statelog.Pace{}
	}
	if errors.Is(err, engine.ErrTopicDeleted) {
		for _, q := range c.rotation {
			if q.part.Topic == p.part.Topic {
				q.failure = p.failure
			}
		}
	}
	report := p.failure.Failed(err, engine.ErrTopicDeleted)
	if !report {
		c.inBackoffLocked(p.failure)
	}
	return report
}
