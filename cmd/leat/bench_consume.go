package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func (a *app) benchConsumeCommand() *cobra.Command {
	var c benchConfig
	var batchBytesMax byteSize
	cmd := &cobra.Command{
		Use:     "consume",
		Short:   "Measure consume throughput, from the earliest to the latest offset",
		Example: "  leat bench consume --topic orders\n  leat bench consume --records 1000000 --json",
		Args:    cobra.NoArgs,
	}
	c.addFlags(cmd)
	addBatchBytesFlag(cmd.Flags(), &batchBytesMax)
	cmd.PreRunE = func(*cobra.Command, []string) error { return c.validate() }
	cmd.RunE = a.runE(func(ctx context.Context, _ []string) error {
		return a.benchConsume(ctx, &c, newDecodeBudget(batchBytesMax))
	})
	return cmd
}

// fetchHook records Fetch latencies.
type fetchHook struct{ l *latencies }

var _ kgo.HookBrokerE2E = fetchHook{}

func (h fetchHook) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	if kmsg.Key(key) == kmsg.Fetch && e2e.Err() == nil {
		h.l.add(e2e.DurationE2E())
	}
}

// remaining returns the offset ranges of the topic's non-empty partitions.
func (a *app) remaining(ctx context.Context, topic string) (spans, error) {
	client, err := a.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	within, cancel := a.withTimeout(ctx)
	defer cancel()
	chosen, err := choosePartitions(within, kadm.NewClient(client), []string{topic}, nil)
	if err != nil {
		return nil, err
	}
	left, err := start{kind: fromEarliest}.resolve(within, client, chosen, false)
	if err != nil {
		return nil, err
	}
	left.dropEmpty()
	if len(left) == 0 {
		return nil, hintf(fmt.Errorf("topic %q has no records", topic), "run \"leat bench produce\" first")
	}
	return left, nil
}

func (a *app) benchConsume(ctx context.Context, c *benchConfig, budget *decodeBudget) error {
	left, err := a.remaining(ctx, c.topic)
	if err != nil {
		return err
	}
	l := newLatencies()
	client, err := a.connect(ctx, append(budget.options(), kgo.ConsumePartitions(left.clientOffsets()), kgo.KeepControlRecords(), kgo.WithHooks(fetchHook{l}))...)
	if err != nil {
		return err
	}
	defer client.Close()
	consuming, cancel := c.withDuration(ctx)
	defer cancel()
	bar := a.progress(c.total(), "records")
	defer bar.end()
	var n, bytes int64
	began := time.Now()
	for len(left) > 0 && (c.records == 0 || n < c.records) {
		fetches := client.PollFetches(consuming)
		budget.release(fetches)
		if consuming.Err() != nil {
			break
		}
		if err := fetchError(fetches); err != nil {
			return err
		}
		before := n
		fetches.EachRecord(func(r *kgo.Record) {
			n++
			bytes += int64(len(r.Key) + len(r.Value))
			left.read(r)
		})
		bar.add(int(n - before))
	}
	took := time.Since(began)
	bar.end()
	r := newBenchResult("consume", c.topic, n, bytes, took, l)
	return a.print(r, r.write)
}
