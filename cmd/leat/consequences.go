package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
)

// previewTime is the part of --timeout in which a command finds out the consequences of its change.
func (a *app) previewTime() time.Duration { return a.client.timeout / 3 }

// announce names the consequences of a change before it is made. Commands never ask, because scripts run them.
func (a *app) announce(kind, name string, effects ...string) {
	for _, effect := range effects {
		fmt.Fprintf(a.Stderr, "warning: %s\n", cli.Printable(fmt.Sprintf("%s %q: %s", kind, name, effect)))
	}
}

// announceSources names the aggregates that a change of topics affects. consequence is that of adminclient.SourceLoss.
func (a *app) announceSources(ctx context.Context, client *kgo.Client, consequence string, topics []string) {
	ctx, cancel := context.WithTimeout(ctx, a.previewTime())
	defer cancel()
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	if err != nil {
		metadata = new(kmsg.MetadataResponse)
	}
	all, unknown := adminclient.Aggregates(ctx, client, metadata.Topics, a.previewTime())
	for _, topic := range topics {
		a.announce("topic", topic, adminclient.SourceLoss(consequence, topic, all, cmp.Or(err, unknown))...)
	}
}

// announceConfigs names what valid changes of the configs of topics delete.
func (a *app) announceConfigs(ctx context.Context, client *kgo.Client, changes []kadm.AlterConfig, topics []string) {
	ctx, cancel := context.WithTimeout(ctx, a.previewTime())
	defer cancel()
	var trimmed []string
	for _, topic := range topics {
		loss, err := adminclient.PreviewConfigs(ctx, client, topic, changes, func(millis int64) string { return fmt.Sprint(millis, " ms") })
		if err != nil {
			a.announce("topic", topic, fmt.Sprintf("It is unknown whether the change deletes records: %v.", err))
			continue
		}
		a.announce("topic", topic, loss.Effects...)
		if loss.Ends != nil {
			a.announce("topic", topic, "Right now, that affects "+countBefore(ctx, client, topic, loss.Ends)+".")
			trimmed = append(trimmed, topic)
		}
	}
	if len(trimmed) > 0 {
		a.announceSources(ctx, client, adminclient.SourceTrimmed, trimmed)
	}
}

// countBefore describes the number of records before an offset in each partition. Only leat's brokers leave out markers.
func countBefore(ctx context.Context, client *kgo.Client, topic string, ends map[int32]int64) string {
	partitions := adminclient.AtAnyLeader(map[string][]int32{topic: slices.Collect(maps.Keys(ends))})
	bounds := adminclient.ListBounds(ctx, client, partitions)
	var ranges []adminclient.Unread
	for tp, leader := range partitions {
		start, end, err := bounds.Of(tp)
		if err != nil {
			return "an unknown number of records"
		}
		ranges = append(ranges, adminclient.Unread{TopicPartition: tp, Leader: leader, Committed: -1, Start: start, End: min(ends[tp.Partition], end)})
	}
	counts := adminclient.CountLags(ctx, client, ranges)
	var records int64
	for _, r := range ranges {
		records += counts.Of(r)
	}
	if records == 0 {
		return "no records"
	}
	return fmt.Sprintf("up to %d records", records)
}
