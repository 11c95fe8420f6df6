package salvage

import (
	"bytes"
	"errors"
	"io/fs"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/vlog"
)

// batches compares the data keys with the index. A batch and its index entry are written and deleted together, and
// a compaction that changes a batch changes its size in both.
func (r *refill) batches(doubts spans) error {
	files, err := r.valueFiles()
	if err != nil {
		return err
	}
	err = r.eachPartition(doubts, func(id base.PartitionID) error {
		for _, s := range doubts.within(ownerSpan(keys.KindData, id)) {
			if err := errors.Join(r.need(ownerSpan(keys.KindIndex, id)), r.compareBatches(id, s, files)); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil {
		err = r.commit()
	}
	if err != nil {
		return err
	}
	return r.payloads(doubts)
}

// compareBatches is batches for a span in one partition.
func (r *refill) compareBatches(id base.PartitionID, s span, files map[uint64]bool) error {
	entries, err := r.entriesOf(id, s)
	if err != nil {
		return err
	}
	return r.iterate(s, func(data *pebble.Iterator) error {
		// deleteUpTo deletes the batches without an index entry, which are back because their deletion is lost. In a
		// cluster they stay, because the payloads of a Raft log have no index entry either, and readers skip them.
		deleteUpTo := func(key []byte) (err error) {
			for ; err == nil && data.Valid() && bytes.Compare(data.Key(), key) < 0; data.Next() {
				if r.members == nil {
					err = r.delete(data.Key())
				}
			}
			return errors.Join(err, data.Error())
		}
		data.First()
		err := r.eachEntry(entries, func(e *entry) error {
			key := keys.Entry(keys.KindData, id, e.position())
			if err := deleteUpTo(key); err != nil || !s.contains(key) {
				return err
			}
			if data.Valid() && bytes.Equal(data.Key(), key) {
				size, ref, err := sizeAt(data)
				data.Next()
				// An older version may be in a value log file that was reclaimed.
				if err != nil || size == int(e.Size) && (ref == nil || files[ref.File]) {
					return err
				}
			}
			return r.hole(id, e.position(), int(e.Size))
		})
		if err != nil {
			return err
		}
		return deleteUpTo(s.to)
	})
}

// entriesOf returns the index entries of the batches in a span of one partition's data keys.
func (r *refill) entriesOf(id base.PartitionID, s span) (span, error) {
	if _, replicated := r.members[id]; !replicated {
		return s.asKind(keys.KindIndex), nil
	}
	// Positions grow with offsets.
	whole, bounds := ownerSpan(keys.KindIndex, id), [2][]byte{}
	for i, key := range [][]byte{s.from, s.to} {
		lo := base.Offset(0)
		for hi := base.Offset(math.MaxInt64); lo < hi; {
			mid := lo + (hi-lo)/2
			e, err := r.entryAt(span{keys.Entry(keys.KindIndex, id, mid), whole.to}, (*pebble.Iterator).First)
			switch {
			case err != nil:
				return span{}, err
			case e == nil || bytes.Compare(keys.Entry(keys.KindData, id, e.position()), key) >= 0:
				hi = mid
			default:
				lo = e.at + 1
			}
		}
		bounds[i] = keys.Entry(keys.KindIndex, id, lo)
	}
	return span{bounds[0], bounds[1]}, nil
}

// sizeAt returns the size of the batch at an iterator without reading it, and its place if that is in the value log.
func sizeAt(data *pebble.Iterator) (size int, _ *vlog.Ref, err error) {
	lazy := data.LazyValue()
	if lazy.Len() >= recordbatch.HeaderSize {
		return lazy.Len(), nil, nil
	}
	v, err := data.ValueAndErr()
	if ref, ok := vlog.DecodeRef(v); ok {
		return int(ref.Size), &ref, nil
	}
	if ref, ok := layout.DecodeRemoteRef(v); ok {
		return int(ref.Size), nil, nil
	}
	return len(v), nil, err
}

// hole replaces a batch with a reference to vlog.LostFile.
func (r *refill) hole(id base.PartitionID, position base.Offset, size int) error {
	r.lossy = true
	ref, v := vlog.Ref{File: vlog.LostFile, Size: uint32(size)}, make([]byte, vlog.RefLen)
	ref.Put(v)
	return errors.Join(r.EnableHoles(), r.set(keys.Entry(keys.KindData, id, position), v), r.set(keys.Value(ref.File, id, position), nil))
}

// valueFiles returns the numbers of the value log files that exist, and vlog.LostFile.
func (r *refill) valueFiles() (map[uint64]bool, error) {
	names, err := r.FS.List(r.FS.PathJoin(r.Dir, vlog.Dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	files := map[uint64]bool{vlog.LostFile: true}
	for _, name := range names {
		if n, ok := vlog.FileNumber(name); ok {
			files[n] = true
		}
	}
	return files, nil
}

// valueIndex lists the batches of the value log files again. Open would delete a file that it takes for empty.
func (r *refill) valueIndex(doubts spans) error {
	for _, s := range doubts {
		if err := r.clear(s); err != nil {
			return err
		}
	}
	return r.each(kindSpan(keys.KindData), func(data *pebble.Iterator) error {
		_, ref, err := sizeAt(data)
		if ref == nil {
			return err
		}
		if key := keys.Value(ref.File, ownerOf[base.PartitionID](data.Key()), keys.EntryOffset(data.Key())); doubts.contains(key) {
			return r.set(key, nil)
		}
		return nil
	})
}

// readBatch reads and verifies the batch at an iterator.
func (r *refill) readBatch(data *pebble.Iterator) (batch []byte, h recordbatch.Header, err error) {
	v, err := data.ValueAndErr()
	if err == nil {
		batch, err = r.ReadBatch(r.ctx, ownerOf[base.PartitionID](data.Key()), v)
	}
	if err == nil {
		h, err = recordbatch.Verify(batch)
	}
	return batch, h, err
}
