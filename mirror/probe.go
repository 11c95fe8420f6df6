package mirror

import (
	"cmp"
	"context"
	"errors"
	"maps"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// probeBytesMax bounds the Fetch requests of a probe. A response has at least one batch.
const probeBytesMax = 1 << 20

// probe reads single places of a partition.
type probe struct {
	*cluster
	topic     *topic
	partition int32
}

func (c *cluster) probe(t *topic, partition int32) probe { return probe{c, t, partition} }

// holds reports whether the partition has reached the offset end, and has a record at offset that satisfies is. It
// need not have the record if retention or compaction has removed it, or if offset is negative. A record that is known
// to be aborted does not count.
func (p probe) holds(ctx context.Context, end, offset int64, is func(*recordbatch.Record) bool) (bool, error) {
	if p.partition < 0 || p.partition >= p.topic.partitions() {
		return false, nil
	}
	listed := p.end(ctx, true)
	stable := listed.At >= end
	if listed.Err == nil && !stable { // another producer's transaction must not delay the mirror
		listed = p.end(ctx, false)
	}
	if listed.Err != nil || listed.At < end || offset < 0 {
		return listed.At >= end, p.wrap(listed.Err)
	}
	data, err := p.fetch(ctx, offset, 1, stable)
	if err != nil {
		if errors.Is(err, kerr.OffsetOutOfRange) {
			return true, nil
		}
		return false, err
	}
	r := newReader(data, offset, recordbatch.NewDecompressor(batchBytesMax))
	switch rec := r.read(); {
	case rec != nil && int64(rec.Offset) == offset:
		return is(rec), nil
	case r.err != nil || r.next == offset:
		return false, p.wrap(cmp.Or(r.err, admin.ErrNoResult))
	}
	return r.gap, nil // otherwise a transaction marker or an aborted record has the offset
}

// end lists the partition's last stable offset if committed is set, and otherwise its high watermark.
func (p probe) end(ctx context.Context, committed bool) admin.Listed {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	leader := map[base.TopicPartition]int32{p.topic.partition(p.partition): p.topic.leaders[p.partition]}
	return admin.ListOffsets(ctx, p.admin.Client, maps.All(leader), admin.Latest, committed).Of(p.topic.name, p.partition)
}

// scan calls each for the committed records in [from, to), until it returns false. It waits for open transactions.
func (p probe) scan(ctx context.Context, from, to int64, each func(*recordbatch.Record) bool) error {
	buffer := recordbatch.NewDecompressor(batchBytesMax)
	for bytes := int32(4 << 10); from < to; bytes = min(4*bytes, probeBytesMax) {
		var r *reader
		err := retryWhile(ctx, func() error {
			data, err := p.fetch(ctx, from, bytes, true)
			if err != nil {
				return err
			}
			if r = newReader(data, from, buffer); len(data.RecordBatches) == 0 {
				return p.wrap(admin.ErrNoResult)
			}
			return nil
		}, admin.ErrNoResult)
		if err != nil {
			return err
		}
		for rec := r.read(); rec != nil; rec = r.read() {
			if int64(rec.Offset) >= to || !each(rec) {
				return nil
			}
		}
		if r.err != nil || r.next == from {
			return p.wrap(cmp.Or(r.err, admin.ErrNoResult))
		}
		from = r.next
	}
	return nil
}

func (p probe) fetch(ctx context.Context, from int64, bytes int32, committed bool) (*kmsg.FetchResponseTopicPartition, error) {
	leader := p.topic.leaders[p.partition]
	if leader < 0 {
		return nil, p.wrap(kerr.LeaderNotAvailable)
	}
	f := admin.Fetch{Topic: p.topic.name, TopicID: p.topic.wireID, From: []admin.Position{{Partition: p.partition, Offset: from}},
		MaxBytes: bytes, PartitionMaxBytes: bytes, MaxWait: fetchWait, Committed: committed, Retry: true}
	got, err := f.Send(ctx, p.admin.Client, leader)
	if err != nil || len(got) == 0 {
		return nil, p.wrap(cmp.Or(err, admin.ErrNoResult))
	}
	return &got[0], p.wrap(kerr.ErrorForCode(got[0].ErrorCode))
}

func (p probe) wrap(err error) error { return p.partitionError(p.topic, p.partition, err) }
