package server

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// verifyBytes is reserved while verify reads a batch.
const verifyBytes = 1 << 20

// verify reports whether a partition has certainly lost records that the client has seen.
func (c *call) verify(p *catalog.Partition, seen protocol.History) (lost bool, _ error) {
	if seen.Last.Next < 0 || seen.Last.Next > seen.High {
		return false, malformed("batch is outside the partition")
	}
	wake := make(chan struct{}, 1)
	r, err := p.At.Reader(wake, 1, false)
	if err != nil {
		return false, err
	}
	defer r.Close()
	if r.HighWatermark() < seen.High { // this replica may only lag
		if _, end, err := p.At.LeaderBounds(c.Ctx); err != nil {
			return false, fmt.Errorf("%w: %w", engine.ErrUnavailable, err)
		} else if end < seen.High {
			return true, nil
		}
	}
	if seen.Last.Next == 0 {
		return false, nil
	}
	batch, err := c.readBatch(r, wake, seen.Last.Next-1)
	if batch == nil {
		return false, err
	}
	h, err := recordbatch.ParseHeader(batch)
	return err == nil && h.BaseOffset < seen.Last.Next && !seen.Last.Matches(protocol.FingerprintOf(&h)), err
}

// readBatch returns the first batch from an offset below the leader's high watermark. It returns nil if that was deleted,
// or is only in the bucket.
func (c *call) readBatch(r engine.Reader, wake <-chan struct{}, at base.Offset) ([]byte, error) {
	for {
		if !r.AtEnd(at) {
			if err := c.Reserve(verifyBytes); err != nil {
				return nil, err
			}
			got := storetype.Fetch{Raw: true}
			err := r.Read(&got, at, 1)
			switch _, deleted := errors.AsType[*storetype.OffsetOutOfRangeError](err); {
			case len(got.Batches) > 0:
				return got.Batches[0], nil
			case deleted, errors.Is(err, storetype.ErrDownloading), err == nil && got.HighWatermark > at:
				return nil, nil
			}
			if err := cmp.Or(err, c.Reserve(0)); err != nil {
				return nil, err
			}
		}
		select {
		case <-wake:
		case <-c.Ctx.Done():
			return nil, c.Ctx.Err()
		}
	}
}
