package store

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
)

// Read returns batches in f, starting with the batch that contains from, up to the high watermark
// and about maxBytes. It returns at least one batch if any is available. At the high watermark, or
// where an open transaction blocks the reader (see Blocked), it returns no batches and no error.
//
// Unless f.Raw is set, a reader gets no record of an Update that has not committed. Without f.Committed, the
// batches of aborted Updates are left out, and a result without batches has a high watermark that skips no open Update.
//
// If from is outside [RecordsFrom, HighWatermark], it returns an *OffsetOutOfRangeError. For a corrupt
// batch it returns a *CorruptBatchError along with the preceding batches. It never waits for remote storage:
// see ErrDownloading and ErrRemote.
//
// Recent batches come from the tail cache and are shared with other readers. Older batches are read
// from disk into new memory, or memory from f.Alloc.
func (p *Partition) Read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	if f.Committed || f.Raw {
		return p.read(f, from, maxBytes)
	}
	return p.readUncommitted(f, from, maxBytes)
}

// read is Read, but includes the batches of aborted Updates.
func (p *Partition) read(f *storetype.Fetch, from base.Offset, maxBytes int) (err error) {
	f.Reset()
	if err := p.store.BeginRead(); err != nil {
		return err
	}
	defer p.store.EndRead()
	defer p.recoverPanic(&err)
	f.HighWatermark, f.LogStart = p.HighWatermark(), p.LogStart()
	f.LastStable = p.readableBelow(f.HighWatermark, true)
	f.End = f.HighWatermark
	if f.Committed {
		f.End = f.LastStable
	} else if !f.Raw {
		f.End = p.readableBelow(f.HighWatermark, false)
	}
	from = p.pastDeletedMarkers(from)
	if from < f.LogStart || from > f.HighWatermark {
		return p.outOfRange(from)
	}
	if from >= f.End {
		if p.isDropped() {
			return storetype.ErrPartitionDropped
		}
		return nil
	}
	// The tail cache has the batches, but not the list of aborted transactions, which the reader then gets
	// from the database. If compaction removes markers between the two reads, tailAborted reports the batches as not
	// found, and both are read from disk.
	found, err := p.readTail(f, from, maxBytes)
	if found && p.needsAborted(f, from) {
		found, err = p.tailAborted(f, from)
		// A trim between the two reads deletes entries of that list. The reader would take aborted records for
		// committed ones, so it gets the error that it would get after the trim.
		if err == nil && found && from < p.LogStart() {
			f.LogStart = p.LogStart()
			f.Reset()
			return p.outOfRange(from)
		}
	}
	if found {
		p.store.counters.tailHits.Add(1)
		p.store.Values().Following()
	}
	if err != nil || found {
		return err
	}
	p.store.counters.tailMisses.Add(1)
	// If a tiered batch cannot be downloaded and has been trimmed meanwhile, the reader gets the out-of-range error
	// below instead of the error of the download.
	if err := p.readDisk(f, from, maxBytes); err != nil && (!errors.Is(err, storetype.ErrRemote) || from >= p.LogStart()) {
		return err
	}
	// A concurrent trim may have removed the requested data. The log start offset advances before
	// data is removed, so this check is sufficient.
	f.LogStart = p.LogStart()
	if from < f.LogStart {
		f.Reset()
		return p.outOfRange(from)
	}
	return nil
}

func (p *Partition) outOfRange(from base.Offset) error {
	if p.isDropped() {
		return storetype.ErrPartitionDropped
	}
	return &storetype.OffsetOutOfRangeError{Partition: p.id, Offset: from, LogStart: p.LogStart(), HighWatermark: p.HighWatermark()}
}

func (p *Partition) isDropped() bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.dropped
}

// readTail reads from the tail cache. found is false if from is older than the cache.
func (p *Partition) readTail(f *storetype.Fetch, from base.Offset, maxBytes int) (found bool, err error) {
	proposed, err := p.takeTail(f, from, maxBytes)
	if err != nil || len(proposed) == 0 {
		return len(f.Batches) > 0, err
	}
	// Copy without the lock. Concurrent readers of the same batches each create their own copy.
	for i, b := range proposed {
		proposed[i] = b.stamped()
		f.Batches[len(f.Batches)-len(proposed)+i] = proposed[i].bytes
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range proposed {
		p.tail.replace(proposed[i])
	}
	return true, nil
}

// takeTail adds cached batches to f and returns the suffix of them that must be stamped before use.
func (p *Partition) takeTail(f *storetype.Fetch, from base.Offset, maxBytes int) (proposed []tailBatch, err error) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.dropped {
		return nil, storetype.ErrPartitionDropped
	}
	f.Generation = p.generationLocked()
	for _, b := range p.tail.find(from) {
		// A batch enters the cache before the high watermark passes it.
		if b.base >= f.End || (f.Bytes > 0 && f.Bytes+len(b.bytes) > maxBytes) {
			break
		}
		b.memory.Share() // p.mu keeps the cache's reference alive
		if b.proposed || len(proposed) > 0 {
			proposed = append(proposed, b)
		}
		f.Batches = append(f.Batches, b.bytes)
		f.Bytes += len(b.bytes)
	}
	return proposed, nil
}

