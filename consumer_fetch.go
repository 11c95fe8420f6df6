package leat

import (
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/statelog"
	"github.com/leatlog/leat/internal/store"
)

// piece is what was read of one partition and is being handed out. A consumer
// has one, so that what it holds does not grow with its partitions.
type piece struct {
	p       *assignedPartition // nil when there is none
	fetch   store.Fetch
	from    Offset // where it was read from
	batch   int    // index of the first batch that is not open yet
	open    bool   // it is in the middle of a batch
	it      recordbatch.Iterator
	next    Offset // the position that the decoded records lead to
	failure error  // what is behind the batches, or nil
}

// decompressedBytesMax ends a Poll, or the read-ahead of Records, once it has decompressed this much. The
// records keep their batches in memory, which limits on stored bytes do not bound.
const decompressedBytesMax = 64 << 20

// run is a sequence of decoded records of one partition. Handing it out takes the
// position from at to next.
type run struct {
	p        *assignedPartition
	at, next Offset
	records  []Record // set where the run is kept
}

// reset drops what the piece has.
func (pc *piece) reset() {
	clear(pc.fetch.Batches)
	*pc = piece{fetch: store.Fetch{Batches: pc.fetch.Batches[:0]}}
}

// exhausted reports whether nothing is left to hand out, not even an error.
func (pc *piece) exhausted() bool {
	return !pc.open && pc.batch == len(pc.fetch.Batches) && pc.failure == nil
}

