package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/decodebudget"
	"github.com/leatlog/leat/cmd/leat/internal/waiting"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
)

// start is the position at which consume starts in a partition.
type start struct {
	kind   startKind
	offset int64     // the offset for fromOffset; the distance from the end for fromTail
	at     time.Time // for fromTime
}

type startKind int

const (
	fromEarliest startKind = iota
	fromLatest
	fromOffset
	fromTail
	fromTime
)

// parseStart parses --offset and --since. At most one may be set.
func parseStart(offset, since string, now time.Time) (start, error) {
	switch {
	case offset != "" && since != "":
		return start{}, cli.Usagef("--offset and --since are mutually exclusive")
	case since != "":
		at, err := parseTime(since, now)
		if err != nil {
			return start{}, cli.Usagef("--since: %w", err)
		}
		return start{kind: fromTime, at: at}, nil
	case offset == "" || offset == "earliest":
		return start{kind: fromEarliest}, nil
	case offset == "latest":
		return start{kind: fromLatest}, nil
	}
	n, err := strconv.ParseInt(offset, 10, 64)
	if err != nil {
		return start{}, cli.Usagef("--offset %q must be earliest, latest, an offset, or -N for the last N of each partition", offset)
	}
	if n < 0 {
		return start{kind: fromTail, offset: -n}, nil
	}
	return start{kind: fromOffset, offset: n}, nil
}

// parseTime parses an RFC 3339 time, a date, or a duration before now.
func parseTime(s string, now time.Time) (time.Time, error) {
	if d, err := time.ParseDuration(s); err == nil {
		if d < 0 {
			return time.Time{}, fmt.Errorf("%q must not be negative: the duration counts back from now", s)
		}
		return now.Add(-d), nil
	}
	for _, layout := range []string{time.RFC3339Nano, time.DateOnly} {
		if t, err := time.Parse(layout, s); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q must be a duration, such as 10m or 36h, or a time, such as 2026-01-31T12:00:00Z", s)
}

// clientOffset converts s to a kgo.Offset.
func (s start) clientOffset() kgo.Offset {
	o := kgo.NewOffset()
	switch s.kind {
	case fromLatest:
		return o.AtEnd()
	case fromOffset:
		return o.At(s.offset)
	case fromTail:
		return o.AtEnd().Relative(-s.offset)
	case fromTime:
		return o.AfterMilli(s.at.UnixMilli())
	}
	return o.AtStart()
}

// resetOffset is the position to use if the start offset is out of range: the nearest offset that
// the partition has.
func (s start) resetOffset() kgo.Offset {
	if s.kind == fromTime {
		return kgo.NewOffset().AtStart()
	}
	return s.clientOffset()
}

// tieredHint is the advice for a leader that responds, but without the records.
const tieredHint = "increase --timeout to wait longer; if the topic is tiered, its bucket may be slow or unreachable: see the broker's log"

// span is the offsets [from, to) of a partition.
type span struct {
	from, to int64
	moved    bool // a record was read since the last isAtEnd, here or by another member of the group
	// emptySince is when the span was first found stalled at from; zero if it is not.
	emptySince time.Time
	empty      error // the reason since then
}

// spans holds a span for each topic and partition.
type spans map[string]map[int32]span

// resolve returns the span from s to the high watermark of each partition. The last stable offset would be too low an
// end even for a reader of committed records, because acknowledged records may follow an open transaction.
func (s start) resolve(ctx context.Context, client *kgo.Client, partitions map[string][]int32) (spans, error) {
	first, err := listOffsets(ctx, client, partitions, adminclient.Earliest, false)
	if err != nil {
		return nil, fmt.Errorf("listing start offsets: %w", err)
	}
	ends, err := listOffsets(ctx, client, partitions, adminclient.Latest, false)
	if err != nil {
		return nil, fmt.Errorf("listing end offsets: %w", err)
	}
	var times adminclient.Offsets
	if s.kind == fromTime {
		times, err = listOffsets(ctx, client, partitions, s.at.UnixMilli(), false)
		if err != nil {
			err = fmt.Errorf("listing offsets by time: %w", err)
			if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, kerr.RequestTimedOut) || errors.Is(err, kerr.KafkaStorageError) {
				err = cli.Hintf(err, tieredHint)
			}
			return nil, err
		}
	}
	out := make(spans)
	for topic, numbers := range partitions {
		out[topic] = make(map[int32]span)
		for _, n := range numbers {
			lowest := first.Of(topic, n).At
			sp := span{from: lowest, to: ends.Of(topic, n).At}
			switch s.kind {
			case fromLatest:
				sp.from = sp.to
			case fromOffset:
				sp.from = s.offset
			case fromTail:
				sp.from = sp.to - s.offset
			case fromTime:
				sp.from = times.Of(topic, n).At
				if sp.from < 0 { // all records are older
					sp.from = sp.to
				}
			}
			sp.from = min(max(sp.from, lowest), max(sp.to, lowest))
			out[topic][n] = sp
		}
	}
	return out, nil
}

