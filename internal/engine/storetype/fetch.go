package storetype

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Fetch is the result of a Read. It may be reused; batches from an earlier Read stay valid.
type Fetch struct {
	// Batches are complete batches in offset order. The first may begin below the requested offset.
	// They must not be modified.
	Batches [][]byte
	// Bytes is the sum of their lengths.
	Bytes int
	// HighWatermark and LogStart are as of the read.
	HighWatermark base.Offset
	LogStart      base.Offset
	// LastStable is the last stable offset, also as of the read.
	LastStable base.Offset

	// Committed selects read_committed: Read stops at the last stable offset, and replaces Aborted
	// with the aborted transactions that the batches may belong to.
	Committed bool
	Aborted   []AbortedTransaction
	// Raw selects every stored batch, including those of Updates that have not committed. It is for code that copies, checks
	// or replays the log, never for a reader's records. It must not be set with Committed.
	Raw bool

	// Lookup means that no Read of the following batches is expected, so none are downloaded ahead.
	Lookup bool

	// Alloc returns n bytes, with arbitrary contents, for batches read from disk. If it is nil,
	// Read allocates from the heap. It lets a caller reuse memory once it is done with the batches.
	Alloc func(n int) []byte

	// The store owns End and Generation during a read.
	End        base.Offset // exclusive upper bound of the read
	Generation Generation  // when the batches were taken from the tail cache

	// sorted is sortedFrom by producer and marker, for IsAborted. It is stale unless sortedFrom is Aborted.
	sorted, sortedFrom []AbortedTransaction
}

// Reset discards the results of a read.
func (f *Fetch) Reset() {
	f.Batches, f.Bytes, f.Aborted, f.sortedFrom = f.Batches[:0], 0, f.Aborted[:0], nil
}

// Allocate returns n bytes with arbitrary contents.
func (f *Fetch) Allocate(n int) []byte {
	if f.Alloc != nil {
		return f.Alloc(n)
	}
	return make([]byte, n)
}

// Keep copies a batch that was read from disk. Small batches share arena.
func (f *Fetch) Keep(v []byte, arena *[]byte) []byte {
	switch {
	case len(v) >= cloneBytes && f.Alloc == nil:
		return bytes.Clone(v) // avoids zeroing
	case len(v) >= cloneBytes:
		b := f.Alloc(len(v))
		return b[:copy(b, v):len(v)]
	case cap(*arena)-len(*arena) < len(v):
		// Grow gradually, so that many partitions with one small batch each use little memory.
		*arena = f.Allocate(min(arenaBytes, max(len(v), 4*cap(*arena))))[:0]
	}
	n := len(*arena)
	*arena = append(*arena, v...)
	return (*arena)[n:len(*arena):len(*arena)]
}

// IsAborted reports whether a fetched batch belongs to an aborted transaction. It takes logarithmic
// time, and must not be called concurrently.
func (f *Fetch) IsAborted(h *recordbatch.Header) bool {
	if len(f.Aborted) == 0 || !h.IsTransactional() || h.IsControl() {
		return false
	}
	if len(f.sortedFrom) != len(f.Aborted) || &f.sortedFrom[0] != &f.Aborted[0] {
		f.sortedFrom, f.sorted = f.Aborted, append(f.sorted[:0], f.Aborted...)
		slices.SortFunc(f.sorted, compareAborted)
	}
	// The producer's next abort marker.
	i, _ := slices.BinarySearchFunc(f.sorted, AbortedTransaction{ProducerID: h.ProducerID, Marker: h.BaseOffset}, compareAborted)
	return i < len(f.sorted) && f.sorted[i].ProducerID == h.ProducerID && f.sorted[i].First <= h.BaseOffset
}

// Generation counts the events that remove or replace aborted transactions above the log start.
type Generation struct {
	Removed uint64 // Partition.removed
	Imports uint64 // shard.imports
}

// AbortedTransaction is an aborted transaction that overlaps a read. The producer's batches from
// First up to its next abort marker are not committed.
type AbortedTransaction struct {
	ProducerID int64
	First      base.Offset
	Marker     base.Offset // offset of the abort marker
}

const (
	// cloneBytes is the size from which a batch read from disk gets its own allocation, which needs
	// no zeroing. Smaller batches share arenas of up to arenaBytes.
	cloneBytes = 16 << 10
	arenaBytes = 64 << 10
)

// Watchable has the methods of a Partition that report changes.
type Watchable interface {
	Watch(c chan<- struct{})
	Unwatch(c chan<- struct{})
}

// AwaitDownloads calls read, which reads from p, again after each download, for as long as it returns ErrDownloading.
func AwaitDownloads(ctx context.Context, p Watchable, read func() error) error {
	err := read()
	if !errors.Is(err, ErrDownloading) {
		return err
	}
	wake := make(chan struct{}, 1)
	p.Watch(wake)
	defer p.Unwatch(wake)
	for {
		if err = read(); !errors.Is(err, ErrDownloading) {
			return err
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// TrimStats summarizes a trim.
type TrimStats struct {
	From, To base.Offset // the log start offset before and after
	// Bytes and Records count the deleted batches, excluding a batch that contains the new log
	// start offset.
	Bytes, Records int64
}

func compareAborted(a, b AbortedTransaction) int {
	return cmp.Or(cmp.Compare(a.ProducerID, b.ProducerID), cmp.Compare(a.Marker, b.Marker))
}
