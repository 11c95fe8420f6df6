package main

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/table/keyshape"
)

// topicRules holds a topic's record constraints, as far as the brokers report them. A broker
// rejects a whole batch while later batches are already in flight, so produce validates each record
// first and sends nothing after an invalid one.
type topicRules struct {
	topic         string
	batchBytesMax int32 // 0 if unknown
	needsKeys     bool
	isTable       bool
	shape         keyshape.Shape
	appendTime    bool // the broker replaces timestamps
	// before and after are how many milliseconds a timestamp may be behind or ahead of the broker's
	// clock.
	before, after int64
}

// topicRules fetches the constraints of a topic. If the user may not describe its configs, there
// are none.
func (a *app) topicRules(ctx context.Context, client *kgo.Client, topic string) topicRules {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	rules := topicRules{topic: topic, before: math.MaxInt64, after: math.MaxInt64}
	configs, _ := kadm.NewClient(client).DescribeTopicConfigs(ctx, topic)
	rc, _ := configs.On(topic, nil)
	for _, p := range rc.Configs {
		value := p.MaybeValue()
		n, err := strconv.ParseInt(value, 10, 64)
		switch isNumber := err == nil; {
		case p.Key == "max.message.bytes" && isNumber:
			rules.batchBytesMax = int32(min(n, math.MaxInt32))
		case p.Key == "cleanup.policy":
			rules.needsKeys = strings.Contains(value, "compact")
		case p.Key == "leat.table":
			rules.isTable = value == "true"
		case p.Key == "message.timestamp.type":
			rules.appendTime = value == "LogAppendTime"
		case p.Key == "message.timestamp.before.max.ms" && isNumber:
			rules.before = n
		case p.Key == "message.timestamp.after.max.ms" && isNumber:
			rules.after = n
		}
	}
	return rules
}

// clockSlackMillis is the assumed maximum clock skew between client and broker. Timestamps this
// close to a limit are left for the broker to check.
const clockSlackMillis = 60_000

// check returns an error if the topic would reject r, or the client would change it.
func (t *topicRules) check(r *kgo.Record, now time.Time) error {
	if n := batchLength(r); t.batchBytesMax > 0 && n > int64(t.batchBytesMax) {
		return annotate(kerr.MessageTooLarge, fmt.Sprintf("record needs %d bytes, max.message.bytes is %d", n, t.batchBytesMax), "topic %q", t.topic)
	}
	if t.needsKeys && r.Key == nil {
		return cli.Hintf(annotate(kerr.InvalidRecord, "record has no key, which a compacted topic requires", "topic %q", t.topic),
			"use --key-separator to split lines into key and value, or --key to set one key for all records")
	}
	if err := t.shape.Check(r.Key); err != nil && r.Key != nil && r.Value != nil {
		return annotate(kerr.InvalidRecord, err.Error(), "topic %q", t.topic)
	}
	if r.Timestamp.IsZero() || t.appendTime {
		return nil // the client or the broker sets the current time
	}
	if age := now.UnixMilli() - r.Timestamp.UnixMilli(); age-clockSlackMillis > t.before || -age-clockSlackMillis > t.after {
		return annotate(kerr.InvalidTimestamp, r.Timestamp.UTC().Format(timeFormat)+" is further from now than message.timestamp.before.max.ms and "+
			"message.timestamp.after.max.ms allow", "topic %q", t.topic)
	}
	if at := r.Timestamp; !time.Unix(0, at.UnixNano()).Equal(at) { // kgo encodes it by way of its nanoseconds
		return cli.Hintf(fmt.Errorf("timestamp %s is outside the years 1678 to 2261", at.UTC().Format(timeFormat)),
			"correct the timestamp, or remove the field to use the current time")
	}
	return nil
}

// batchLength returns the uncompressed size of a batch that holds only r, which kgo compares with
// the topic's limit.
func batchLength(r *kgo.Record) int64 {
	const header = 65 // including the length prefix, which kgo counts
	bytes := func(n int) int { return kbin.VarintLen(int32(n)) + n }
	n := 3 + bytes(len(r.Key)) + bytes(len(r.Value)) + kbin.VarintLen(int32(len(r.Headers)))
	for _, h := range r.Headers {
		n += bytes(len(h.Key)) + bytes(len(h.Value))
	}
	return int64(header + bytes(n))
}