// endCheckInterval is how often consume --exit-at-end checks the remaining offsets.
const endCheckInterval = 500 * time.Millisecond

// isAtEnd drops remaining offsets that this client will never receive, and reports whether it is
// done. kgo delivers records but does not report skipping a gap, and in a group it delivers only
// this member's partitions. Failed requests are retried on the next call.
func (p *recordPrinter) isAtEnd(ctx context.Context, client *kgo.Client) (bool, error) {
	if group := p.config.group; group != "" {
		if commits, err := kadm.NewClient(client).FetchOffsets(ctx, group); err == nil {
			p.left.skipTo(func(topic string, partition int32) int64 {
				if o, ok := commits.Lookup(topic, partition); ok && o.Err == nil {
					return o.At // another member has consumed up to here
				}
				return 0
			})
		}
	}
	if len(p.left) > 0 {
		if err := p.skipRemoved(ctx, client); err != nil {
			return false, err
		}
	}
	return len(p.left) == 0, nil
}

// skipTo advances the start of each span to the given offset, if that is larger.
func (s spans) skipTo(offset func(topic string, partition int32) int64) {
	for topic, partitions := range s {
		for n, sp := range partitions {
			if to := offset(topic, n); to > sp.from {
				sp.from, sp.moved = to, true
			}
			s.set(topic, n, sp)
		}
	}
}

// skipRemoved advances to the next record in partitions that made no progress since the last check,
// because compaction may have removed records. An empty response does not prove that, as brokers
// also send one while their storage is slow. A partition that stalls for longer than the timeout
// is an error, unless other partitions advance: partitions in tiered storage are served in turn.
func (p *recordPrinter) skipRemoved(ctx context.Context, client *kgo.Client) error {
	s, advancing := p.left, false
	for _, partitions := range s {
		for _, sp := range partitions {
			advancing = advancing || sp.moved
		}
	}
	others := assignedToOthers(ctx, client, p.config.group)
	topics, err := kadm.NewClient(client).ListTopicsWithInternal(ctx, slices.Collect(maps.Keys(s))...)
	if err != nil {
		return nil // retried on the next check
	}
	for topic, partitions := range s {
		for n, sp := range partitions {
			var empty error
			if !sp.moved {
				// Another member may never commit past a trailing marker, so only this member waits for markers.
				own := !others[base.TopicPartition{Topic: topic, Partition: n}]
				sp.from, empty = p.nextRecord(ctx, client, topics[topic], n, sp, own)
				if !own && empty == nil && sp.from < sp.to {
					empty = errOtherMember
				}
			}
			timeout := p.timeout
			if empty == errUnreadable && !p.stopped {
				timeout = max(timeout, storageOutageMin)
			}
			switch {
			case empty == nil || advancing:
				sp.emptySince = time.Time{}
			case sp.emptySince.IsZero() || empty != sp.empty:
				sp.emptySince, sp.empty = time.Now(), empty
			case time.Since(sp.emptySince) > timeout:
				return cli.Hintf(fmt.Errorf("topic %q partition %d: %w at offset %d for %v, but the end is at %d",
					topic, n, empty, sp.from, timeout, sp.to), "%s", stallHint(empty))
			case empty == errNoRecords && time.Since(sp.emptySince) >= waiting.FaultMax: // no response shows this fault
				p.waits.WarnOf(empty, cli.Hintf(fmt.Errorf("topic %q partition %d: %w at offset %d", topic, n, empty, sp.from), tieredHint))
			}
			sp.moved = false
			s.set(topic, n, sp)
		}
	}
	return nil
}

