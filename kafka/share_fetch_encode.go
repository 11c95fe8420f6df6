package kafka

import (
	"cmp"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
)

type acquiredRange = kmsg.ShareFetchResponseTopicPartitionAcquiredRecord

// encodeDeliveries sorts deliveries by offset, and returns them as uncompressed batches with the ranges
// of their offsets. Stored batches would not do: a client may get a small part of one, and a record that
// is delivered again may have left the log.
func encodeDeliveries(deliveries []queue.Delivery, logAppendTime bool) (batches []byte, ranges []acquiredRange, err error) {
	size, sorted := recordbatch.HeaderSize, true
	for i := range deliveries {
		d := &deliveries[i]
		size += recordbatch.RecordSizeMax(d.Key, d.Value, nil) + len(d.RawHeaders)
		sorted = sorted && (i == 0 || deliveries[i-1].Offset < d.Offset)
	}
	if !sorted {
		slices.SortFunc(deliveries, func(a, b queue.Delivery) int { return cmp.Compare(a.Offset, b.Offset) })
	}
	batches = make([]byte, 0, size)
	var b recordbatch.Builder
	for len(deliveries) > 0 {
		first := &deliveries[0]
		b.Reset(batches[len(batches):]) // builds in place, if the batch fits
		for ; len(deliveries) > 0; deliveries = deliveries[1:] {
			d := &deliveries[0]
			if d.LeaderEpoch != first.LeaderEpoch || d.Offset-first.Offset > math.MaxInt32 || logAppendTime && d.Timestamp != first.Timestamp {
				break
			}
			if err := b.AppendRecord(&d.Record.Record, int32(d.Offset-first.Offset)); err != nil {
				return []byte{}, nil, err
			}
			offset, count := int64(d.Offset), int16(min(d.Count, math.MaxInt16))
			if n := len(ranges) - 1; n >= 0 && ranges[n].LastOffset == offset-1 && ranges[n].DeliveryCount == count {
				ranges[n].LastOffset = offset
			} else {
				ranges = append(ranges, acquiredRange{FirstOffset: offset, LastOffset: offset, DeliveryCount: count})
			}
		}
		batch, err := b.Finish(recordbatch.FinishOptions{BaseOffset: first.Offset, LeaderEpoch: first.LeaderEpoch,
			ProducerID: recordbatch.NoProducerID, LogAppendTime: logAppendTime})
		if err != nil {
			return []byte{}, nil, err
		}
		batches = append(batches, batch...)
	}
	return batches, ranges, nil
}
