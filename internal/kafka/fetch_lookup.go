package kafka

import (
	"bytes"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire"
)

// keepFirstRecord reduces the result of a lookup to the digest of the first record from its offset on, as if compaction had
// removed the others. A batch that cannot be reduced stays whole, which the client must expect from any broker.
func (c *conn) keepFirstRecord(one *fetched) {
	if len(one.fetch.Batches) == 0 {
		return
	}
	batch := one.fetch.Batches[0]
	h, err := recordbatch.Verify(batch) // a new checksum would hide corruption
	if err != nil || h.IsControl() {
		return
	}
	d, err := c.server.acquireDecompressor(c.ctx)
	if err != nil {
		return
	}
	defer c.server.releaseDecompressor(d)
	if reduced, err := digestBatch(batch, d, one.from); err == nil && len(reduced) < len(batch) {
		// Its buffer may have the size of the decompressed records, which the response has not reserved.
		one.fetch.Batches, one.fetch.Bytes = [][]byte{bytes.Clone(reduced)}, len(reduced)
	}
}

// digestBatch returns a batch with the digest of the first record from an offset on, or an empty one.
func digestBatch(batch []byte, d *recordbatch.Decompressor, from base.Offset) ([]byte, error) {
	var it recordbatch.Iterator
	if err := it.Reset(batch, d); err != nil {
		return nil, err
	}
	for h := it.Header(); it.Next(); {
		r := *it.Record()
		if r.Offset < from {
			continue
		}
		r.Key, r.Value = wire.Digest(r.Timestamp, r.Key, r.Value)
		var b recordbatch.Builder
		if err := b.AppendRecord(&r, int32(r.Offset-h.BaseOffset)); err != nil {
			return nil, err
		}
		// The producer shows whether the record is aborted.
		return b.Finish(recordbatch.FinishOptions{Codec: h.Codec(), BaseOffset: h.BaseOffset, LeaderEpoch: h.LeaderEpoch,
			ProducerID: h.ProducerID, ProducerEpoch: h.ProducerEpoch, BaseSequence: h.BaseSequence, Transactional: h.IsTransactional()})
	}
	empty, _, err := recordbatch.Filter(batch, d, func(*recordbatch.Record) bool { return false }, recordbatch.FilterOptions{KeepEmpty: true})
	return empty, err
}
