package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire"
)

// reassignPoll is the interval at which reassignment progress is polled.
const reassignPoll = 500 * time.Millisecond

// reassignment is a partition in the JSON output of cluster reassign.
type reassignment struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Before    []int32 `json:"before"`
	After     []int32 `json:"after"`
	Along     bool    `json:"along"`    // its topic was not named, but shares a shard with a named topic
	Executed  bool    `json:"executed"` // requested, and with --wait completed
}

func (a *app) clusterReassignCommand() *cobra.Command {
	var to []int32
	var execute, others, wait bool
	cmd := &cobra.Command{
		Use:   "reassign TOPIC...",
		Short: "Move the partitions of topics to other brokers",
		Long: "Reassign spreads the replicas of topics over the brokers in --to, keeping each partition's\n" +
			"replication factor. It prints the plan; --execute applies it and waits for completion. If it is\n" +
			"interrupted, or with --wait=false, the reassignment continues in the background.\n\n" +
			"In a leat cluster, partitions of different topics can share a shard, and a shard moves as a\n" +
			"whole. The plan includes those partitions, and --execute moves them only with --other-topics.",
		Example:           "  leat cluster reassign orders --to 2,3,4\n  leat cluster reassign orders --to 2,3,4 --execute",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeTopics,
	}
	cmd.Flags().Int32SliceVar(&to, "to", nil, "ids of the target `brokers`")
	cmd.Flags().BoolVar(&execute, "execute", false, "move the partitions")
	cmd.Flags().BoolVar(&others, "other-topics", false, "with --execute, also move partitions of other topics that share shards with these")
	cmd.Flags().BoolVar(&wait, "wait", true, "with --execute, wait for the reassignment to complete")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		slices.Sort(to)
		to = slices.Compact(to)
		if len(to) == 0 {
			return cli.Usagef("--to must list the target brokers; see \"leat cluster status\"")
		}
		return nil
	}
	cmd.RunE = a.withConnection(func(ctx context.Context, client *kgo.Client, topics []string) error {
		moves, err := a.planReassignment(ctx, client, topics, to)
		if err != nil {
			return err
		}
		along := 0
		for _, m := range moves {
			if m.Along {
				along++
			}
		}
		if execute && len(moves) > 0 {
			if along > 0 && !others {
				return cli.Hintf(fmt.Errorf("nothing was moved: %d partitions of other topics share shards with these and would move too", along),
					"use --other-topics to move them too, or omit --execute to see the full plan")
			}
			if err := a.reassign(ctx, client, moves); err != nil {
				return err
			}
			if wait {
				if err := a.awaitMoves(ctx, kadm.NewClient(client), moves); err != nil {
					return err
				}
			}
		}
		return a.Print(moves, func(w io.Writer) {
			row(w, "TOPIC", "PARTITION", "BEFORE", "AFTER")
			for _, m := range moves {
				row(w, m.Topic, m.Partition, brokerIDs(m.Before), brokerIDs(m.After))
			}
			flags := "--execute"
			if along > 0 {
				fmt.Fprintf(w, "\n%d of these partitions belong to other topics; they move because they share shards\n", along)
				flags += " --other-topics"
			}
			if !execute {
				fmt.Fprintf(w, "\nnothing was moved; use %s to apply this plan\n", flags)
			}
		})
	})
	return cmd
}

// planReassignment returns the moves that place topics on the brokers in to.
func (a *app) planReassignment(ctx context.Context, client *kgo.Client, topics []string, to []int32) ([]reassignment, error) {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	adm := kadm.NewClient(client)
	m, err := adm.Metadata(ctx, topics...)
	if err != nil {
		return nil, err
	}
	found, err := topicsOf(m.Topics, topics)
	if err != nil {
		return nil, err
	}
	shards, err := askPartitionShards(ctx, client, topics)
	if err != nil {
		return nil, err
	}
	var others []kadm.TopicDetail
	if len(shards) > 0 {
		all, err := allTopics(ctx, adm)
		if err != nil {
			return nil, err
		}
		shards, err = askPartitionShards(ctx, client, all.Names())
		if err != nil {
			return nil, err
		}
		others = slices.DeleteFunc(all.Sorted(), func(d kadm.TopicDetail) bool { return slices.Contains(topics, d.Topic) })
	}
	var fenced []adminclient.Node
	if slices.ContainsFunc(to, func(id int32) bool { return !slices.Contains(m.Brokers.NodeIDs(), id) }) {
		fenced, _ = adminclient.FencedNodes(ctx, client) // planMoves rejects the broker even if this fails
	}
	for _, b := range fenced {
		if slices.Contains(to, b.ID) {
			return nil, cli.Hintf(fmt.Errorf("broker %d is down", b.ID), "start it, or omit it from --to")
		}
	}
	return planMoves(found, others, shards, m.Brokers.NodeIDs(), to)
}

// reassign requests the moves.
func (a *app) reassign(ctx context.Context, client *kgo.Client, moves []reassignment) error {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	req := make(kadm.AlterPartitionAssignmentsReq)
	for i := range moves {
		req.Assign(moves[i].Topic, moves[i].Partition, moves[i].After)
		moves[i].Executed = true
	}
	results, err := kadm.NewClient(client).AlterPartitionAssignments(ctx, req)
	if err != nil {
		return err
	}
	var errs []error
	for _, m := range moves {
		r, ok := results[m.Topic][m.Partition]
		if !ok {
			r.Err = adminclient.ErrNoResult
		}
		errs = append(errs, annotate(r.Err, r.ErrMessage, "topic %q partition %d", m.Topic, m.Partition))
	}
	return errors.Join(errs...)
}

