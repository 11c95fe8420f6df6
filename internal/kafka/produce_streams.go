package kafka

import (
	"errors"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamcopy"
	"github.com/leatlog/leat/internal/table/streamkey"
)

// findRepeats returns the offsets of the records that a partition with event streams already has. It returns an error unless the
// valid batch has only a mirror's copies, and these continue their streams.
func findRepeats(batch []byte, rules *Rules, target streamcopy.Rows) (map[base.Offset]bool, error) {
	var it recordbatch.Iterator
	if err := it.Reset(batch, rules.Limits.Decompressor); err != nil {
		return nil, err
	}
	repeats := make(map[base.Offset]bool)
	for it.Next() {
		isRepeated, err := streamcopy.IsRepeated(rules.Streams, it.Record(), target)
		switch {
		case errors.Is(err, streamcopy.ErrNoCopy), errors.Is(err, streamcopy.ErrDiverged):
			return nil, kafkatype.Errorf(kafkatype.PolicyViolation, "%v", err)
		case err != nil:
			return nil, err
		case isRepeated:
			repeats[it.Record().Offset] = true
		}
	}
	return repeats, it.Err()
}

// appendFiller adds a tombstone that deletes nothing in place of a repeated record. The record cannot just be left out, because
// the producer's sequence numbers count it, and the mirror looks for its origin.
func appendFiller(b *recordbatch.Builder, repeated *recordbatch.Record, headers []recordbatch.RecordHeader) error {
	origins := slices.DeleteFunc(headers, func(h recordbatch.RecordHeader) bool { return h.Key != recordbatch.OriginHeader })
	return b.Append(repeated.Timestamp, streamkey.FillerKey(repeated.Key), nil, origins)
}