// storageOutageMin is how long a storage error is retried at least. The bucket may return, or another replica take over.
const storageOutageMin = 5 * time.Minute

// The reasons for which a span stalls.
var (
	errOpenTransaction = errors.New("a transaction has stayed open")
	errOtherMember     = errors.New("another member of the group has the partition, and has stayed")
	errNoRecords       = errors.New("the leader has returned no records")
	errUnreadable      = errors.New("the leader has reported a storage error (corrupt or unavailable data)")
)

// stallHint returns the advice for a span that has stalled.
func stallHint(reason error) string {
	switch reason {
	case errOpenTransaction:
		return "run the command again once the transaction has ended, or increase --timeout to wait for that"
	case errOtherMember:
		return "stop the other members of the group, or increase --timeout to wait for their commits"
	}
	return tieredHint
}

// nextRecord returns the offset of the first record in sp, or the end of sp if there is none. With markers, a
// transaction marker counts as a record. If a fetch fails, it returns the offset reached. empty is the reason
// if the leader returned no batch at that offset.
func (p *recordPrinter) nextRecord(ctx context.Context, client *kgo.Client, topic kadm.TopicDetail, partition int32, sp span, markers bool) (offset int64, empty error) {
	of := kgo.ProcessFetchPartitionOpts{KeepControlRecords: markers, Topic: topic.Topic, Partition: partition}
	if p.config.committed {
		of.IsolationLevel = kgo.ReadCommitted()
	}
	req := adminclient.Fetch{Topic: topic.Topic, TopicID: topic.ID, MaxBytes: math.MaxInt32, PartitionMaxBytes: 64 << 10, Committed: p.config.committed}
	for sp.from < sp.to {
		req.From = []adminclient.Position{{Partition: partition, Offset: sp.from}}
		partitions, err := req.Send(ctx, client, topic.Partitions[partition].Leader)
		if err != nil {
			return sp.from, nil // retried on the next check
		} else if len(partitions) != 1 {
			return sp.from, errNoRecords
		}
		of.Offset = sp.from
		got, next := kgo.ProcessFetchPartition(of, &partitions[0], decodebudget.New(p.config.batchBytesMax), nil)
		behindTransaction := got.LastStableOffset <= sp.from && sp.from < got.HighWatermark
		switch {
		case len(got.Records) > 0:
			return got.Records[0].Offset, nil
		case errors.Is(got.Err, kerr.KafkaStorageError):
			return sp.from, errUnreadable
		case got.Err != nil && !errors.Is(got.Err, decodebudget.ErrDeferred):
			return sp.from, nil
		case got.Err == nil && next < got.LogStartOffset: // the broker has passed deleted transaction markers
			next = got.LogStartOffset
		case next == sp.from && behindTransaction:
			return sp.from, errOpenTransaction
		case next == sp.from:
			return sp.from, errNoRecords
		}
		sp.from = next
	}
	return sp.to, nil
}

// assignedToOthers returns the partitions that are assigned to other members of a group. It returns none without a
// group, during a rebalance, and if the coordinator does not respond.
func assignedToOthers(ctx context.Context, client *kgo.Client, group string) map[base.TopicPartition]bool {
	own, _ := client.GroupMetadata()
	if own == "" {
		return nil
	}
	g, err := describeMembers(ctx, kadm.NewClient(client), group)
	if err != nil || g.State != "Stable" {
		return nil
	}
	others := make(map[base.TopicPartition]bool)
	for _, m := range g.Members {
		for _, tp := range m.Partitions {
			others[tp] = m.ID != own
		}
	}
	return others
}

// lossError returns an error if fetches report that a partition has lost records that the client had yet to read.
func lossError(fetches kgo.Fetches) error {
	for _, e := range fetches.Errors() {
		_, truncated := errors.AsType[*kgo.ErrDataLoss](e.Err)
		if truncated || errors.Is(e.Err, kerr.OffsetOutOfRange) {
			lost := fmt.Errorf("topic %q partition %d no longer has the next offset to print: %w", e.Topic, e.Partition, e.Err)
			return cli.Hintf(lost, "the output is incomplete; run the command again to print the records that are left")
		}
	}
	return nil
}
