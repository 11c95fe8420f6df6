package watch

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// fetchBytes limits a read, unless its first batch is larger.
	fetchBytes = 1 << 20
	// decodersMax is the size of a decoderPool.
	decodersMax = 4
)

// ErrBehind means that a read may have skipped a tombstone, which compaction or a trim has removed.
var ErrBehind = errors.New("a tombstone may have been removed")

var errOverflow = errors.New("its buffer is full")

// ReadError is the failure to read a partition.
type ReadError struct {
	Partition int32
	// Offset is that of the read. Next follows the records if they are corrupt, and is 0 otherwise.
	Offset, Next base.Offset
	Err          error
}

func (e *ReadError) Error() string {
	return fmt.Sprintf("partition %d offset %d: %v", e.Partition, e.Offset, e.Err)
}

func (e *ReadError) Unwrap() error { return e.Err }

// decoderPool bounds the number of concurrent reads, and so their memory. It is never closed.
type decoderPool chan *recordbatch.Decompressor

func newDecoderPool() decoderPool {
	pool := make(decoderPool, decodersMax)
	for range decodersMax {
		pool <- recordbatch.NewDecompressor(engine.MaxDecompressedBytes)
	}
	return pool
}

// partitionRead is one read of a partition.
type partitionRead struct {
	reader    engine.Reader
	partition int32
	maxBytes  int
	// visit receives each committed record, which is valid until it returns. It reports whether to continue.
	visit func(*Record) bool
	// Cursor is where the read starts. It advances past the visited records.
	Cursor
}

// Readable reports whether a read of committed records from an offset would not have to wait. If not, the reader sends on
// its channel later.
func Readable(r engine.Reader, from base.Offset) bool {
	if r.AtEnd(from) {
		return false
	}
	first, open := r.Unstable()
	return !open || from < first || from > r.HighWatermark()
}

func (r *partitionRead) ready() bool { return Readable(r.reader, r.Next) }

// read runs a read that is ready. It returns a *ReadError only if the cursor has not advanced: otherwise
// the next read meets the error.
func (h *Hub) read(ctx context.Context, pool decoderPool, r *partitionRead) error {
	var unpack *recordbatch.Decompressor
	select {
	case unpack = <-pool:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { pool <- unpack }()
	from, f := r.Next, storetype.Fetch{Committed: true}
	err := r.reader.Read(&f, from, r.maxBytes)
	switch {
	case err != nil && len(f.Batches) == 0:
		return FetchError(r.reader, r.partition, from, err)
	case from < r.reader.TombstonesFrom() && engine.HasGap(&f, from):
		return ErrBehind
	case len(f.Batches) > 0:
		h.Fetched(f.Bytes)
	}
	return r.visitFetch(&f, unpack)
}

// VisitFetch passes the committed records of a read from an offset to visit, and returns the offset of the next read. It
// returns a *ReadError only if that has not advanced.
func VisitFetch(f *storetype.Fetch, partition int32, from base.Offset, unpack *recordbatch.Decompressor, visit func(*Record) bool) (next base.Offset, err error) {
	r := partitionRead{partition: partition, visit: visit, Cursor: Cursor{Next: from}}
	err = r.visitFetch(f, unpack)
	return r.Next, err
}

func (r *partitionRead) visitFetch(f *storetype.Fetch, unpack *recordbatch.Decompressor) error {
	from := r.Next
	if len(f.Batches) == 0 {
		r.Next = max(from, min(f.HighWatermark, f.LastStable))
	}
	for _, batch := range f.Batches {
		more, err := r.decode(f, batch, unpack)
		if err != nil && r.Next == from {
			return err
		} else if !more {
			break
		}
	}
	return nil
}

// FetchError translates the error of a read from an offset to ErrBehind or a *ReadError.
func FetchError(r engine.Reader, partition int32, from base.Offset, err error) error {
	if _, trimmed := errors.AsType[*storetype.OffsetOutOfRangeError](err); trimmed {
		return ErrBehind
	}
	failure := &ReadError{Partition: partition, Offset: from, Err: err}
	if bad, ok := errors.AsType[*storetype.CorruptBatchError](err); ok {
		next, nextErr := r.NextBatch(bad.Offset)
		if nextErr != nil {
			failure.Err = errors.Join(err, nextErr)
		} else {
			failure.Next = next
		}
	}
	return failure
}

func (r *partitionRead) failure(next base.Offset, err error) error {
	return &ReadError{Partition: r.partition, Offset: r.Next, Next: next, Err: err}
}

// decode visits the records of a batch, and reports whether the read continues.
func (r *partitionRead) decode(f *storetype.Fetch, batch []byte, unpack *recordbatch.Decompressor) (more bool, err error) {
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		return false, r.failure(r.Next+1, err)
	}
	if h.LastOffset() < r.Next || h.IsControl() || f.IsAborted(&h) {
		r.Next = max(r.Next, h.NextOffset())
		return true, nil
	}
	var it recordbatch.Iterator
	if err := it.Reset(batch, unpack); err != nil {
		return false, r.failure(h.NextOffset(), err)
	}
	if it.Bytes() > fetchBytes {
		unpack.Detach() // or the pool would keep the buffer
	}
	last := Record{Row: storetype.Row{Offset: -1}, Partition: r.partition, LeaderEpoch: h.LeaderEpoch, Transactional: h.IsTransactional()}
	defer func() {
		if last.Offset >= 0 {
			r.Seen, r.Sum = last.Offset+1, recordbatch.Checksum(last.Timestamp, last.Key, last.Value)
		}
	}()
	for it.Next() {
		in := it.Record()
		if in.Offset < r.Next {
			continue
		}
		var headers []recordbatch.RecordHeader
		if in.NumHeaders > 0 {
			headers, err = in.Headers(nil)
			if err != nil {
				return false, r.failure(in.Offset+1, err)
			}
		}
		last.Row = storetype.Row{Key: in.Key, Value: in.Value, Headers: headers, Offset: in.Offset, Timestamp: in.Timestamp}
		r.Next = in.Offset + 1
		if !r.visit(&last) {
			return false, nil
		}
	}
	if err := it.Err(); err != nil {
		return false, r.failure(h.NextOffset(), err)
	}
	r.Next = h.NextOffset()
	return true, nil
}
