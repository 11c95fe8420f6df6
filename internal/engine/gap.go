package engine

import (
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// HasGap reports whether a read of committed records from an offset skips compacted offsets.
func HasGap(f *storetype.Fetch, from base.Offset) bool {
	if len(f.Batches) == 0 {
		return min(f.HighWatermark, f.LastStable) > from
	}
	for _, b := range f.Batches {
		h, err := recordbatch.ParseHeader(b)
		if err != nil {
			return false // the reader stops at this batch with the error
		}
		if h.BaseOffset > from || h.NumRecords <= h.LastOffsetDelta {
			return true
		}
		from = h.NextOffset()
	}
	return false
}
