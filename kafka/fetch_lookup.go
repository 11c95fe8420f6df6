package kafka

import (
	"bytes"

	"github.com/leatlog/leat/internal/recordbatch"
)

// keepFirstRecord reduces the result of a lookup to the first record from its offset on, as if compaction had removed the
// others. A batch that cannot be reduced stays whole, which the client must expect from any broker.
func (c *conn) keepFirstRecord(one *fetched) {
	if len(one.fetch.Batches) == 0 {
		return
	}
	batch := one.fetch.Batches[0]
	if _, err := recordbatch.Verify(batch); err != nil { // a new checksum would hide the corruption
		return
	}
	d, err := c.server.acquireDecompressor(c.ctx)
	if err != nil {
		return
	}
	defer c.server.releaseDecompressor(d)
	found := false
	reduced, _, err := recordbatch.Filter(batch, d, func(r *recordbatch.Record) bool {
		keep := !found && r.Offset >= one.from
		found = found || keep
		return keep
	}, recordbatch.FilterOptions{KeepEmpty: true})
	if err == nil && len(reduced) < len(batch) {
		// Its buffer may have the size of the decompressed records, which the response has not reserved.
		one.fetch.Batches, one.fetch.Bytes = [][]byte{bytes.Clone(reduced)}, len(reduced)
	}
}
