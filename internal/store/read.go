package store

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Fetch is the result of a Read. It may be used again; the bytes of an earlier
// Read stay valid.
type Fetch struct {
	// Batches are whole batches in offset order. The first may begin below the
	// offset that was asked for. They must not be written to.
	Batches [][]byte
	// Bytes is the sum of their lengths.
	Bytes int
	// HighWatermark and LogStart are as of the read.
	HighWatermark base.Offset
	LogStart      base.Offset
	// LastStable is the last stable offset, also as of the read.
	LastStable base.Offset

	// Committed says to read up to the last stable offset only, and to tell of the aborted
	// transactions that the batches are of, or may be. Read sets Aborted anew.
	Committed bool
	Aborted   []AbortedTransaction

	// Alloc gives memory of n bytes for batches that are read from disk. What is in it
	// does not matter. Nil is fresh memory; a caller that is done with the batches at some
	// point may have it used again.
	Alloc func(n int) []byte

	end base.Offset // what is read lies below
	gen generation  // as of the tail's batches

	// sorted is sortedFrom by producer and marker, for IsAborted. It is stale unless sortedFrom is Aborted.
	sorted, sortedFrom []AbortedTransaction
}

// forget drops what was read.
func (f *Fetch) forget() {
	f.Batches, f.Bytes, f.Aborted, f.sortedFrom = f.Batches[:0], 0, f.Aborted[:0], nil
}

// alloc returns memory of n bytes with any content.
func (f *Fetch) alloc(n int) []byte {
	if f.Alloc != nil {
		return f.Alloc(n)
	}
	return make([]byte, n)
}

// keep copies a batch that was read from disk. arena is what small ones share.
func (f *Fetch) keep(v []byte, arena *[]byte) []byte {
	switch {
	case len(v) >= cloneBytes && f.Alloc == nil:
		return bytes.Clone(v) // not zeroed before
	case len(v) >= cloneBytes:
		b := f.Alloc(len(v))
		return b[:copy(b, v):len(v)]
	case cap(*arena)-len(*arena) < len(v):
		// Many partitions of which each has one small batch should not take much.
		*arena = f.alloc(min(arenaBytes, max(len(v), 4*cap(*arena))))[:0]
	}
	n := len(*arena)
	*arena = append(*arena, v...)
	return (*arena)[n:len(*arena):len(*arena)]
}

// Read finds the batches from the one that holds offset from on, up to the high
// watermark and to about maxBytes; at least one batch if there is one. At the
// high watermark, or from the last stable offset on if only what is committed is
// wanted, it returns no batch and no error. Outside of [LogStart,
// HighWatermark] it returns an *OffsetOutOfRangeError, for a damaged batch a
// *CorruptBatchError, beside the batches before it.
//
// Recent batches come from memory and are shared with other readers; older ones
// are read from disk into fresh memory, or that of f.Alloc.
func (p *Partition) Read(f *Fetch, from base.Offset, maxBytes int) (err error) {
	f.forget()
	if err := p.store.beginRead(); err != nil {
		return err
	}
	defer p.store.endRead()
	defer p.caught(&err)
	f.HighWatermark, f.LogStart = p.HighWatermark(), p.LogStart()
	f.LastStable = p.stableBelow(f.HighWatermark)
	if f.end = f.HighWatermark; f.Committed {
		f.end = f.LastStable
	}
	if from < f.LogStart || from > f.HighWatermark {
		return p.outOfRange(from)
	}
	if from >= f.end {
		if p.isDropped() {
			return ErrPartitionDropped
		}
		return nil
	}
	found, err := p.readTail(f, from, maxBytes)
	if found && f.Committed && int64(from) < p.abortedTo.Load() {
		if found, err = p.tailAborted(f, from); err == nil && found && from < p.LogStart() {
			f.LogStart = p.LogStart() // a trim may have removed what is missing here
			f.forget()
			return p.outOfRange(from)
		}
	}
	if found {
		p.store.counters.tailHits.Add(1)
	}
	if err != nil || found {
		return err
	}
	p.store.counters.tailMisses.Add(1)
	if err := p.readDisk(f, from, maxBytes); err != nil {
		return err
	}
	// A trim that came between may have removed what was asked for: the log
	// start moves before the data goes, so this look is decisive.
	if f.LogStart = p.LogStart(); from < f.LogStart {
		f.forget()
		return p.outOfRange(from)
	}
	return nil
}

func (p *Partition) outOfRange(from base.Offset) error {
	if p.isDropped() {
		return ErrPartitionDropped
	}
	return &OffsetOutOfRangeError{Partition: p.id, Offset: from, LogStart: p.LogStart(), HighWatermark: p.HighWatermark()}
}

func (p *Partition) isDropped() bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.dropped
}

