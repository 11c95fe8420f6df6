package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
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
	lookup    bool // fetch needs only the wire.Digest of the first record
}

// proof is a record that a leader had. It holds while the admin client has opened no connection, because a restored
// broker would need one.
type proof struct {
	topic string
	place
	content int64 // its checksum and timestamp, or its origin
	leader  int32
	dials   int64
}

func (c *cluster) probe(t *topic, partition int32) probe {
	return probe{cluster: c, topic: t, partition: partition}
}

// finding is what a probe has learned about a record.
type finding int

const (
	absent  finding = iota // the log is shorter, or has another record or an aborted one
	removed                // retention or compaction has removed whatever record it was
	present
)

// find looks for a record at offset that matches, in a partition that has reached the offset end.
// If offset is negative, only the end counts. known caches the result, and content stands for the record in that cache.
func (p probe) find(ctx context.Context, known *proof, end, offset, content int64, matches func(*recordbatch.Record) bool) (finding, error) {
	if p.partition < 0 || p.partition >= p.topic.partitions() {
		return absent, nil
	}
	reached, stable, err := p.reaches(ctx, end)
	if !reached {
		return absent, err
	}
	wanted := proof{p.topic.id, place{p.partition, offset}, content, p.topic.leaders[p.partition], p.admin.dials.Load()}
	if offset < 0 || *known == wanted {
		return present, nil
	}
	rec, found, err := p.recordAt(ctx, offset, stable)
	if found != present {
		return found, err
	}
	if !matches(rec) {
		return absent, nil
	}
	if stable {
		wanted.dials = p.admin.dials.Load() // the Fetch may have opened a connection
		*known = wanted
	}
	return present, nil
}

// reaches reports whether the high watermark and the last stable offset are at least end.
func (p probe) reaches(ctx context.Context, end int64) (reached, stable bool, _ error) {
	listed := p.end(ctx, true)
	stable = listed.At >= end
	if listed.Err == nil && !stable { // another producer's transaction must not delay the mirror
		listed = p.end(ctx, false)
	}
	return listed.Err == nil && listed.At >= end, stable, p.wrap(listed.Err)
}

// recordAt returns the record at an offset that the partition has reached, or its digest, if it is present.
func (p probe) recordAt(ctx context.Context, offset int64, committed bool) (*recordbatch.Record, finding, error) {
	p.lookup = true
	data, err := p.fetch(ctx, offset, 1, committed)
	if errors.Is(err, kerr.OffsetOutOfRange) {
		return nil, removed, nil
	} else if err != nil {
		return nil, absent, err
	}
	p.admin.lookupBytes.Add(int64(len(data.RecordBatches)))
	r := newReader(data, offset, recordbatch.NewDecompressor(batchBytesMax))
	switch rec := r.read(); {
	case rec != nil && int64(rec.Offset) == offset:
		return rec, present, nil
	case r.err != nil:
		return nil, absent, p.wrap(r.err)
	case r.next == offset:
		return nil, absent, p.wrap(fmt.Errorf("the broker did not return offset %d; its tiered storage may be unavailable", offset))
	case r.gap:
		return nil, removed, nil
	}
	return nil, absent, nil
}

// end lists the partition's last stable offset if committed is set, and otherwise its high watermark.
func (p probe) end(ctx context.Context, committed bool) adminclient.Listed {
	return p.offsetAt(ctx, adminclient.Latest, committed)
}

func (p probe) offsetAt(ctx context.Context, timestamp int64, committed bool) adminclient.Listed {
	ctx, cancel := context.WithTimeout(ctx, p.link.requestTimeout())
	defer cancel()
	leader := map[base.TopicPartition]int32{p.topic.partition(p.partition): p.topic.leaders[p.partition]}
	return adminclient.ListOffsets(ctx, p.admin.Client, maps.All(leader), timestamp, committed).Of(p.topic.name, p.partition)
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
			r = newReader(data, from, buffer)
			if len(data.RecordBatches) == 0 {
				return p.wrap(adminclient.ErrNoResult)
			}
			return nil
		}, adminclient.ErrNoResult)
		if err != nil {
			return err
		}
		for rec := r.read(); rec != nil; rec = r.read() {
			if int64(rec.Offset) >= to || !each(rec) {
				return nil
			}
		}
		if r.err != nil || r.next == from {
			return p.wrap(cmp.Or(r.err, adminclient.ErrNoResult))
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
	f := adminclient.Fetch{Topic: p.topic.name, TopicID: p.topic.wireID, From: []adminclient.Position{{Partition: p.partition, Offset: from}},
		MaxBytes: bytes, PartitionMaxBytes: bytes, MaxWait: fetchWait, Committed: committed, Retry: true, Lookup: p.lookup}
	got, err := f.Send(ctx, p.admin.Client, leader)
	// A quota makes the response empty, and kgo waits for its throttle time before the next request.
	pause := base.NewBackoff(base.SystemClock{}, retryMin, time.Second)
	for began := time.Now(); err == nil && len(got) == 0 && time.Since(began) < withheldTimeout && pause.Wait(ctx, nil) == nil; {
		got, err = f.Send(ctx, p.admin.Client, leader)
	}
	if err != nil || len(got) == 0 {
		return nil, p.wrap(cmp.Or(err, ctx.Err(), errWithheld))
	}
	return &got[0], p.wrap(kerr.ErrorForCode(got[0].ErrorCode))
}

func (p probe) wrap(err error) error { return p.partitionError(p.topic, p.partition, err) }
