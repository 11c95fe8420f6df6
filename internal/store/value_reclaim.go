package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/vlog"
)

// A file is kept only if its live data exceeds 1/smallestValueFile of the full file size. Every
// Reclaim seals the last file, so a store with little traffic would otherwise accumulate small
// files.
const smallestValueFile = 64

// syncValues fsyncs the value log.
func (s *Store) syncValues() error {
	if err := s.values.Sync(); err != nil {
		return s.fail(err)
	}
	return nil
}

// sweepValues removes the files that Pebble does not reference: those of commits lost in a crash,
// and those that a previous process did not get to delete.
func (s *Store) sweepValues() (err error) {
	files := s.values.Files.UpTo(math.MaxUint64)
	if len(files) == 0 {
		return nil
	}
	defer s.recoverPanic("reading the value log index", &err)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindValue}, UpperBound: []byte{keys.KindValue + 1}})
	if err != nil {
		return s.readError("the value log index", err)
	}
	defer func() {
		if cerr := it.Close(); !pebble.IsCorruptionError(cerr) {
			err = errors.Join(err, s.readError("the value log index", cerr))
		}
	}()
	for _, n := range files {
		if it.SeekGE(keys.Value(n, 0, 0)) && binary.BigEndian.Uint64(it.Key()[1:]) == n {
			continue
		}
		if err := it.Error(); err != nil {
			if pebble.IsCorruptionError(err) {
				continue // keep the file, which may have live data
			}
			return s.readError("the value log index", err)
		}
		s.values.Files.Drop(n)
	}
	return nil
}

// CheckValueFiles returns ErrCorrupt if a value log file is missing. It does not read the files.
// The store must not be in concurrent use.
func (s *Store) CheckValueFiles() (err error) {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	defer s.recoverPanic("reading the value log index", &err)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindValue}, UpperBound: []byte{keys.KindValue + 1}})
	if err != nil {
		return s.readError("the value log index", err)
	}
	defer func() { err = errors.Join(err, s.readError("the value log index", it.Close())) }()
	for n := uint64(0); it.SeekGE(keys.Value(n, 0, 0)); n++ {
		if n = binary.BigEndian.Uint64(it.Key()[1:]); s.values.Files.Size(n) == 0 {
			return fmt.Errorf("%w: %s is missing or empty", ErrCorrupt, s.values.Path(n))
		}
	}
	return nil
}

// liveValue is a batch in the value log that Pebble references.
type liveValue struct {
	p   base.PartitionID
	at  base.Offset
	ref vlog.Ref
}

// reclaimValues removes value log files that have no live data. It first moves the live batches of
// files that are mostly garbage into Pebble.
func (s *Store) reclaimValues(ctx context.Context) error {
	last, err := s.values.Seal()
	if err != nil {
		return s.fail(err)
	}
	pins := make(map[base.ShardID]logPin)
	defer func() {
		s.garbage.mu.Lock()
		defer s.garbage.mu.Unlock()
		s.garbage.pins = pins
	}()
	ratio := s.garbageRatio()
	for _, n := range s.values.Files.UpTo(last) {
		if err := errors.Join(ctx.Err(), s.diskErr()); err != nil {
			return err
		}
		size := s.values.Files.Size(n)
		most := max(int64(float64(size)*(1-ratio)), s.values.FileBytes()/smallestValueFile)
		live, used, err := s.liveValues(n, most)
		if errors.Is(err, ErrCorrupt) {
			continue // the file's live data is unknown
		}
		if err != nil {
			return err
		}
		if used > most {
			continue
		}
		all, err := s.moveValues(live)
		if errors.Is(err, ErrFailed) || errors.Is(err, ErrClosed) {
			return err
		}
		if err != nil && !errors.Is(err, ErrDiskFull) { // specific to this file or partition; continue with the others
			s.opts.Logger.Error("moving live data out of value log file failed; keeping the file", "file", s.values.Path(n), "err", err)
		}
		if !all {
			// Keep the garbage recorded, so that another Reclaim is due even if nothing more is
			// removed.
			s.garbage.keep(live[0].p, size-used, 1, s.sizeIfOpen(live[0].p))
			s.addPins(pins, live, size-used)
			continue
		}
		// This fsync also makes the preceding removals and moves durable.
		from, to := keys.ValueBounds(n)
		if err := s.writeDirectly(true, func(b *pebble.Batch) error { return b.DeleteRange(from, to, nil) }); err != nil {
			return err
		}
		s.values.Files.Drop(n)
	}
	return nil
}

// addPins records the Raft logs that still contain live batches of a file with the given bytes of
// garbage.
func (s *Store) addPins(pins map[base.ShardID]logPin, live []liveValue, bytes int64) {
	last := make(map[base.ShardID]base.RaftIndex)
	s.mu.Lock()
	for _, v := range live {
		if p := s.partitions[v.p]; p != nil && p.sh != nil {
			last[p.sh.id] = max(last[p.sh.id], base.RaftIndex(v.at))
		}
	}
	s.mu.Unlock()
	for id, index := range last {
		if bytes > 0 && index >= s.firstLogged(id) {
			pins[id] = logPin{pins[id].bytes + bytes, max(pins[id].index, index)}
		}
	}
}

