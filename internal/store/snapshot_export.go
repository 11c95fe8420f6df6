package store

import (
	"bytes"
	"errors"
	"io"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// ExportShard streams the View's partitions to w, for StageShard on another store. The stream has
// everything that readers see and that later commands depend on, but not the Raft log. Every
// batch's checksum is verified.
//
// progress, if not nil, is called with the bytes written so far. Closing stop aborts the export
// with ErrStopped. A slow w does not block other operations.
func (v *View) ExportShard(w io.Writer, progress func(bytes int64), stop <-chan struct{}) error {
	return v.exportSnapshot(&frameWriter{w: w, progress: progress, stop: stop}, nil)
}

// exportSnapshot writes the View, without the prefixes that the receiver holds.
func (v *View) exportSnapshot(f *frameWriter, held map[base.PartitionID]holding) error {
	return v.read(func() error {
		members, err := v.s.members(v.snapshot, v.sh.id)
		if err != nil {
			return err
		}
		return v.export(f, frameHead, func(e *exporter) error {
			for _, id := range members {
				if err := e.rest(id, held[id]); err != nil {
					return err
				}
			}
			if err := v.settings(e.setting); err != nil {
				return err
			}
			return e.removals(members)
		})
	})
}

// read runs fn, which reads the View for another replica, and reports any corruption that it finds.
func (v *View) read(fn func() error) (err error) {
	if err := v.begin(); err != nil {
		return err
	}
	defer v.s.EndRead()
	defer func() {
		if errors.Is(err, storetype.ErrCorrupt) || pebble.IsCorruptionError(err) {
			v.s.ShardDamaged(v.sh.id, err)
		}
	}()
	defer v.s.RecoverPanic("reading a shard for a transfer", &err)
	return fn()
}

// exporter writes one stream.
type exporter struct {
	v   *View
	f   *frameWriter
	buf []byte // the frame in progress

	partitions, batches uint64
}

// export writes a stream that begins with a frame of kind head, followed by the output of body.
func (v *View) export(f *frameWriter, head byte, body func(e *exporter) error) error {
	version := byte(streamVersion)
	if _, transacts, err := v.s.GetKeyFrom(v.snapshot, keys.ShardSetting(v.sh.id, transactionsSetting)); err != nil {
		return err
	} else if transacts {
		version = streamVersionTransactions
	}
	if _, shares, err := v.s.GetKeyFrom(v.snapshot, keys.ShardSetting(v.sh.id, sharesSetting)); err != nil {
		return err
	} else if shares {
		version = streamVersionShares
	}
	if err := f.begin(version); err != nil {
		return err
	}
	e := &exporter{v: v, f: f, buf: binfmt.AppendUvarints(newFrame(nil), uint64(v.sh.id), uint64(v.applied))}
	if head == frameSegment {
		e.buf = binfmt.AppendUvarints(e.buf, v.sender())
	}
	if err := e.frame(head); err != nil {
		return err
	}
	if err := body(e); err != nil {
		return err
	}
	e.buf = binfmt.AppendUvarints(e.buf, e.partitions, e.batches)
	return e.frame(frameEnd)
}

// frame writes the frame in progress.
func (e *exporter) frame(kind byte) error {
	err := e.f.frame(kind, e.buf)
	e.buf = newFrame(e.buf)
	return err
}

// setting writes the frame of a shard setting.
func (e *exporter) setting(name, value []byte) error {
	e.buf = binfmt.AppendBytes(binfmt.AppendBytes(e.buf, name), value)
	return e.frame(frameSetting)
}

// flush writes the frame in progress if its body has at least the given size.
func (e *exporter) flush(kind byte, bytes int) error {
	if len(e.buf)-frameHeaderLen < bytes {
		return nil
	}
	return e.frame(kind)
}

// written returns the size of the stream so far.
func (e *exporter) written() int64 { return e.f.written + int64(len(e.buf)) }

// rest writes a partition from the end of a prefix on, or whole if the View does not continue it.
func (e *exporter) rest(id base.PartitionID, h holding) error {
	p, err := e.v.partition(id)
	if err != nil {
		return err
	}
	resume, err := e.v.continues(p, &h)
	if err != nil {
		return err
	}
	var state, producers []byte
	if resume {
		// The stored records are completed from index entries, which may differ on the receiver.
		state, producers = p.app.Encode(), p.app.producers.Encode(p.app.Next)
	} else {
		h = noHolding()
		state, _, err = e.v.s.GetKeyFrom(e.v.snapshot, keys.Partition(keys.KindState, id))
		if err != nil {
			return err
		}
		producers, _, err = e.v.s.GetKeyFrom(e.v.snapshot, keys.Partition(keys.KindProducers, id))
		if err != nil {
			return err
		}
	}
	if err := e.partition(&streamPartition{id: id, state: state, producers: producers, from: h.end()}); err != nil {
		return err
	}
	if err := e.batchesAfter(p, &h, nil); err != nil {
		return err
	}
	passed, ahead := h.rows.spans()
	for _, x := range []struct {
		rowSpan
		since base.Offset
	}{{rowSpan{to: committedRows.from}, 0}, {passed, h.rows.next}, {ahead, h.rows.to}, {rowSpan{from: committedRows.to}, 0}} {
		if _, err := e.rows(p, x.rowSpan, x.since, nil); err != nil {
			return err
		}
	}
	if err := e.flush(frameRows, 1); err != nil {
		return err
	}
	err = e.v.eachShareKey(id, func(key, value []byte) error {
		x := streamRow{key, value}
		e.buf = x.appendTo(e.buf)
		return e.flush(frameShares, frameTarget)
	})
	if err != nil {
		return err
	}
	return e.flush(frameShares, 1)
}

// partition writes the frame that starts a partition.
func (e *exporter) partition(p *streamPartition) error {
	e.partitions++
	e.buf = p.appendTo(e.buf)
	return e.frame(p.kind())
}

// batchesAfter writes the batches that follow a prefix, with their aborted transactions, and extends
// the prefix. If enough is not nil, it stops after a batch once enough returns true.
func (e *exporter) batchesAfter(p *Partition, h *holding, enough func() bool) (err error) {
	j, err := p.join(e.v.snapshot, p.HighWatermark())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, j.close()) }()
	from := h.end()
	h.extendFrom(p.CompactedTo())
	var entry []byte
	for ok := j.seek(from); ok; ok = (enough == nil || !enough()) && j.next() {
		data, _, _, err := j.stored()
		if err != nil {
			return err
		}
		entry = j.entry.AppendTo(entry[:0])
		b := streamBatch{at: j.at, entry: entry, data: data}
		e.buf = b.appendTo(e.buf)
		h.add(j.at, &j.entry)
		e.batches++
		if err := e.flush(frameBatches, frameTarget); err != nil {
			return err
		}
	}
	if j.err != nil {
		return j.err
	}
	if err := e.flush(frameBatches, 1); err != nil {
		return err
	}
	err = e.v.eachAborted(p, from, h.end(), func(marker base.Offset, record []byte) error {
		x := streamAborted{marker: marker, record: record}
		e.buf = x.appendTo(e.buf)
		return e.flush(frameAborted, frameTarget)
	})
	if err != nil {
		return err
	}
	return e.flush(frameAborted, 1)
}

