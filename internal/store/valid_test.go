package store

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/vlog"
)

// valid checks the invariants of a partition without concurrent writes: data and index agree, the
// totals match the entries, and the tail cache is a subset of the stored batches.
func (p *Partition) valid() error {
	var bytes, records int64
	start, hw := p.LogStart(), p.HighWatermark()
	if start < 0 || start > hw {
		return fmt.Errorf("log start %d, high watermark %d", start, hw)
	}
	if to := p.CompactedTo(); to > hw {
		return fmt.Errorf("compacted to %d, high watermark %d", to, hw)
	}
	next, lastBlock := base.Offset(0), base.Offset(-1)
	var lastTime int64 = -1
	var lastBytes, lastRecords uint64
	stored := map[base.Offset][]byte{}
	err := p.scanBatches(0, hw, func(b storedBatch) (bool, error) {
		e := b.entry
		bad := func(format string, args ...any) (bool, error) {
			return false, fmt.Errorf("batch at %d: %s", b.at, fmt.Sprintf(format, args...))
		}
		switch {
		case b.at < next:
			return bad("the one before ends at %d", next)
		case b.header.NextOffset() > hw:
			return bad("ends at %d, the high watermark is %d", b.header.NextOffset(), hw)
		case b.header.NextOffset() <= start:
			return bad("is below the log start %d", start)
		case e.LastOffsetDelta != b.header.LastOffsetDelta || e.Records != b.header.NumRecords || int(e.Size) != len(b.bytes):
			return bad("index says %+v, header %+v", *e, b.header)
		case (e.ProducerID != b.header.ProducerID && !b.header.IsControl()) || e.Epoch != b.header.LeaderEpoch:
			return bad("index says %+v, header %+v", *e, b.header)
		case e.MaxTimestamp < b.header.MaxTimestamp || (b.at/timeBlock == lastBlock && e.MaxTimestamp < lastTime):
			return bad("timestamp %d, bound %d after %d", b.header.MaxTimestamp, e.MaxTimestamp, lastTime)
		case e.BytesTotal < lastBytes || e.RecordsTotal < lastRecords:
			return bad("totals %d, %d after %d, %d", e.BytesTotal, e.RecordsTotal, lastBytes, lastRecords)
		}
		next, lastBlock, lastTime, lastBytes, lastRecords = b.header.NextOffset(), b.at/timeBlock, e.MaxTimestamp, e.BytesTotal, e.RecordsTotal
		bytes += int64(e.Size)
		records += int64(e.Records)
		stored[b.at] = slices.Clone(b.bytes)
		return true, nil
	})
	if err != nil {
		return err
	}
	if hw > start && next != hw {
		return fmt.Errorf("the last batch ends at %d, the high watermark is %d", next, hw)
	}
	if bytes != p.SizeBytes() || records != p.Records() {
		return fmt.Errorf("%d bytes and %d records are stored, the totals say %d and %d", bytes, records, p.SizeBytes(), p.Records())
	}
	entries := 0
	if err := p.scanIndex(0, hw, func(base.Offset, *layout.IndexEntry) bool { entries++; return true }); err != nil {
		return err
	}
	if entries != len(stored) {
		return fmt.Errorf("%d index entries for %d batches", entries, len(stored))
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	for i, b := range p.tail.batches {
		if i > 0 && b.base <= p.tail.batches[i-1].last {
			return fmt.Errorf("tail: %d follows %d", b.base, p.tail.batches[i-1].last)
		}
		if b.last < start {
			continue // trimmed, so not visible to readers
		}
		if !slices.Equal(stored[b.base], b.stamped().bytes) {
			return fmt.Errorf("tail: the batch at %d is not what is stored", b.base)
		}
	}
	return nil
}

// validGarbage checks, for a store without concurrent writes, that no value log file has more
// garbage than was counted.
func (s *Store) validGarbage() error {
	if err := db.Inspect(s.DB).AwaitRemovals(context.Background()); err != nil {
		return err
	}
	it, err := s.KV().NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindData}, UpperBound: []byte{keys.KindData + 1}})
	if err != nil {
		return err
	}
	live := make(map[uint64]int64)
	for ok := it.First(); ok; ok = it.Next() {
		if ref, ok := vlog.DecodeRef(it.Value()); ok {
			live[ref.File] += int64(ref.Size)
		}
	}
	err = it.Close()
	for _, n := range s.Values().Files.UpTo(math.MaxUint64) {
		counted, unknown := db.Inspect(s.DB).FileGarbage(n)
		if garbage := s.Values().Files.Size(n) - live[n]; !unknown && counted < garbage {
			err = errors.Join(err, fmt.Errorf("value log file %d has %d bytes of garbage, but %d are counted", n, garbage, counted))
		}
	}
	return err
}
