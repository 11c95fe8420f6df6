package txbuf

import (
	"errors"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Batches holds the data of one commit: one batch per partition.
type Batches struct {
	*Factory
	all     []*building // in creation order
	by      map[engine.Partition]*building
	seen    engine.Seen
	changed bool      // a row in seen is known to have changed
	since   time.Time // when the first record was added
	expired int64     // number of tombstones of expired rows
}

// building is a batch under construction.
type building struct {
	*part
	recordbatch.Builder
	at         base.Offset // base offset, once stored
	appendTime int64       // in ms, once stored with log append time
}

// Batches returns an empty Batches.
func (s *Factory) Batches() *Batches {
	return &Batches{Factory: s, by: make(map[engine.Partition]*building)}
}

// Bytes returns the uncompressed size of the batches.
func (b *Batches) Bytes() (n int) {
	for _, x := range b.all {
		n += x.Size()
	}
	return n
}

// Fits reports whether the records of u are certain to fit in the batches.
func (b *Batches) Fits(u *Buffer) bool {
	for to, p := range u.parts {
		size := recordbatch.HeaderSize
		if x := b.by[to]; x != nil {
			size = x.Size()
		}
		if size+p.bytes > p.state.MaxMessageBytes {
			return false
		}
	}
	return true
}

// Add copies the records and the read set of u. Unless b is empty or Fits returned true, it may fail
// with a *TxTooLargeError, after which b is unusable.
func (b *Batches) Add(u *Buffer) error {
	if len(b.all) == 0 {
		b.since = u.Clock.Now()
	}
	for i := u.skip; i < len(u.records); i++ {
		r := &u.records[i]
		if r.expires {
			b.expired++
		}
		x := b.by[r.part.to]
		if x == nil {
			x = b.begin(new(*r.part))
		}
		r.nth = x.Len()
		if err := x.Append(r.ms, r.Key, r.Value, r.Headers); err != nil {
			return err
		}
		if x.Size() > x.state.MaxMessageBytes {
			return x.tooLarge(x.Size())
		}
	}
	u.stored = b
	b.seen, b.changed = u.appendReadSet(b.seen), b.changed || u.reads.changed
	return nil
}

// begin adds an empty batch, with capacity for the bytes of p. It takes ownership of p.
func (b *Batches) begin(p *part) *building {
	x := &building{part: p}
	x.Reset(make([]byte, 0, recordbatch.HeaderSize+p.bytes))
	b.all, b.by[p.to] = append(b.all, x), x
	return x
}

// Store stores the batches by calling commit, which must not retain the slice. It returns
// storetype.ErrRowChanged if the read set has changed.
func (b *Batches) Store(commit func([]*engine.Append, engine.Seen) error) error {
	list, seen, err := b.Seal()
	if err != nil {
		return err
	}
	if err := commit(list, seen); err != nil {
		if errors.Is(err, storetype.ErrRowChanged) {
			return err // the transaction will be retried
		}
		for _, a := range list {
			b.Metrics.FailedRecords.Add(int64(a.Header.NumRecords))
		}
		return err
	}
	b.Stored(list)
	return nil
}

// Stored records that the result of Seal was committed.
func (b *Batches) Stored(list []*engine.Append) {
	b.Metrics.ExpiredRows.Add(b.expired)
	took := b.Clock.Now().Sub(b.since)
	for i, a := range list {
		b.all[i].at, b.all[i].appendTime = a.BaseOffset, a.Header.MaxTimestamp
		b.Metrics.Acknowledged(len(a.Batch), took)
	}
}

// Seal finishes the batches, and returns them with the read set. It returns storetype.ErrRowChanged if that is known to have changed.
func (b *Batches) Seal() ([]*engine.Append, engine.Seen, error) {
	if b.changed { // validation would accept a row that was inserted and deleted again
		return nil, b.seen, storetype.ErrRowChanged
	}
	c := b.compressors.Get()
	defer b.compressors.Put(c)
	list := make([]*engine.Append, len(b.all))
	for i, x := range b.all {
		codec, level := x.state.Compression(recordbatch.None, 0)
		buf, err := x.Finish(recordbatch.FinishOptions{Codec: codec, Level: level, Compressor: c, ProducerID: recordbatch.NoProducerID})
		if err != nil {
			return nil, b.seen, err
		}
		a, err := x.state.ToAppend(buf, x.to, b.Clock, b.Guard)
		if err != nil {
			return nil, b.seen, err
		}
		a.AcksAll = true
		list[i] = &a
	}
	return list, b.seen, nil
}
