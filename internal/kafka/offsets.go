package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/wire"
)

// Special ListOffsets timestamps.
const (
	offsetLatest        = -1
	offsetEarliest      = -2
	offsetMaxTimestamp  = -3 // KIP-734
	offsetEarliestLocal = -4 // KIP-405
	offsetLatestTiered  = -5 // KIP-1005
	offsetPendingUpload = -6 // KIP-1023
)

// listOffsetsSince maps the newer special timestamps to the first version that supports them.
var listOffsetsSince = map[int64]int16{offsetMaxTimestamp: 7, offsetEarliestLocal: 8, offsetLatestTiered: 9, offsetPendingUpload: 11}

// listOffsets looks up offsets by timestamp. As in Kafka, a duplicated partition is rejected;
// otherwise a small request could trigger any number of decompressions.
func listOffsets(ctx context.Context, c *conn, req *kmsg.ListOffsetsRequest) kmsg.Response {
	resp := kmsg.NewPtrListOffsetsResponse()
	named := 0
	for i := range req.Topics {
		named += len(req.Topics[i].Partitions)
	}
	times := make(map[kafkatype.TopicPartition]int, named)
	for i := range req.Topics {
		for j := range req.Topics[i].Partitions {
			times[kafkatype.TopicPartition{Topic: req.Topics[i].Topic, Partition: req.Topics[i].Partitions[j].Partition}]++
		}
	}
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	var lead leads
	for i := range req.Topics {
		t := &req.Topics[i]
		out := kmsg.NewListOffsetsResponseTopic()
		out.Topic, out.Partitions = t.Topic, make([]kmsg.ListOffsetsResponseTopicPartition, 0, len(t.Partitions))
		topic := c.server.backend.Topic(t.Topic)
		for j := range t.Partitions {
			p := &t.Partitions[j]
			o := kmsg.NewListOffsetsResponseTopicPartition()
			o.Partition, o.Offset, o.Timestamp, o.LeaderEpoch = p.Partition, -1, -1, -1
			out.Partitions = append(out.Partitions, o)
			var at kafkatype.Location
			var err error
			switch n := times[kafkatype.TopicPartition{Topic: t.Topic, Partition: p.Partition}]; {
			case denied.of(i) != nil:
				err = denied.of(i)
			case n > 1:
				err = kafkatype.Errorf(kafkatype.InvalidRequest, "topic %q partition %d appears %d times in the request", t.Topic, p.Partition, n)
			case topic == nil:
				err = kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "topic does not exist")
			case listUnopened(topic, p, req.IsolationLevel, &out.Partitions[j]):
				continue
			default:
				at, err = c.leading(topic, p.Partition, p.CurrentLeaderEpoch)
			}
			lead.add(i, j, at, err)
		}
		resp.Topics = append(resp.Topics, out)
	}
	lead.wait(ctx, c.server.backend)
	for _, one := range lead.all {
		o := &resp.Topics[one.topic].Partitions[one.partition]
		err := one.err
		asked := &req.Topics[one.topic].Partitions[one.partition]
		timestamp := asked.Timestamp
		if since := listOffsetsSince[timestamp]; err == nil && req.Version < since {
			err = kafkatype.Errorf(kafkatype.UnsupportedVersion, "timestamp %d requires version %d or later", timestamp, since)
		}
		if err == nil && (timestamp != offsetPendingUpload || isTiered(c.server.backend.Topic(req.Topics[one.topic].Topic))) {
			err = c.listOffset(ctx, one.at.Replica, asked, one.at.Epoch, o)
			if req.IsolationLevel == isolationCommitted && err == nil && timestamp != offsetEarliest && timestamp != offsetEarliestLocal {
				onlyStable(one.at.Replica, timestamp, o)
			}
		}
		if err == nil {
			err = countRecords(one.at.Replica, asked, req.IsolationLevel, o)
		}
		if err == nil && wire.AskedDeletions(asked) {
			setDeletions(c.server.backend.Topic(req.Topics[one.topic].Topic), one.at.Replica, o)
		}
		o.ErrorCode = int16(c.code(err))
	}
	return resp
}

