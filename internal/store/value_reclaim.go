package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// smallestValueFile is the part of a whole file that one has to have in use to be kept.
// Every Reclaim ends the last file, and in a store that gets little these would be many.
const smallestValueFile = 64

// syncValues makes durable what was written to the value log.
func (s *Store) syncValues() error {
	if err := s.values.sync(); err != nil {
		return s.fail(err)
	}
	return nil
}

// sweepValues removes the files that Pebble does not know: of commits that a crash took, and
// those that an earlier life did not come to remove.
func (s *Store) sweepValues() (err error) {
	files := s.values.files.upTo(s.values.number)
	if len(files) == 0 {
		return nil
	}
	defer s.caught("reading what the value log holds", &err)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{kindValue}, UpperBound: []byte{kindValue + 1}})
	if err != nil {
		return s.readError("what the value log holds", err)
	}
	defer func() {
		if cerr := it.Close(); !pebble.IsCorruptionError(cerr) {
			err = errors.Join(err, s.readError("what the value log holds", cerr))
		}
	}()
	for _, n := range files {
		if it.SeekGE(valueKey(n, 0, 0)) && binary.BigEndian.Uint64(it.Key()[1:]) == n {
			continue
		}
		if err := it.Error(); err != nil {
			if pebble.IsCorruptionError(err) {
				continue // it stays, for what it holds may be in use
			}
			return s.readError("what the value log holds", err)
		}
		s.values.files.drop(n)
	}
	return nil
}

// CheckValueFiles returns ErrCorrupt if a file of the value log is missing. It reads none of them, and is for a store
// that nobody else uses.
func (s *Store) CheckValueFiles() (err error) {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	defer s.caught("reading what the value log holds", &err)
	it, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte{kindValue}, UpperBound: []byte{kindValue + 1}})
	if err != nil {
		return s.readError("what the value log holds", err)
	}
	defer func() { err = errors.Join(err, s.readError("what the value log holds", it.Close())) }()
	for n := uint64(0); it.SeekGE(valueKey(n, 0, 0)); n++ {
		if n = binary.BigEndian.Uint64(it.Key()[1:]); s.values.files.size(n) == 0 {
			return fmt.Errorf("%w: %s is missing, or empty", ErrCorrupt, s.values.path(n))
		}
	}
	return nil
}

// liveValue is a batch in the value log that Pebble refers to.
type liveValue struct {
	p   base.PartitionID
	at  base.Offset
	ref valueRef
}