// goTo makes the piece go on at a position; it reports whether it has it.
func (pc *piece) goTo(p *assignedPartition, at Offset) bool {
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

// takeLocked appends records of one partition, in runs of one, until dst has limit:
// of the partition whose turn it is, or the first behind it that has some. It
// appends none when there is none. The position is the caller's to move. An error
// comes only if dst is empty, and not again before its time.
func (c *Consumer) takeLocked(dst []Record, limit int) ([]Record, run, error) {
	if len(dst) == 0 {
		c.decompressed = 0
	}
	if out, r := c.takeLeftLocked(dst, limit); r.p != nil {
		return out, r, nil
	}
	c.rest = 0
	if len(c.unsaid) > 0 && len(dst) == 0 {
		err := c.unsaid[0]
		c.unsaid = c.unsaid[1:]
		return dst, run{}, err
	}
	for range c.turns {
		p := c.turns[c.turn]
		if p.trouble != nil && !p.paused && c.restsLocked(p.trouble) {
			c.nextTurnLocked()
			continue
		}
		out, r, err := c.takeOfLocked(p, dst, limit)
		if err != nil {
			if len(dst) > 0 {
				return dst, run{}, nil // this partition is the next to be asked
			}
			c.nextTurnLocked()
			if c.tellLocked(p, err) {
				return dst, run{}, err
			}
			continue
		}
		if !p.paused {
			p.trouble = nil
		}
		if c.piece.p == p && c.piece.exhausted() {
			c.piece.reset()
		}
		if c.piece.p != p {
			c.nextTurnLocked()
		}
		if len(out) > len(dst) {
			return out, r, nil
		}
	}
	return dst, run{}, nil
}

// takeOfLocked is takeLocked for one partition.
func (c *Consumer) takeOfLocked(p *assignedPartition, dst []Record, limit int) ([]Record, run, error) {
	n := len(dst)
	for !p.paused {
		if p.part.topic.deleted.Load() {
			return dst, run{}, topicError(p.tp.Topic, ErrTopicDeleted)
		}
		at := Offset(p.position.Load())
		if at < p.r.LogStart() || !c.piece.goTo(p, at) {
			if p.r.AtEnd(at) || c.waitsForTransaction(p, at) {
				break
			}
			moved, err := c.readLocked(p, at)
			if err != nil {
				return dst, run{}, err
			}
			if moved {
				continue
			}
		}
		var err error
		if dst, err = c.piece.decode(c, dst, limit); err != nil {
			return dst[:n], run{}, err
		}
		if len(dst) > n {
			return dst, run{p: p, at: at, next: c.piece.next}, nil
		}
		// Only what is not for the program: markers, or what was skipped.
		p.position.CompareAndSwap(int64(at), int64(c.piece.next))
		if c.piece.exhausted() {
			c.piece.reset()
		}
	}
	if c.piece.p == p {
		c.piece.reset()
	}
	return dst, run{}, nil
}

// waitsForTransaction reports whether nothing from an offset on can be read before a transaction
// has ended, which wakes the consumer.
func (c *Consumer) waitsForTransaction(p *assignedPartition, at Offset) bool {
	first, open := p.r.Unstable()
	return open && !c.cfg.uncommitted && at >= first && at <= p.r.HighWatermark()
}

// readLocked reads the next piece of a partition. moved says that the position
// is elsewhere now and nothing was read.
func (c *Consumer) readLocked(p *assignedPartition, at Offset) (moved bool, err error) {
	pc := &c.piece
	pc.reset()
	pc.fetch.Committed = !c.cfg.uncommitted
	err = p.r.Read(&pc.fetch, at, c.cfg.fetchBytes)
	c.read += pc.fetch.Bytes
	if len(pc.fetch.Batches) > 0 {
		c.log.metrics.fetched(pc.fetch.Bytes)
		// An error is for when what is before it has been handed out.
		pc.p, pc.from, pc.next = p, at, at
		return false, nil
	}
	if err != nil {
		return c.failedLocked(p, at, err)
	}
	// Without batches the high watermark of the read is where reading goes on: compaction
	// left nothing up to there. A reader that only has nothing yet returns the offset itself,
	// never what it knows of the end from elsewhere, or records would be skipped.
	next := pc.fetch.HighWatermark
	if pc.fetch.Committed {
		next = max(at, min(next, pc.fetch.LastStable))
	}
	p.position.CompareAndSwap(int64(at), int64(next))
	return true, nil
}

// failedLocked applies the reset policy, or tells what went wrong.
func (c *Consumer) failedLocked(p *assignedPartition, at Offset, err error) (moved bool, _ error) {
	var oor *store.OffsetOutOfRangeError
	var bad *store.CorruptBatchError
	switch {
	case errors.As(err, &oor) && c.cfg.reset != ResetNone:
		to := oor.LogStart
		if c.cfg.reset == ResetLatest {
			to = oor.HighWatermark
			if first, open := p.r.Unstable(); open && !c.cfg.uncommitted {
				to = min(to, first)
			}
		}
		if at > oor.HighWatermark {
			end := oor.HighWatermark
			p.behind.Store(&end)
		}
		p.position.CompareAndSwap(int64(at), int64(to))
		c.log.cfg.Logger.Warn("consumer position reset", "topic", p.tp.Topic, "partition", p.tp.Partition,
			"offset", at, "to", to, "log_start", oor.LogStart, "high_watermark", oor.HighWatermark)
		return true, nil
	case errors.As(err, &bad):
		next, nextErr := p.r.NextBatch(bad.Offset)
		if nextErr != nil {
			return false, errors.Join(p.part.mapError(err), nextErr)
		}
		return false, c.corrupt(p, at, next, err)
	}
	return false, p.part.mapError(err)
}

func (c *Consumer) corrupt(p *assignedPartition, at, next Offset, err error) error {
	return &CorruptRecordsError{Topic: p.tp.Topic, Partition: p.tp.Partition, Offset: at, Next: next, Err: err}
}

// decode appends records until dst has limit or the piece ends. An error comes only
// alone; records that are before it come first.
func (pc *piece) decode(c *Consumer, dst []Record, limit int) ([]Record, error) {
	n := len(dst)
	for len(dst) < limit && pc.failure == nil {
		if !pc.open {
			if pc.batch == len(pc.fetch.Batches) || len(dst) > n && c.decompressed >= decompressedBytesMax {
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

// ahead returns how many records the piece has yet, n of them in the open batch, by what the
// batches say, and at most limit: the room that they take, and no more.
func (pc *piece) ahead(n, limit int) int {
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

// openBatch starts on a batch, or skips it.
func (pc *piece) openBatch(c *Consumer, batch []byte) {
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
	if err := pc.it.Reset(batch, c.unpacker); err != nil {
		pc.failure = c.corrupt(pc.p, pc.next, h.NextOffset(), err)
		return
	}
	if h.Codec() != recordbatch.None {
		c.unpacker.Detach() // the records belong to the program
		c.decompressed += pc.it.Bytes()
	}
	pc.open = true
}

// decodeBatch appends records of the open batch.
func (pc *piece) decodeBatch(c *Consumer, dst []Record, limit int) []Record {
	// On the stack, where the garbage collector does not have to be told of each slice.
	it := pc.it
	h := it.Header()
	topic, number, epoch, next := pc.p.tp.Topic, pc.p.tp.Partition, h.LeaderEpoch, pc.next
	ms, at := int64(-1), time.Time{} // many records of a batch have the same
	// The last record's Next belongs to its run, so that an exhausted piece is
	// known as one and the next partition's turn comes.
	for len(dst) < limit || next > h.LastOffset() {
		if !it.Next() {
			pc.open = false
			if err := it.Err(); err != nil {
				pc.failure = c.corrupt(pc.p, next, h.NextOffset(), err)
				break
			}
			next = max(next, h.NextOffset()) // a Seek may have gone beyond
			break
		}
		in := it.Record()
		if in.Offset < next {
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
			ms, at = in.Timestamp, timestamp(in.Timestamp)
		}
		out.Timestamp = at
		out.Key, out.Value, out.Headers = in.Key, in.Value, nil
		if in.NumHeaders > 0 {
			var err error
			if out.Headers, err = c.decodeHeaders(in); err != nil {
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

// timestamp returns the time of ms; -1 is none.
func timestamp(ms int64) time.Time {
	if ms == -1 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// headersRoom is for how many headers memory is allocated at once.
const headersRoom = 64

func (c *Consumer) decodeHeaders(r *recordbatch.Record) ([]Header, error) {
	if cap(c.headers)-len(c.headers) < r.NumHeaders {
		c.headers = make([]Header, 0, max(headersRoom, r.NumHeaders))
	}
	n := len(c.headers)
	hs, err := r.Headers(c.headers)
	if err != nil {
		return nil, err
	}
	c.headers = hs
	return hs[n:len(hs):len(hs)], nil
}

// restsLocked reports whether a partition is not to be tried yet, and sees to it that it is
// when its time has come.
func (c *Consumer) restsLocked(r *statelog.Pace) bool {
	left := r.Rests()
	if left > 0 && (c.rest == 0 || left < c.rest) {
		c.rest = left
	}
	return left > 0
}

// tellLocked takes note of an error of a partition, and reports whether to tell it. That a
// topic was deleted is one error, however many partitions it had.
func (c *Consumer) tellLocked(p *assignedPartition, err error) bool {
	if p.trouble == nil {
		p.trouble = &statelog.Pace{}
	}
	if errors.Is(err, ErrTopicDeleted) {
		for _, q := range c.turns {
			if q.part.topic == p.part.topic {
				q.trouble = p.trouble
			}
		}
	}
	tell := p.trouble.Failed(err, ErrTopicDeleted)
	if !tell {
		c.restsLocked(p.trouble)
	}
	return tell
}
