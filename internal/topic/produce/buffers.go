package produce

import (
	"bytes"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// pooledBatchBytes is the size from which the store gets a batch in a pooled buffer. Allocating a
// smaller one costs less than counting its references.
const pooledBatchBytes = 4 << 10

// growLocked moves an open batch to a buffer of at least n bytes. limit is the size of a full batch.
//
// A partition's batches tend to have similar sizes, so the first buffer fits the previous batch and
// a little more. Such guesses are limited to buffer.memory in total, because a partition may get no
// second record.
func (p *Producer) growLocked(b *batch, n, limit int) {
	want := min(2*b.builder.Cap(), limit)
	if last := b.acc.lastBytes; b.buffer == nil && p.guessed+int64(last) <= p.BufferBytes {
		want, b.guessed = min(last+last/32, limit), int64(last)
		p.guessed += b.guessed
	}
	next := p.Buffers.Copy(b.builder.Bytes(), max(n, want))
	b.builder.Move(next.Bytes)
	b.buffer.Free()
	b.buffer = next
}

// handOver returns the bytes to append for the result of Builder.Finish. If the store retains them
// in a pooled buffer, it also returns the batch's reference to that buffer.
func (b *batch) handOver(sealed []byte) ([]byte, *storetype.Memory) {
	compressed := b.builder.Cap() > 0 // sealed is not in the buffer
	b.builder = recordbatch.Builder{}
	if !compressed && !b.producer.Appender.RetainsBatches() {
		return sealed, nil
	}
	buffer := b.buffer
	b.buffer = nil
	switch n := len(sealed); {
	case compressed:
		buffer.Free()
		return sealed, nil
	case n < pooledBatchBytes:
		defer buffer.Free()
		return bytes.Clone(sealed), nil
	case cap(sealed)-n > cap(sealed)/8: // the tail cache and retained records would pin the unused part
		defer buffer.Free()
		buffer = b.producer.Buffers.Copy(sealed, n)
	}
	return buffer.Bytes[:len(sealed)], storetype.NewMemory(buffer.Free)
}

// release gives up the batch's bytes. No attempt to append them may be in progress or follow.
func (b *batch) release() {
	b.buffer.Free()
	b.append.Memory.Release()
	b.buffer, b.append.Batch, b.append.Memory = nil, nil, nil
}
