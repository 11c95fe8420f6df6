package store

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

const (
	// segmentTime is the time after which a segment ends, so that its View is closed.
	segmentTime = 10 * time.Second
	// These are divisors of the segment size. A partition that lacks less than 1/smallestSegment is
	// left to the snapshot, because every segment costs several fsyncs. Segments end once the other
	// partitions lack at most 1/segmentsEnd in total.
	smallestSegment = 256
	segmentsEnd     = 4
)

// ShardSender sends a ShardReceiver what it lacks of a shard: most of it as segments, each from a
// short-lived View, and the rest as a snapshot. It is not safe for concurrent use.
type ShardSender struct {
	s            *Store
	id           base.ShardID
	segmentBytes int64
	stop         <-chan struct{}
	held         holdings // includes the segments sent
	written      int64    // bytes of those segments
}

// SendShard returns a ShardSender for the receiver whose ShardReceiver.Held returned held. With an
// empty held, SendSnapshot writes the same as ExportShard. Closing stop aborts the sender's calls with
// ErrStopped.
func (s *Store) SendShard(id base.ShardID, held []byte, segmentBytes int64, stop <-chan struct{}) (*ShardSender, error) {
	x := &ShardSender{s: s, id: id, segmentBytes: segmentBytes, stop: stop}
	return x, x.held.decode(held)
}

// Missing estimates the bytes of a View that the receiver lacks, and the part of them that
// SendSegments would send. It returns ErrAppliedRegressed if the receiver has data from a later index.
func (x *ShardSender) Missing(v *View) (all, inSegments int64, err error) {
	p, err := x.plan(v)
	if bytes := p.batches.bytes + p.rows.bytes; bytes > x.segmentBytes/segmentsEnd {
		inSegments = bytes
	}
	return p.missing, inSegments, err
}

// SendSnapshot writes the part of a View that the receiver lacks, as one stream. Missing must have
// succeeded for the View.
func (x *ShardSender) SendSnapshot(v *View, w io.Writer) error {
	return v.exportSnapshot(&frameWriter{w: w, stop: x.stop}, x.held.partitions)
}

// SendSegments writes segments to w until the receiver lacks little of the shard's current state, so
// it ends only if w is faster than the shard grows. Each segment is one stream, before which
// SendSegments calls begin with the estimated bytes that are missing. It returns ErrAppliedRegressed
// if the receiver has data from a later index than this replica.
func (x *ShardSender) SendSegments(w io.Writer, begin func(missing int64) error) error {
	for {
		var p sendPlan
		out := segmentWriter{x: x, w: w, begin: begin}
		err := x.withView(func(v *View) (err error) {
			p, err = x.plan(v)
			if err != nil {
				return err
			}
			return v.read(func() error { return out.forget(v, p.invalid...) })
		})
		if err != nil || p.batches.bytes+p.rows.bytes <= x.segmentBytes/segmentsEnd {
			return err
		}
		// Rows wait for the batches, because every pass over them is followed by the rows changed since.
		tasks := p.batches.list
		if p.batches.bytes <= x.segmentBytes/segmentsEnd/2 {
			tasks = p.rows.list
		}
		out.missing = p.missing
		for _, t := range tasks {
			for done := false; !done; {
				err := x.withView(func(v *View) error {
					return v.read(func() (err error) { done, err = out.next(v, t); return err })
				})
				if err != nil {
					return err
				}
			}
		}
	}
}

// withView calls fn with a View for one segment.
func (x *ShardSender) withView(fn func(v *View) error) error {
	v, err := x.s.View(x.id)
	if err != nil {
		return err
	}
	if err = x.checkApplied(v); err == nil {
		x.held.applied = v.applied
		err = fn(v)
	}
	return errors.Join(err, v.Close())
}

func (x *ShardSender) checkApplied(v *View) error {
	if v.applied < x.held.applied {
		return fmt.Errorf("%w: shard %d has applied index %d, but the receiver has data as of index %d", ErrAppliedRegressed, x.id, v.applied, x.held.applied)
	}
	return nil
}

// sendPlan describes what a receiver lacks of a View.
type sendPlan struct {
	missing       int64
	invalid       []base.PartitionID // the held partitions that the View does not continue
	batches, rows sendTasks
}

// sendTask is the work on one partition: a pass over its rows, or else its batches up to an offset.
type sendTask struct {
	id   base.PartitionID
	rows bool
	end  base.Offset
}

type sendTasks struct {
	list  []sendTask
	bytes int64
}

func (x *ShardSender) plan(v *View) (out sendPlan, err error) {
	if err := x.checkApplied(v); err != nil {
		return out, err
	}
	add := func(to *sendTasks, t sendTask, bytes int64) {
		if bytes > x.segmentBytes/smallestSegment {
			to.list, to.bytes = append(to.list, t), to.bytes+bytes
		}
	}
	invalid := maps.Clone(x.held.partitions)
	err = v.read(func() error {
		members, err := v.s.members(v.snapshot, x.id)
		if err != nil {
			return err
		}
		compression, err := v.s.SSTableCompression(keys.KindRows)
		if err != nil {
			return err
		}
		for _, id := range members {
			p, err := v.partition(id)
			if err != nil {
				return err
			}
			h := x.held.partitions[id]
			if ok, err := v.continues(p, &h); err != nil {
				return err
			} else if ok {
				delete(invalid, id)
			} else {
				h = noHolding()
			}
			batches, err := v.bytesFrom(p, h.end())
			if err != nil {
				return err
			}
			rows, err := v.rowBytes(p, &h.rows, compression)
			if err != nil {
				return err
			}
			shares, err := v.shareBytes(id)
			if err != nil {
				return err
			}
			out.missing += batches + rows + shares
			add(&out.batches, sendTask{id: id, end: p.HighWatermark()}, batches)
			if h.rows.canAdvance() {
				add(&out.rows, sendTask{id: id, rows: true}, rows)
			}
		}
		return nil
	})
	out.invalid = slices.Sorted(maps.Keys(invalid))
	return out, err
}