// deletingReplica is a Replica with these methods of the store's Partition.
type deletingReplica interface {
	RecordsFrom() base.Offset
	TombstonesFrom() base.Offset
	CompactedTo() base.Offset
}

// setDeletions responds to wire.AskDeletions. t is nil if the topic has just been deleted.
func setDeletions(t Topic, replica kafkatype.Replica, o *kmsg.ListOffsetsResponseTopicPartition) {
	r, ok := replica.(deletingReplica)
	if !ok || t == nil {
		return
	}
	d := wire.Deletions{RecordsFrom: int64(r.RecordsFrom())}
	if t.Rules().Limits.RequireKeys { // as exactly the compacted topics do
		d.TombstonesFrom = int64(r.TombstonesFrom())
		d.CompactedTo = max(int64(r.CompactedTo()), d.TombstonesFrom)
	}
	wire.SetDeletions(o, d)
}

// listUnopened serves the earliest or latest offset of an unopened partition, or a timestamp lookup
// in an empty one, and reports whether it did. This avoids opening partitions for monitoring tools
// and timestamp searches, which query them all.
func listUnopened(t Topic, p *kmsg.ListOffsetsRequestTopicPartition, isolation int8, o *kmsg.ListOffsetsResponseTopicPartition) bool {
	if p.Timestamp < 0 && p.Timestamp != offsetEarliest && (p.Timestamp != offsetLatest || isolation == isolationCommitted) {
		return false
	}
	if wire.AskedDeletions(p) {
		return false
	}
	r, ok := t.Resting(p.Partition)
	if !ok || checkEpoch(r.Epoch, p.CurrentLeaderEpoch) != nil {
		return false
	}
	if p.Timestamp >= 0 {
		return r.LogStart == r.HighWatermark // an empty partition matches no timestamp
	}
	o.Offset, o.LeaderEpoch = int64(r.HighWatermark), int32(r.Epoch)
	if p.Timestamp == offsetEarliest && r.LogStart < r.HighWatermark {
		o.Offset, o.LeaderEpoch = int64(r.LogStart), int32(r.StartEpoch)
	}
	return true
}

// listOffset fills in the offset for a timestamp and the leader epoch of its record. At the end of
// the log it uses epoch, the current leader epoch.
func (c *conn) listOffset(ctx context.Context, r kafkatype.Replica, p *kmsg.ListOffsetsRequestTopicPartition, epoch base.LeaderEpoch, o *kmsg.ListOffsetsResponseTopicPartition) error {
	switch timestamp := p.Timestamp; timestamp {
	case offsetLatest:
		o.Offset, o.LeaderEpoch = int64(r.HighWatermark()), int32(epoch)
	case offsetEarliest:
		return setOffset(r, r.LogStart(), epoch, o)
	case offsetEarliestLocal, offsetLatestTiered, offsetPendingUpload: // a batch leaves the disk when it is uploaded
		start := r.LogStart()
		at, err := r.LocalStart()
		if timestamp == offsetLatestTiered {
			at--
		}
		if err != nil || at < start { // nothing is tiered
			return err
		}
		return setOffset(r, at, epoch, o)
	case offsetMaxTimestamp:
		return c.offsetOfMaxTimestamp(ctx, r, o)
	default:
		if timestamp < 0 {
			return kafkatype.Errorf(kafkatype.UnsupportedVersion, "unknown special timestamp %d", timestamp)
		}
		return c.offsetForTime(ctx, r, timestamp, wire.SkipsMarkers(p), o)
	}
	return nil
}

// countRecords responds to wire.AskCount.
func countRecords(r kafkatype.Replica, p *kmsg.ListOffsetsRequestTopicPartition, isolation int8, o *kmsg.ListOffsetsResponseTopicPartition) error {
	from, to, asked := wire.AskedCount(p)
	if !asked {
		return nil
	}
	n, _, err := r.CountRecords(base.Offset(from), base.Offset(to), isolation == isolationCommitted)
	if err == nil {
		wire.SetCount(o, n)
	}
	return err
}