// rowSpan is a range [from, to) of a partition's keys of keys.KindRows, without the partition prefix.
// A nil to means no upper bound.
type rowSpan struct{ from, to []byte }

var committedRows = rowSpan{[]byte{keys.RowCommitted}, []byte{keys.RowCommitted + 1}}

// rowsUnchangedSince reports whether a View's partition has no committed row from an offset on. It
// may return false regardless.
func (p *Partition) rowsUnchangedSince(at base.Offset) bool {
	r := p.rows.Load()
	return r == nil || at > 0 && r.Changed <= at
}

// keepAliveBytes is how many bytes of rows are skipped before a frame is written even if it is empty,
// so that the receiver does not time out.
const keepAliveBytes = 64 << 20

// errEnough ends an iteration early.
var errEnough = errors.New("enough was read")

// rows writes the keys of a span. For committed rows, it omits those below offset since. If enough is not nil, it
// stops after a key once enough returns true, and returns the next key. The caller flushes the last
// frame.
func (e *exporter) rows(p *Partition, span rowSpan, since base.Offset, enough func() bool) (next []byte, err error) {
	if p.rowsUnchangedSince(since) {
		return nil, nil
	}
	skipped, first := 0, true
	err = e.v.eachRow(p, span, func(key, value []byte) error {
		if !first && enough != nil && enough() {
			next = bytes.Clone(key)
			return errEnough
		}
		first = false
		if since > 0 {
			var r layout.Row
			if err := r.Decode(value); err != nil {
				return rowError(err)
			}
			if r.Offset < since {
				skipped += len(key) + len(value)
				if skipped < keepAliveBytes {
					return nil
				}
				skipped = 0
				return e.frame(frameRows)
			}
		}
		x := streamRow{key, value}
		e.buf = x.appendTo(e.buf)
		return e.flush(frameRows, frameTarget)
	})
	return next, err
}

// eachRow calls fn for every key of a span, without the partition prefix, until fn returns errEnough.
// The slices are valid until fn returns.
func (v *View) eachRow(p *Partition, span rowSpan, fn func(key, value []byte) error) error {
	if p.rows.Load() == nil {
		return nil
	}
	from, to := span.keys(p.id)
	return v.eachKey("rows", from, to, fn)
}

// eachKey is eachRow for the keys of one partition in [from, to). what names them in errors.
func (v *View) eachKey(what string, from, to []byte, fn func(key, value []byte) error) (err error) {
	it, err := v.snapshot.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return v.s.ReadError(what, err)
	}
	defer func() { err = errors.Join(err, v.s.ReadError(what, it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return v.s.ReadError(what, err)
		}
		if err := fn(it.Key()[keys.PartitionLen:], value); errors.Is(err, errEnough) {
			break
		} else if err != nil {
			return err
		}
	}
	return nil
}

// keys returns the span's bounds in a partition.
func (s rowSpan) keys(id base.PartitionID) (from, to []byte) {
	from = append(keys.Partition(keys.KindRows, id), s.from...)
	if s.to == nil {
		return from, keys.PartitionEnd(keys.KindRows, id)
	}
	return from, append(keys.Partition(keys.KindRows, id), s.to...)
}

// eachAborted calls fn for each aborted transaction of a partition whose marker is in [lo, hi). record
// is valid until fn returns.
func (v *View) eachAborted(p *Partition, lo, hi base.Offset, fn func(marker base.Offset, record []byte) error) (err error) {
	if int64(lo) >= p.abortedTo.Load() {
		return nil
	}
	it, err := v.snapshot.NewIter(p.bounds(keys.KindAborted, lo, hi))
	if err != nil {
		return v.s.ReadError("aborted transactions", err)
	}
	defer func() { err = errors.Join(err, v.s.ReadError("aborted transactions", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		record, err := it.ValueAndErr()
		if err != nil {
			return v.s.ReadError("aborted transactions", err)
		}
		if err := fn(keys.EntryOffset(it.Key()), record); err != nil {
			return err
		}
	}
	return nil
}