// bytesFrom estimates the size of a partition's batches from an offset on.
func (v *View) bytesFrom(p *Partition, from base.Offset) (sum int64, err error) {
	saved, err := v.s.savedByTiering(p.id)
	size := max(p.SizeBytes()-saved, p.SizeBytes()/remoteKeysShare)
	if err != nil || from <= p.LogStart() {
		return size, err
	}
	it, err := v.snapshot.NewIter(p.bounds(keys.KindIndex, from, p.HighWatermark()))
	if err != nil {
		return 0, v.s.ReadError("the index", err)
	}
	defer func() { err = errors.Join(err, v.s.ReadError("the index", it.Close())) }()
	var e, last layout.IndexEntry
	for ok := it.First(); ok; ok = it.Next() {
		if err := p.decodeIndex(it, &e); err != nil {
			return 0, err
		}
		sum += int64(e.Size)
		// The totals in the index include what compaction has removed.
		if keys.EntryOffset(it.Key()) >= p.CompactedTo() && it.Last() {
			err := p.decodeIndex(it, &last)
			return min(size, sum+max(0, int64(last.BytesTotal-e.BytesTotal))), err
		}
	}
	return sum, nil
}

// rowBytes estimates the size of the rows that the current or next pass sends, from their disk space and its compression.
func (v *View) rowBytes(p *Partition, r *rowProgress, compression float64) (int64, error) {
	if p.rowsUnchangedSince(r.to) || p.SizeBytes() == 0 {
		return 0, nil
	}
	stored, err := v.s.KV().EstimateDiskUsage(rowSpan{from: r.cursor}.keys(p.id))
	size := int64(float64(stored) * compression)
	if err != nil || r.to == 0 {
		return size, v.s.ReadError("the size of rows", err)
	}
	changed, err := v.bytesFrom(p, r.to)
	return min(size, changed), err
}

// segmentWriter writes the segments of one sendPlan.
type segmentWriter struct {
	x       *ShardSender
	w       io.Writer
	begin   func(missing int64) error
	missing int64
}

func (o *segmentWriter) write(v *View, body func(e *exporter) error) error {
	if err := o.begin(o.missing); err != nil {
		return err
	}
	f := &frameWriter{w: o.w, stop: o.x.stop}
	err := v.export(f, frameSegment, body)
	o.missing = max(0, o.missing-f.written)
	// A receiver without space rejects every attempt, but only after the network has buffered some bytes.
	o.x.written += f.written
	if err == nil && o.x.written > o.x.segmentBytes/segmentsEnd {
		v.sh.expiryHeldTo.Store(v.s.opts.Clock.Now().Add(expiryHold).UnixNano())
	}
	return err
}

// forget discards prefixes, and has the receiver delete their segments. SendSegments does this before
// it announces any missing bytes, for which the receiver may need the space.
func (o *segmentWriter) forget(v *View, ids ...base.PartitionID) error {
	for _, id := range ids {
		h := o.x.held.partitions[id]
		delete(o.x.held.partitions, id)
		if !h.hasSegments() {
			continue
		}
		err := o.write(v, func(e *exporter) error {
			e.buf = binfmt.AppendUvarints(e.buf, uint64(id))
			return e.frame(frameForget)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// next writes the next segment of a task, if there is one.
func (o *segmentWriter) next(v *View, t sendTask) (done bool, err error) {
	p, err := v.partition(t.id)
	if err != nil {
		return false, err
	}
	h := o.x.held.partitions[t.id]
	if ok, err := v.continues(p, &h); err != nil {
		return false, err
	} else if !ok {
		h = noHolding()
		if err := o.forget(v, t.id); err != nil {
			return false, err
		}
	}
	// Only a batch identifies the partition to which rows belong. And the rows lack those of expired
	// tombstones, so another sender must not be able to lower h.compactedTo below them.
	expiredTo, _ := v.expired(p)
	rows := t.rows && h.end() >= max(1, expiredTo)
	if p.SizeBytes() == 0 || !rows && h.end() >= p.HighWatermark() {
		return true, nil // also if the partition was dropped
	}
	clock := v.s.opts.Clock
	deadline := clock.Now().Add(segmentTime)
	err = o.write(v, func(e *exporter) error {
		if err := e.partition(&streamPartition{id: t.id, state: p.app.Encode(), from: h.end()}); err != nil {
			return err
		}
		enough := func() bool { return e.written() >= o.x.segmentBytes || clock.Now().After(deadline) }
		if !rows {
			return e.batchesAfter(p, &h, enough)
		}
		_, ahead := h.rows.spans()
		cursor, err := e.rows(p, ahead, h.rows.to, enough)
		if err == nil {
			err = e.flush(frameRows, 1)
		}
		if err != nil {
			return err
		}
		h.rows.advance(p.LastStable(), cursor)
		e.buf = binfmt.AppendBytes(binfmt.AppendUvarints(e.buf, uint64(p.LastStable())), cursor)
		return e.frame(framePass)
	})
	h.sender = v.sender()
	o.x.held.partitions[t.id] = h
	if t.rows {
		return rows && len(h.rows.cursor) == 0, err
	}
	return h.end() >= t.end, err
}
