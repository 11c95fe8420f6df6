package store

import (
	"encoding/binary"
	"errors"
	"io"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
)

// ExportShard streams the View's partitions to w, for StageShard on another store. The stream has
// everything that readers see and that later commands depend on, but not the Raft log. Every
// batch's checksum is verified.
//
// progress, if not nil, is called with the bytes written so far. Closing stop aborts the export
// with ErrStopped. A slow w does not block other operations.
func (v *View) ExportShard(w io.Writer, progress func(bytes int64), stop <-chan struct{}) (err error) {
	if err := v.begin(); err != nil {
		return err
	}
	defer v.s.endRead()
	defer func() {
		if errors.Is(err, ErrCorrupt) || pebble.IsCorruptionError(err) {
			v.s.shardDamaged(v.sh.id, err)
		}
	}()
	defer v.s.recoverPanic("exporting a shard", &err)
	f := &frameWriter{w: w, progress: progress, stop: stop}
	version := byte(streamVersion)
	if _, transacts, err := v.s.getFrom(v.snapshot, keys.ShardSetting(v.sh.id, transactionsSetting)); err != nil {
		return err
	} else if transacts {
		version = streamVersionTransactions
	}
	if err := f.begin(version); err != nil {
		return err
	}
	buf := binary.AppendUvarint(newFrame(nil), uint64(v.sh.id))
	buf = binary.AppendUvarint(buf, uint64(v.applied))
	if err := f.frame(frameHead, buf); err != nil {
		return err
	}
	members, err := v.s.members(v.snapshot, v.sh.id)
	if err != nil {
		return err
	}
	batches := uint64(0)
	for _, id := range members {
		n := uint64(0)
		if buf, n, err = v.exportPartition(f, buf, id); err != nil {
			return err
		}
		batches += n
	}
	err = v.settings(func(name, value []byte) error {
		buf = appendString(appendString(newFrame(buf), name), value)
		return f.frame(frameSetting, buf)
	})
	if err != nil {
		return err
	}
	buf = binary.AppendUvarint(newFrame(buf), uint64(len(members)))
	buf = binary.AppendUvarint(buf, batches)
	return f.frame(frameEnd, buf)
}

// exportPartition writes one partition. buf is a scratch buffer, returned for reuse.
func (v *View) exportPartition(f *frameWriter, buf []byte, id base.PartitionID) (_ []byte, batches uint64, err error) {
	p, err := v.partition(id)
	if err != nil {
		return buf, 0, err
	}
	head := streamPartition{id: id}
	for _, r := range []struct {
		kind byte
		to   *[]byte
	}{{keys.KindState, &head.state}, {keys.KindProducers, &head.producers}} {
		if *r.to, _, err = v.s.getFrom(v.snapshot, keys.Partition(r.kind, id)); err != nil {
			return buf, 0, err
		}
	}
	buf = head.appendTo(newFrame(buf))
	if err := f.frame(framePartition, buf); err != nil {
		return buf, 0, err
	}
	j, err := p.join(v.snapshot, p.HighWatermark())
	if err != nil {
		return buf, 0, err
	}
	defer func() { err = errors.Join(err, j.close()) }()
	buf = newFrame(buf)
	var entry []byte
	for ok := j.seek(0); ok; ok = j.next() {
		data, _, err := j.bytes()
		if err != nil {
			return buf, 0, err
		}
		entry = j.entry.appendTo(entry[:0])
		b := streamBatch{at: j.at, entry: entry, data: data}
		buf = b.appendTo(buf)
		batches++
		if len(buf) >= frameTarget {
			if err := f.frame(frameBatches, buf); err != nil {
				return buf, 0, err
			}
			buf = newFrame(buf)
		}
	}
	if len(buf) > frameHeaderLen && j.err == nil {
		if err := f.frame(frameBatches, buf); err != nil {
			return buf, 0, err
		}
	}
	if j.err != nil {
		return buf, 0, j.err
	}
	if buf, err = v.exportAborted(f, buf, p); err == nil {
		buf, err = v.exportRows(f, buf, p)
	}
	return buf, batches, err
}

// exportAborted writes the aborted transactions of a partition.
func (v *View) exportAborted(f *frameWriter, buf []byte, p *Partition) ([]byte, error) {
	buf = newFrame(buf)
	err := v.eachAborted(p, func(marker base.Offset, record []byte) error {
		x := streamAborted{marker: marker, record: record}
		if buf = x.appendTo(buf); len(buf) < frameTarget {
			return nil
		}
		err := f.frame(frameAborted, buf)
		buf = newFrame(buf)
		return err
	})
	if err == nil && len(buf) > frameHeaderLen {
		err = f.frame(frameAborted, buf)
	}
	return buf, err
}

// exportRows writes the rows of a partition.
func (v *View) exportRows(f *frameWriter, buf []byte, p *Partition) ([]byte, error) {
	buf = newFrame(buf)
	err := v.eachRow(p, func(key, value []byte) error {
		x := streamRow{key, value}
		if buf = x.appendTo(buf); len(buf) < frameTarget {
			return nil
		}
		err := f.frame(frameRows, buf)
		buf = newFrame(buf)
		return err
	})
	if err == nil && len(buf) > frameHeaderLen {
		err = f.frame(frameRows, buf)
	}
	return buf, err
}

// eachRow calls fn for every key of keys.KindRows in a partition, without the partition prefix. The
// slices are valid until fn returns.
func (v *View) eachRow(p *Partition, fn func(key, value []byte) error) (err error) {
	if p.rows.Load() == nil {
		return nil
	}
	it, err := v.snapshot.NewIter(&pebble.IterOptions{LowerBound: keys.Partition(keys.KindRows, p.id), UpperBound: keys.PartitionEnd(keys.KindRows, p.id)})
	if err != nil {
		return v.s.readError("rows", err)
	}
	defer func() { err = errors.Join(err, v.s.readError("rows", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		value, err := it.ValueAndErr()
		if err != nil {
			return v.s.readError("rows", err)
		}
		if err := fn(it.Key()[keys.PartitionLen:], value); err != nil {
			return err
		}
	}
	return nil
}

// eachAborted calls fn for each aborted transaction of a partition. record is valid until fn
// returns.
func (v *View) eachAborted(p *Partition, fn func(marker base.Offset, record []byte) error) (err error) {
	if p.abortedTo.Load() == 0 {
		return nil
	}
	it, err := v.snapshot.NewIter(p.bounds(keys.KindAborted, 0, math.MaxInt64))
	if err != nil {
		return v.s.readError("aborted transactions", err)
	}
	defer func() { err = errors.Join(err, v.s.readError("aborted transactions", it.Close())) }()
	for ok := it.First(); ok; ok = it.Next() {
		record, err := it.ValueAndErr()
		if err != nil {
			return v.s.readError("aborted transactions", err)
		}
		if err := fn(keys.EntryOffset(it.Key()), record); err != nil {
			return err
		}
	}
	return nil
}