// onlyStable adjusts a result for read_committed, where the log ends at the last stable offset.
func onlyStable(r kafkatype.Replica, timestamp int64, o *kmsg.ListOffsetsResponseTopicPartition) {
	stable := int64(r.LastStable())
	switch {
	case timestamp == offsetLatest:
		o.Offset = min(o.Offset, stable)
	case o.Offset >= stable:
		o.Offset, o.Timestamp, o.LeaderEpoch = -1, -1, -1
	}
}

// setOffset fills in an offset and its record's leader epoch, or now if there is no record at the
// offset.
func setOffset(r kafkatype.Replica, at base.Offset, now base.LeaderEpoch, o *kmsg.ListOffsetsResponseTopicPartition) error {
	epoch := now
	if at < r.HighWatermark() {
		var err error
		epoch, err = r.EpochAt(at)
		if err != nil {
			return err
		}
	}
	o.Offset, o.LeaderEpoch = int64(at), int32(epoch)
	return nil
}

// offsetForTime looks up the first offset at or after ms. It waits for a decompressor to search the
// batch, and for the download of a tiered one.
func (c *conn) offsetForTime(ctx context.Context, r kafkatype.Replica, ms int64, skipMarkers bool, o *kmsg.ListOffsetsResponseTopicPartition) error {
	return storetype.AwaitDownloads(ctx, r, func() error {
		d, err := c.server.acquireDecompressor(ctx)
		if err != nil {
			return err
		}
		defer c.server.releaseDecompressor(d)
		at, timestamp, found, err := r.RecordForTime(d, ms, skipMarkers)
		if err == nil && found {
			o.Timestamp = timestamp
			return setOffset(r, at, base.LeaderEpoch(noEpoch), o)
		}
		return err
	})
}

// offsetOfMaxTimestamp looks up the first record with the largest timestamp. If that record is deleted meanwhile, it
// repeats the lookup with the next largest.
func (c *conn) offsetOfMaxTimestamp(ctx context.Context, r kafkatype.Replica, o *kmsg.ListOffsetsResponseTopicPartition) error {
	for tried := int64(-1); o.Offset < 0; {
		ms, err := r.AwaitMaxTimestamp(ctx)
		if err != nil || ms == -1 || ms == tried {
			return err
		}
		if err := c.offsetForTime(ctx, r, ms, false, o); err != nil {
			return err
		}
		tried = ms
	}
	return nil
}

// isTiered reports whether a topic, which may be nil, uploads its records.
func isTiered(t Topic) bool { return t != nil && t.IsTiered() }

// offsetForLeaderEpoch returns the end offsets of leader epochs (KIP-320).
func offsetForLeaderEpoch(ctx context.Context, c *conn, req *kmsg.OffsetForLeaderEpochRequest) kmsg.Response {
	resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationDescribe, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	var lead leads
	for i := range req.Topics {
		t := &req.Topics[i]
		out := kmsg.NewOffsetForLeaderEpochResponseTopic()
		out.Topic = t.Topic
		topic := c.server.backend.Topic(t.Topic)
		for j := range t.Partitions {
			p := &t.Partitions[j]
			o := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			o.Partition, o.EndOffset, o.LeaderEpoch = p.Partition, -1, -1
			out.Partitions = append(out.Partitions, o)
			var at kafkatype.Location
			err := error(&kafkatype.Error{Code: kafkatype.UnknownTopicOrPartition, Text: "topic does not exist"})
			if denied.of(i) != nil {
				err = denied.of(i)
			} else if topic != nil {
				at, err = c.leading(topic, p.Partition, p.CurrentLeaderEpoch)
			}
			lead.add(i, j, at, err)
		}
		resp.Topics = append(resp.Topics, out)
	}
	lead.wait(ctx, c.server.backend)
	for _, one := range lead.all {
		o := &resp.Topics[one.topic].Partitions[one.partition]
		err := one.err
		// A future epoch has no end offset; the client must have seen a different log.
		asked := base.LeaderEpoch(req.Topics[one.topic].Partitions[one.partition].LeaderEpoch)
		if err == nil && asked <= one.at.Epoch {
			epoch, end, failed := one.at.Replica.EpochEnd(asked)
			o.LeaderEpoch, o.EndOffset, err = int32(epoch), int64(end), failed
		}
		o.ErrorCode = int16(c.code(err))
	}
	return resp
}