// reclaimValues removes the files of the value log of which nothing is in use. What is in
// use of a file that is garbage for the most part is moved into Pebble before.
func (s *Store) reclaimValues(ctx context.Context) error {
	last, err := s.values.seal()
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
	for _, n := range s.values.files.upTo(last) {
		if err := errors.Join(ctx.Err(), s.usableDisk()); err != nil {
			return err
		}
		size := s.values.files.size(n)
		most := max(int64(float64(size)*(1-ratio)), s.values.fileBytes/smallestValueFile)
		live, used, err := s.liveValues(n, most)
		if errors.Is(err, ErrCorrupt) {
			continue // what of it is in use is not known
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
		if err != nil && !errors.Is(err, ErrDiskFull) { // of this file or one partition; the others do not wait for it
			s.opts.Logger.Error("what is in use of a file cannot be moved; the file is kept", "file", s.values.path(n), "err", err)
		}
		if !all {
			// So that another Reclaim is due, whether more is removed or not.
			s.garbage.keep(live[0].p, size-used, 1, s.sizeIfOpen(live[0].p))
			s.addPins(pins, live, size-used)
			continue
		}
		// The fsync makes durable, too, what was removed and moved before.
		from, to := valueKeys(n)
		if err := s.writeDirectly(true, func(b *pebble.Batch) error { return b.DeleteRange(from, to, nil) }); err != nil {
			return err
		}
		s.values.files.drop(n)
	}
	return nil
}

// addPins notes the Raft logs that still have live batches of a file with that much garbage.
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

// liveValues returns what is in use of a file, and how many bytes that is. Above most it
// looks no further.
func (s *Store) liveValues(file uint64, most int64) (live []liveValue, used int64, err error) {
	defer s.caught("reading what the value log holds", &err)
	from, to := valueKeys(file)
	held, err := s.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return nil, 0, s.readError("what the value log holds", err)
	}
	defer func() { err = errors.Join(err, s.readError("what the value log holds", held.Close())) }()
	data, err := held.Clone(pebble.CloneOptions{IterOptions: &pebble.IterOptions{
		LowerBound: []byte{kindData}, UpperBound: []byte{kindData + 1},
	}})
	if err != nil {
		return nil, 0, s.readError("what the value log holds", err)
	}
	defer func() { err = errors.Join(err, s.readError("what the value log holds", data.Close())) }()
	var key [entryKeyLen]byte
	for ok := held.First(); ok; ok = held.Next() {
		v := liveValue{
			p:  base.PartitionID(binary.BigEndian.Uint64(held.Key()[9:])),
			at: base.Offset(binary.BigEndian.Uint64(held.Key()[17:])),
		}
		putEntryKey(key[:], kindData, v.p, v.at)
		if !data.SeekGE(key[:]) || !bytes.Equal(data.Key(), key[:]) {
			if err := data.Error(); err != nil { // the next seek forgets it
				return nil, 0, s.readError("what the value log holds", err)
			}
			continue
		}
		b, err := data.ValueAndErr()
		if err != nil {
			return nil, 0, s.readError("what the value log holds", err)
		}
		if v.ref, ok = decodeValueRef(b); !ok || v.ref.file != file {
			continue // compacted, or replaced in the Raft log
		}
		live = append(live, v)
		if used += int64(v.ref.size); used > most {
			break
		}
	}
	return live, used, nil
}

// moveValues puts batches of the value log under their data keys. all is false if some have
// to stay for now.
func (s *Store) moveValues(live []liveValue) (all bool, err error) {
	for len(live) > 0 {
		n, size := 0, 0
		for n < len(live) && live[n].p == live[0].p && (n == 0 || int64(size) < s.volume.scaled(pieceWriteBytes, 16)) {
			size += int(live[n].ref.size)
			n++
		}
		p, _, err := s.lookup(live[0].p)
		if err != nil || p == nil { // the Raft log has it, of a partition that is to come or was dropped
			return false, err
		}
		if all, err := p.moveValues(live[:n]); err != nil || !all {
			return false, err
		}
		live = live[n:]
	}
	return true, nil
}

// moveValues is that of one partition, and makes one commit.
func (p *Partition) moveValues(live []liveValue) (all bool, err error) {
	// Trims and compactions, which remove what is moved here, are kept out.
	p.maintenance.Lock()
	defer p.maintenance.Unlock()
	last := live[len(live)-1].at
	if p.sh == nil {
		if last >= p.HighWatermark() {
			return false, nil // the same, and somebody has asked for the partition
		}
	} else if p.sh.importing() || base.RaftIndex(last) >= p.store.firstLogged(p.sh.id) {
		return false, nil // the Raft log may remove it at any time
	}
	size := 0
	for _, v := range live {
		size += int(v.ref.size)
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
			key := entryKey(kindData, p.id, v.at)
			now, ok, err := p.store.get(key)
			if err != nil {
				return err
			}
			if ref, isRef := decodeValueRef(now); !ok || !isRef || ref != v.ref {
				continue // a command removed it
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

// readValues reads batches from the value log; of one that is not there any more it
// returns nil.
func (p *Partition) readValues(live []liveValue) (batches [][]byte, err error) {
	defer p.caught(&err)
	it, err := p.store.newDataIter(p.store.db, &pebble.IterOptions{
		LowerBound: partitionKey(kindData, p.id), UpperBound: partitionEnd(kindData, p.id),
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	batches = make([][]byte, len(live))
	for i, v := range live {
		key := entryKey(kindData, p.id, v.at)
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