// liveValues returns the live batches of a file and their total size. It stops once the size
// exceeds most.
func (s *Store) liveValues(file uint64, most int64) (live []liveValue, used int64, err error) {
	defer s.recoverPanic("reading the value log index", &err)
	from, to := keys.ValueBounds(file)
	held, err := s.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return nil, 0, s.readError("the value log index", err)
	}
	defer func() { err = errors.Join(err, s.readError("the value log index", held.Close())) }()
	data, err := held.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{
		LowerBound: []byte{keys.KindData}, UpperBound: []byte{keys.KindData + 1},
	}})
	if err != nil {
		return nil, 0, s.readError("the value log index", err)
	}
	defer func() { err = errors.Join(err, s.readError("the value log index", data.Close())) }()
	var key [keys.EntryLen]byte
	for ok := held.First(); ok; ok = held.Next() {
		v := liveValue{
			p:  base.PartitionID(binary.BigEndian.Uint64(held.Key()[9:])),
			at: base.Offset(binary.BigEndian.Uint64(held.Key()[17:])),
		}
		keys.PutEntry(key[:], keys.KindData, v.p, v.at)
		if !data.SeekGE(key[:]) || !bytes.Equal(data.Key(), key[:]) {
			if err := data.Error(); err != nil { // the next seek would clear the error
				return nil, 0, s.readError("the value log index", err)
			}
			continue
		}
		b, err := data.ValueAndErr()
		if err != nil {
			return nil, 0, s.readError("the value log index", err)
		}
		if v.ref, ok = vlog.DecodeRef(b); !ok || v.ref.File != file {
			continue // compacted, or overwritten in the Raft log
		}
		live = append(live, v)
		if used += int64(v.ref.Size); used > most {
			break
		}
	}
	return live, used, nil
}

// moveValues moves batches from the value log to their data keys. all is false if some cannot be
// moved yet.
func (s *Store) moveValues(live []liveValue) (all bool, err error) {
	for len(live) > 0 {
		n, size := 0, 0
		for n < len(live) && live[n].p == live[0].p && (n == 0 || int64(size) < s.volume.scaled(chunkWriteBytes, 16)) {
			size += int(live[n].ref.Size)
			n++
		}
		p, _, err := s.lookup(live[0].p)
		if err != nil || p == nil { // a Raft log payload of a partition that is not yet created or was dropped
			return false, err
		}
		if all, err := p.moveValues(live[:n]); err != nil || !all {
			return false, err
		}
		live = live[n:]
	}
	return true, nil
}

// moveValues moves batches of one partition, in one commit.
func (p *Partition) moveValues(live []liveValue) (all bool, err error) {
	// Exclude trims and compactions, which could remove the batches being moved.
	p.maintenance.Lock()
	defer p.maintenance.Unlock()
	last := live[len(live)-1].at
	if p.sh == nil {
		if last >= p.HighWatermark() {
			return false, nil // also a Raft log payload, but the partition has been opened
		}
	} else if p.sh.importing() || base.RaftIndex(last) >= p.store.firstLogged(p.sh.id) {
		return false, nil // the Raft log may remove the batch at any time
	}
	size := 0
	for _, v := range live {
		size += int(v.ref.Size)
	}
	if err := p.store.AdmitInternal(size); err != nil {
		return false, err
	}
	batches, err := p.readValues(live)
	if err != nil {
		return false, err
	}
	err = p.change(func(b *pebble.Batch, _ *partitionState) error {
		for i, v := range live {
			key := keys.Entry(keys.KindData, p.id, v.at)
			now, ok, err := p.store.get(key)
			if err != nil {
				return err
			}
			if ref, isRef := vlog.DecodeRef(now); !ok || !isRef || ref != v.ref {
				continue // removed by a Raft command
			}
			if err := b.Set(key, batches[i], nil); err != nil {
				return err
			}
		}
		return nil
	}, nil)
	if errors.Is(err, ErrPartitionDropped) {
		return true, nil
	}
	return err == nil, err
}

// readValues reads batches from the value log. The result is nil for a batch that no longer exists.
func (p *Partition) readValues(live []liveValue) (batches [][]byte, err error) {
	defer p.recoverPanic(&err)
	it, err := p.store.newDataIter(p.store.db, &pebble.IterOptions{
		LowerBound: keys.Partition(keys.KindData, p.id), UpperBound: keys.PartitionEnd(keys.KindData, p.id),
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	batches = make([][]byte, len(live))
	for i, v := range live {
		key := keys.Entry(keys.KindData, p.id, v.at)
		if !it.SeekGE(key) || !bytes.Equal(it.Key(), key) {
			if err := it.Error(); err != nil {
				return nil, p.readError(v.at, err)
			}
			continue
		}
		b, err := it.batch()
		if err == nil {
			_, err = recordbatch.Verify(b)
		}
		if err != nil {
			return nil, fmt.Errorf("moving the batch at position %d of partition %d: %w", v.at, p.id, err)
		}
		batches[i] = bytes.Clone(b)
	}
	return batches, nil
}
