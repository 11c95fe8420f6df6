package client

import (
	"context"
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// resultsMax is the number of a reader's results: one is being consumed, while the next one waits.
const resultsMax = 2

// reader implements engine.Reader. feed.mu guards its fields.
type reader struct {
	*partition
	f *feed

	want       protocol.ReaderChange
	changed    bool // it is in feed.changed
	verifying  bool // see confirmedLocked
	confirming bool // see confirmHighLocked
	// results are consecutive, and only the last can have an error. That stays until a retry has answered, so that the
	// consumer keeps its backoff.
	results []protocol.Fetched
	offsets protocol.Offsets
	visited uint64 // see starvesLocked
	// These are from the last result that was read.
	tombstonesFrom, compactedTo, skipTo base.Offset
}

var _ engine.Reader = (*reader)(nil)

func (r *reader) AtEnd(at base.Offset) bool {
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	if r.seekLocked(at) || r.c.ctx.Err() != nil {
		return false
	}
	if r.f.blocked {
		r.f.starvesLocked(r)
	}
	return true
}

// seekLocked makes the first result the one for an offset, or else asks for that and returns false.
func (r *reader) seekLocked(at base.Offset) bool {
	i := slices.IndexFunc(r.results, func(f protocol.Fetched) bool {
		if f.Err != nil {
			return f.From == at
		}
		return f.From <= at && at < f.Next
	})
	if i < 0 {
		r.dropLocked(len(r.results))
		r.askLocked(at)
		return false
	}
	r.dropLocked(i)
	r.prefetchLocked()
	return true
}

func (r *reader) Read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	f.Batches, f.Aborted, f.Bytes, f.LogStart, f.HighWatermark, f.LastStable = f.Batches[:0], nil, 0, r.LogStart(), from, from
	if !r.seekLocked(from) {
		return r.c.Err()
	}
	got := &r.results[0]
	r.tombstonesFrom, r.skipTo = got.TombstonesFrom, got.Next
	r.compactedTo = compactedToOf(got)
	r.f.progress++
	if got.Err != nil {
		r.want.Report = true
		r.askLocked(from)
		return got.Err
	}
	if from < f.LogStart && hasRecordsIn(got, from, f.LogStart) { // they were deleted after their fetch
		return &storetype.OffsetOutOfRangeError{Offset: from, LogStart: f.LogStart, HighWatermark: r.HighWatermark()}
	}
	f.Aborted, f.HighWatermark, f.LastStable = got.Aborted, got.Next, got.Next
	for _, b := range got.Batches {
		if h, err := recordbatch.ParseHeader(b); err == nil && h.NextOffset() <= from { // the consumer reports an error
			continue
		}
		if f.Bytes > 0 && f.Bytes+len(b) > maxBytes {
			break
		}
		f.Batches, f.Bytes = append(f.Batches, b), f.Bytes+len(b)
	}
	return nil
}

// compactedToOf returns engine.Reader.CompactedTo for a result.
func compactedToOf(got *protocol.Fetched) base.Offset {
	to, ok := got.CompactedTo()
	if !ok && got.TombstonesFrom == math.MaxInt64 {
		// A node of 0.7.0 without a replica tells nothing about a read without a gap. Without this estimate, a first pass
		// would fail at the first tombstone that was removed before it began.
		return got.High
	}
	return to
}

// hasRecordsIn reports whether a result has a batch in [from, to) that is neither a transaction marker nor aborted.
func hasRecordsIn(got *protocol.Fetched, from, to base.Offset) bool {
	f := storetype.Fetch{Aborted: got.Aborted}
	return slices.ContainsFunc(got.Batches, func(b protocol.Batch) bool {
		h, err := recordbatch.ParseHeader(b)
		overlaps := h.NextOffset() > from && h.BaseOffset < to
		return err != nil || (overlaps && !h.IsControl() && !f.IsAborted(&h))
	})
}

func (r *reader) Unstable() (first base.Offset, open bool) {
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	// For read_uncommitted, a server of 0.7.0 also reports the transactions of Kafka clients. AtEnd covers open Updates.
	return r.offsets.Stable, r.want.Committed && r.offsets.Stable < r.offsets.High
}

func (r *reader) TombstonesFrom() base.Offset {
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	return r.tombstonesFrom
}

func (r *reader) CompactedTo() base.Offset {
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	return r.compactedTo
}

func (r *reader) NextBatch(after base.Offset) (base.Offset, error) {
	r.f.mu.Lock()
	defer r.f.mu.Unlock()
	return max(after+1, r.skipTo), nil
}

func (r *reader) Close() {
	f, all := r.f, &r.c.feeds
	all.mu.Lock()
	defer all.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if r.want.Close {
		return
	}
	r.want.Close = true
	r.dropLocked(len(r.results))
	r.changeLocked()
	delete(f.readers, r.want.Reader)
	if len(f.readers) == 0 {
		delete(all.by, f.wake)
		f.stop()
	}
}

// receiveLocked takes an entry of a reply. It ignores the result of a request that has been replaced.
func (r *reader) receiveLocked(got *protocol.Fetched) {
	r.offsets = got.Offsets
	r.learn(got.OffsetRange)
	if got.From != r.want.From || got.From < 0 {
		return
	}
	if len(r.results) > 0 && r.results[0].Err != nil {
		r.dropLocked(1)
	}
	if got.IsResult() {
		r.results, r.want.From = append(r.results, *got), -1
		r.f.accountLocked(sizeOf(got))
		r.prefetchLocked()
	}
}

// confirmHighLocked corrects the consumer's lag in the background, if the high watermark may have been rolled back.
func (r *reader) confirmHighLocked(ctx context.Context) {
	if r.confirming || !r.high.unconfirmed() {
		return
	}
	r.confirming = true
	r.c.tasks.Go(func() {
		r.c.verifying <- struct{}{}
		confirmFloors(ctx, r.partition)
		<-r.c.verifying
		r.f.mu.Lock()
		defer r.f.mu.Unlock()
		r.confirming = false
	})
}

func (r *reader) prefetchLocked() {
	if last := &r.results[len(r.results)-1]; last.Err == nil && len(r.results) < resultsMax {
		r.askLocked(last.Next)
	}
}

// askLocked asks for the result at an offset, or with -1 for none.
func (r *reader) askLocked(from base.Offset) {
	if r.want.From != from {
		r.want.From = from
		r.changeLocked()
	}
}

func (r *reader) changeLocked() {
	if !r.changed {
		r.changed, r.f.changed = true, append(r.f.changed, r)
		base.Signal(r.f.repoll)
	}
}

// dropLocked removes the first n results.
func (r *reader) dropLocked(n int) {
	for i := range n {
		r.f.accountLocked(-sizeOf(&r.results[i]))
	}
	r.results = slices.Delete(r.results, 0, n)
}

func sizeOf(f *protocol.Fetched) (bytes int) {
	for _, b := range f.Batches {
		bytes += len(b)
	}
	return bytes
}