// readTail takes what is in memory; found is false when the offset is older.
func (p *Partition) readTail(f *Fetch, from base.Offset, maxBytes int) (found bool, err error) {
	proposed, err := p.takeTail(f, from, maxBytes)
	if err != nil || len(proposed) == 0 {
		return len(f.Batches) > 0, err
	}
	// Copied without the lock. Who reads the same meanwhile makes a copy of its own.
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

// takeTail takes what is in memory and returns the batches at the end of it that are to
// be stamped before anybody gets them.
func (p *Partition) takeTail(f *Fetch, from base.Offset, maxBytes int) (proposed []tailBatch, err error) {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.dropped {
		return nil, ErrPartitionDropped
	}
	f.gen = p.generationLocked()
	for _, b := range p.tail.find(from) {
		// A batch is pushed before the high watermark moves past it.
		if b.base >= f.end || (f.Bytes > 0 && f.Bytes+len(b.bytes) > maxBytes) {
			break
		}
		b.memory.Share() // while the tail holds it, which p.mu keeps it doing
		if b.proposed || len(proposed) > 0 {
			proposed = append(proposed, b)
		}
		f.Batches = append(f.Batches, b.bytes)
		f.Bytes += len(b.bytes)
	}
	return proposed, nil
}

const (
	// cloneBytes is from where on a batch read from disk gets memory of its own,
	// which need not be zeroed first; smaller ones share pieces of arenaBytes.
	cloneBytes = 16 << 10
	arenaBytes = 64 << 10
)

// readDisk reads from Pebble and checks every batch.
func (p *Partition) readDisk(f *Fetch, from base.Offset, maxBytes int) (err error) {
	if p.sh != nil {
		return p.readReplicated(f, from, maxBytes)
	}
	it, err := p.store.newDataIter(p.store.db, p.bounds(kindData, 0, f.end))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	err = p.readBatches(f, it, from, maxBytes)
	return errors.Join(err, p.diskAborted(f, it.Iterator, from))
}

// readBatches reads the batches that an iterator shows and checks each.
func (p *Partition) readBatches(f *Fetch, it *dataIter, from base.Offset, maxBytes int) error {

	// A consumer that goes on where it stopped asks for a base offset.
	key := entryKey(kindData, p.id, from)
	ok := it.SeekGE(key)
	if !ok || entryOffset(it.Key()) != from {
		if ok = it.SeekLT(key); !ok {
			ok = it.First()
		}
	}
	var arena []byte
	for ; ok; ok = it.Next() {
		if f.Bytes > 0 {
			if size, err := it.size(); err != nil {
				return p.readError(entryOffset(it.Key()), err)
			} else if f.Bytes+size > maxBytes {
				break
			}
		}
		v, mine, err := it.batchTo(f.alloc)
		h, err := p.verified(it.Key(), v, err)
		if err != nil {
			return err
		}
		if h.LastOffset() < from {
			continue
		}
		if !mine {
			v = f.keep(v, &arena)
		}
		f.Bytes += len(v)
		f.Batches = append(f.Batches, v)
	}
	return it.Error()
}

// verified returns the header of a batch that was read, or tried to, from under a data key,
// once its checksum and its offset were found right.
func (p *Partition) verified(key, v []byte, err error) (h recordbatch.Header, _ error) {
	at := entryOffset(key)
	if err == nil {
		h, err = recordbatch.Verify(v)
	}
	if err != nil {
		return h, p.readError(at, err)
	}
	if h.BaseOffset != at {
		return h, &CorruptBatchError{p.id, at, fmt.Errorf("the batch says base offset %d", h.BaseOffset)}
	}
	return h, nil
}

// readError makes an error about one batch. Damage that Pebble's own checksums
// found is told like damage that ours found, and so is a batch of a kind that
// none was when it was stored.
func (p *Partition) readError(at base.Offset, err error) error { return readError(at, err, p.id) }

func readError(at base.Offset, err error, id base.PartitionID) error {
	if pebble.IsCorruptionError(err) || errors.Is(err, ErrCorrupt) || errors.Is(err, recordbatch.ErrCorrupt) ||
		errors.Is(err, recordbatch.ErrUnsupportedMagic) || errors.Is(err, recordbatch.ErrUnsupportedCodec) {
		return &CorruptBatchError{Partition: id, Offset: at, Cause: err}
	}
	return fmt.Errorf("reading the batch at offset %d: %w", at, err)
}

// caught, deferred, makes an error of a panic of Pebble, and notes damage.
func (p *Partition) caught(err *error) {
	if r := recover(); r != nil {
		*err = errors.Join(*err, fmt.Errorf("reading from %s: %w: %v", p.store.opts.Dir, ErrCorrupt, r))
	}
	if *err != nil {
		if pebble.IsCorruptionError(*err) && !errors.Is(*err, ErrCorrupt) {
			*err = p.store.readError("the partition", *err)
		}
		p.readDamaged(*err)
	}
}