// planMoves spreads replicas and preferred leaders evenly over the brokers in to. All partitions of
// a shard get the same replicas, including those of other topics. Partitions that are already in
// place are omitted.
func planMoves(topics, others []kadm.TopicDetail, shards partitionShards, brokers, to []int32) ([]reassignment, error) {
	for _, id := range to {
		if !slices.Contains(brokers, id) {
			return nil, cli.Hintf(fmt.Errorf("broker %d does not exist", id), "\"leat cluster status\" shows the brokers")
		}
	}
	moves := []reassignment{}
	shared := make(map[string][]int32) // target replicas by shard
	for i, d := range slices.Concat(topics, others) {
		along := i >= len(topics)
		rotation := 0
		for _, p := range d.Partitions.Sorted() {
			shard := shards.of(d.Topic, p.Partition)
			after := shared[shard]
			if after == nil {
				if along {
					continue
				}
				if len(p.Replicas) > len(to) {
					return nil, fmt.Errorf("topic %q partition %d has %d replicas, but --to lists only %d brokers", d.Topic, p.Partition, len(p.Replicas), len(to))
				}
				after = make([]int32, len(p.Replicas))
				for j := range after {
					after[j] = to[(rotation+j)%len(to)]
				}
				rotation++
				if shard != "" {
					shared[shard] = after
				}
			}
			if !slices.Equal(after, p.Replicas) {
				moves = append(moves, reassignment{d.Topic, p.Partition, cli.NonNil(p.Replicas), after, along, false})
			}
		}
	}
	return moves, nil
}

// awaitMoves waits until no partition in moves is being reassigned.
func (a *app) awaitMoves(ctx context.Context, adm *kadm.Client, moves []reassignment) error {
	var set kadm.TopicsSet
	for _, m := range moves {
		set.Add(m.Topic, m.Partition)
	}
	bar := a.progress(int64(len(moves)), "partitions")
	defer bar.end()
	progressed, reported := time.Now(), ""
	for left := len(moves); left > 0; {
		within, cancel := a.withTimeout(ctx)
		under, err := adm.ListPartitionReassignments(within, set)
		cancel()
		if err != nil {
			return fmt.Errorf("the reassignment has started, but checking its progress failed: %w", err)
		}
		n := 0
		under.Each(func(kadm.ListPartitionReassignmentsResponse) { n++ })
		bar.add(max(0, left-n))
		if n < left {
			progressed = time.Now()
		}
		left = n
		if left == 0 {
			break
		}
		if time.Since(progressed) > a.client.timeout {
			progressed = time.Now()
			if why := a.whyMovesWait(ctx, adm, under); why != reported {
				reported = why
				bar.clear()
				fmt.Fprintf(a.Stderr, "%d partitions are still moving: %s\n", left, why)
			}
		}
		if err := sleep(ctx, reassignPoll); err != nil {
			return fmt.Errorf("%d partitions are still moving; the reassignment continues: %w", left, err)
		}
	}
	return nil
}

// whyMovesWait names the brokers that reassignments are waiting for.
func (a *app) whyMovesWait(ctx context.Context, adm *kadm.Client, moves kadm.ListPartitionReassignmentsResponses) string {
	const details = `"leat cluster status" shows the transfers, and any node that is sick or short of disk space`
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	live, err := listBrokers(ctx, adm)
	if err != nil {
		return "the state of the brokers is unknown: " + errorText(err)
	}
	var down []int32
	moves.Each(func(m kadm.ListPartitionReassignmentsResponse) {
		for _, id := range m.Replicas {
			if !slices.Contains(live, id) && !slices.Contains(m.RemovingReplicas, id) && !slices.Contains(down, id) {
				down = append(down, id)
			}
		}
	})
	if len(down) == 0 {
		return "their replicas are not copied yet; " + details
	}
	slices.Sort(down)
	return fmt.Sprintf("brokers that must have their replicas are down (%s); start them", brokerIDs(down))
}

// partitionShardsProperty lists the shard of each partition of a topic, in partition order. Only a
// leat cluster reports it.
const partitionShardsProperty = "leat.partition.shards"

// partitionShards maps a topic to the shards of its partitions. Partitions in one shard move
// together.
type partitionShards map[string][]string

// of returns the shard of a partition, or "" if the partition moves independently.
func (s partitionShards) of(topic string, partition int32) string {
	if list := s[topic]; int(partition) < len(list) {
		return list[partition]
	}
	return ""
}

// askPartitionShards returns the shards of topics. A topic is omitted if the broker is not leat, or
// if the user may not describe its configs.
func askPartitionShards(ctx context.Context, client *kgo.Client, topics []string) (partitionShards, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range topics {
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeTopic, name
		r.ConfigNames = []string{partitionShardsProperty}
		req.Resources = append(req.Resources, r)
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	shards, described := make(partitionShards), make(map[string]bool)
	for _, r := range resp.Resources {
		described[r.ResourceName] = true
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil && !errors.Is(err, kerr.TopicAuthorizationFailed) {
			return nil, annotate(err, wire.String(r.ErrorMessage), "shards of topic %q", r.ResourceName)
		}
		i := slices.IndexFunc(r.Configs, func(p kmsg.DescribeConfigsResponseResourceConfig) bool { return p.Name == partitionShardsProperty })
		if i >= 0 {
			shards[r.ResourceName] = strings.Split(wire.String(r.Configs[i].Value), ",")
		}
	}
	return shards, missingResults("shards of topic", topics, described)
}
