package store

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// Cleanable describes the part of a partition that is eligible for compaction.
type Cleanable struct {
	// Bytes is the size of the batches appended since the last compaction that are old enough to
	// compact and, in a cluster, no longer in the Raft log.
	Bytes int64
	// Ratio is Bytes as a fraction (0 to 1) of the stored bytes, excluding batches too recent to
	// compact. It is compared with min.cleanable.dirty.ratio.
	Ratio float64
}

// Cleanable returns how much a compaction with the given options could clean. It reads little
// besides index entries.
func (p *Partition) Cleanable(o CompactOptions) (out Cleanable, err error) {
	from := p.CompactedTo()
	c := cleaner{p: p, o: o.withDefaults(p.store.opts.Clock)}
	upTo, err := c.cleanableEnd()
	if err != nil || upTo <= from {
		return out, err
	}
	limit, err := p.unloggedEnd()
	if upTo = min(upTo, limit); err != nil || upTo <= from {
		return out, err
	}
	if err := p.store.beginRead(); err != nil {
		return out, err
	}
	defer p.store.endRead()
	defer p.recoverPanic(&err)
	defer p.guardImport(&err)()
	if err != nil {
		return out, err
	}
	it, err := p.store.db.NewIter(p.bounds(keys.KindIndex, 0, p.HighWatermark()))
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	// These entries give the cumulative bytes before the first dirty batch, through the last
	// cleanable batch, and through the end of the log.
	var first, last, end layout.IndexEntry
	for _, at := range []struct {
		e    *layout.IndexEntry
		seek func() bool
	}{
		{&first, func() bool { return it.SeekGE(keys.Entry(keys.KindIndex, p.id, from)) }},
		{&last, func() bool { return it.SeekLT(keys.Entry(keys.KindIndex, p.id, upTo)) }},
		{&end, it.Last},
	} {
		if !at.seek() {
			return out, it.Error() // all batches were removed
		}
		if err := p.decodeIndex(it, at.e); err != nil {
			return out, err
		}
	}
	before := int64(first.BytesTotal) - int64(first.Size)
	out.Bytes = int64(last.BytesTotal) - before
	clean := max(0, p.SizeBytes()-(int64(end.BytesTotal)-before))
	if out.Bytes <= 0 {
		return Cleanable{}, nil
	}
	out.Ratio = float64(out.Bytes) / float64(clean+out.Bytes)
	return out, nil
}

func (p *Partition) decodeIndex(it *pebble.Iterator, e *layout.IndexEntry) error {
	v, err := it.ValueAndErr()
	if err == nil {
		err = e.Decode(v)
	}
	if err != nil {
		return &CorruptBatchError{p.id, keys.EntryOffset(it.Key()), err}
	}
	return nil
}
