package store

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// An Update that spans shards is stored as a Kafka transaction, and each attempt that loses a conflict leaves aborted
// records. The program knows nothing of those, so no reader may get them. read_committed excludes them like those of any
// transaction. This file excludes them for read_uncommitted, which still shows the transactions of Kafka clients.

// Blocked returns the offset from which an open transaction withholds the records from a reader: any transaction
// if committed is set, and otherwise only an Update.
func (p *Partition) Blocked(committed bool) (from base.Offset, blocked bool) {
	if committed {
		return p.Unstable()
	}
	return p.loadOpen(&p.openUpdate)
}

// ReadableEnd returns the offset up to which a reader gets records. See Blocked.
func (p *Partition) ReadableEnd(committed bool) base.Offset {
	return p.readableBelow(p.HighWatermark(), committed)
}

// readableBelow is ReadableEnd for a previously loaded high watermark. A transaction that began since then lies above hw.
func (p *Partition) readableBelow(hw base.Offset, committed bool) base.Offset {
	if from, blocked := p.Blocked(committed); blocked {
		return min(hw, from)
	}
	return hw
}

// readUncommitted is Read for read_uncommitted.
func (p *Partition) readUncommitted(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	for {
		err := p.read(f, from, maxBytes)
		if len(f.Batches) == 0 {
			// The caller continues at the high watermark, which must not take it past an open Update.
			f.HighWatermark = min(f.HighWatermark, max(from, f.End))
			return err
		}
		from = dropAbortedUpdates(f, from)
		if len(f.Batches) > 0 {
			return err
		}
		// A Kafka client advances only past the batches that it gets, so the read continues until it has one. The abort
		// marker is the latest, unless an open Update precedes it. If there was an error, it recurs.
	}
}

// dropAbortedUpdates removes the batches of aborted Updates from f, and empties its list of aborted transactions.
// It returns the offset after the last removed batch, or from if there is none.
func dropAbortedUpdates(f *storetype.Fetch, from base.Offset) base.Offset {
	if len(f.Aborted) == 0 {
		return from
	}
	f.Batches = slices.DeleteFunc(f.Batches, func(b []byte) bool {
		h, _ := recordbatch.ParseHeader(b) // the store has verified it
		if !h.IsUpdate() || !f.IsAborted(&h) {
			return false
		}
		from = h.NextOffset()
		f.Bytes -= len(b)
		return true
	})
	f.Aborted = f.Aborted[:0]
	return from
}

// needsAborted reports whether the batches in f, which were read from an offset on, need the list of aborted transactions.
func (p *Partition) needsAborted(f *storetype.Fetch, from base.Offset) bool {
	if f.Raw || len(f.Batches) == 0 || int64(from) >= p.abortedTo.Load() {
		return false
	}
	return f.Committed || slices.ContainsFunc(f.Batches, func(b []byte) bool {
		h, _ := recordbatch.ParseHeader(b) // the store has verified it
		return h.IsUpdate()
	})
}