// readDisk reads batches from Pebble and verifies them.
func (p *Partition) readDisk(f *storetype.Fetch, from base.Offset, maxBytes int) (err error) {
	if p.sh != nil {
		return p.readReplicated(f, from, maxBytes)
	}
	it, err := p.store.NewDataIter(p.store.KV(), p.bounds(keys.KindData, 0, f.End))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	err = p.endRemoteRead(f, it, p.readBatches(f, it, from, maxBytes))
	if err == nil {
		it.EndFetch(maxBytes)
	}
	return errors.Join(err, p.diskAborted(f, it.Iterator, from))
}

// readBatches reads batches from an iterator and verifies them.
func (p *Partition) readBatches(f *storetype.Fetch, it *db.DataIter, from base.Offset, maxBytes int) error {

	// A batch's key is its base offset, which is what a sequential consumer usually requests. Any other offset may lie
	// inside the preceding batch, so the read starts there.
	key := keys.Entry(keys.KindData, p.id, from)
	ok := it.SeekGE(key)
	if !ok || keys.EntryOffset(it.Key()) != from {
		if ok = it.SeekLT(key); !ok {
			ok = it.First()
		}
	}
	var arena []byte
	for ; ok; ok = it.Next() {
		if ref, remote := it.RemoteRef(); remote && ref.Segment.End <= from {
			continue // it ends before from, and needs no download
		}
		if f.Bytes > 0 {
			if size, err := it.BatchSize(); err != nil {
				return p.readError(keys.EntryOffset(it.Key()), err)
			} else if f.Bytes+size > maxBytes {
				break
			}
		}
		v, mine, err := it.BatchTo(f.Allocate)
		h, err := p.verified(it, v, err)
		if err != nil {
			return err
		}
		// The preceding batch does not contain from, because compaction has removed the batch that did.
		if h.LastOffset() < from {
			continue
		}
		if !mine {
			v = f.Keep(v, &arena)
		}
		f.Bytes += len(v)
		f.Batches = append(f.Batches, v)
	}
	return it.Error()
}

// verified checks the result of reading a data key, including the batch's checksum and base offset,
// and returns the batch header.
func (p *Partition) verified(it *db.DataIter, v []byte, err error) (recordbatch.Header, error) {
	at := keys.EntryOffset(it.Key())
	h, err := it.Verify(v, err)
	if err != nil {
		return h, p.readError(at, err)
	}
	if h.BaseOffset != at {
		return h, &storetype.CorruptBatchError{Partition: p.id, Offset: at, Cause: fmt.Errorf("batch header has base offset %d", h.BaseOffset)}
	}
	return h, nil
}

// readError wraps an error from reading one batch. It returns a *CorruptBatchError for a checksum
// failure in Pebble or in the batch, and for an unsupported magic or codec, which no batch had when
// it was stored.
func (p *Partition) readError(at base.Offset, err error) error { return readError(at, err, p.id) }

func readError(at base.Offset, err error, id base.PartitionID) error {
	if errors.Is(err, storetype.ErrDownloading) {
		return err
	}
	if db.IsUnreadableBatch(err) {
		return &storetype.CorruptBatchError{Partition: id, Offset: at, Cause: err}
	}
	return fmt.Errorf("reading the batch at offset %d: %w", at, err)
}

// recoverPanic, when deferred, converts a Pebble panic to an error and records any corruption.
func (p *Partition) recoverPanic(err *error) {
	if r := recover(); r != nil {
		*err = errors.Join(*err, fmt.Errorf("reading from %s: %w: %v", p.store.opts.Dir, storetype.ErrCorrupt, r))
	}
	if *err != nil {
		if pebble.IsCorruptionError(*err) && !errors.Is(*err, storetype.ErrCorrupt) {
			*err = p.store.ReadError("the partition", *err)
		}
		p.readDamaged(*err)
	} else {
		*err = p.store.Unreliable()
	}
}
