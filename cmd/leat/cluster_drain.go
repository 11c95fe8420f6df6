package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/properties"
)

// drainedNode is the JSON output of cluster drain.
type drainedNode struct {
	Node       int32  `json:"node"`
	Draining   bool   `json:"draining"`
	ShardsLeft int    `json:"shards_left"`          // shards with a replica on the node; at 0 it can be removed
	Obstacle   string `json:"obstacle,omitempty"`   // why the replicas cannot move
	Wait       string `json:"drain_wait,omitempty"` // Obstacle, or else that the replicas are being copied
}

func (a *app) clusterDrainCommand() *cobra.Command {
	var cancel, wait bool
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move all replicas off a node, so that it can be removed",
		Long: "Drain stops assigning replicas to a node of a leat cluster, and moves its replicas to other nodes.\n" +
			"The node may be down. The command waits until the node is empty; if it is interrupted, or with\n" +
			"--wait=false, the drain continues in the background. --cancel stops a drain: replicas that have\n" +
			"moved stay where they are until the cluster rebalances.",
		Example:           "  leat cluster drain 4 && leat cluster remove 4\n  leat cluster drain 4 --cancel",
		Args:              nodeArgument,
		ValidArgsFunction: a.completeNode,
	}
	cmd.Flags().BoolVar(&cancel, "cancel", false, "cancel the drain: the node keeps its replicas and is assigned new ones")
	cmd.Flags().BoolVar(&wait, "wait", true, "wait until the node is empty")
	cmd.MarkFlagsMutuallyExclusive("cancel", "wait")
	cmd.RunE = a.withConnection(func(ctx context.Context, client *kgo.Client, args []string) error {
		node := nodeID(args[0])
		// Kafka accepts any broker property and would ignore this one, so check that the broker
		// reports it.
		if _, err := a.nodeStateOf(ctx, client, node); err != nil {
			return err
		}
		if err := a.setDraining(ctx, client, node, !cancel); err != nil {
			return err
		}
		s, err := a.nodeStateOf(ctx, client, node)
		if err != nil {
			return err
		}
		if !cancel && wait {
			s, err = a.awaitDrained(ctx, client, node, s)
			if err != nil {
				return err
			}
		}
		return a.Print(drainedNode{node, s.Draining, s.Shards, s.Obstacle, s.Wait()}, func(w io.Writer) {
			switch {
			case cancel:
				fmt.Fprintf(w, "node %d is not draining\n", node)
			case s.Shards > 0:
				fmt.Fprintf(w, "node %d is draining: replicas of %d shards remain\n", node, s.Shards)
				row(w, s.Wait())
			default:
				fmt.Fprintf(w, "node %d is empty and can be removed: leat cluster remove %d\n", node, node)
			}
		})
	})
	return cmd
}

// setDraining starts or cancels the drain of a node.
func (a *app) setDraining(ctx context.Context, client *kgo.Client, node int32, draining bool) error {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	resp, err := askAny(ctx, client, node, adminclient.SetNodeRequest(node, properties.Draining, draining))
	if err != nil {
		return err
	}
	return adminclient.SetNodeError(node, resp)
}

// awaitDrained waits until no shard has a replica on the draining node.
func (a *app) awaitDrained(ctx context.Context, client *kgo.Client, node int32, s adminclient.DrainState) (adminclient.DrainState, error) {
	total, done, reported := s.Shards, 0, ""
	bar := a.progress(int64(total), "shards")
	defer bar.end()
	for s.Shards > 0 {
		if s.Obstacle != reported {
			reported = s.Obstacle
			bar.clear()
			fmt.Fprintln(a.Stderr, cli.Printable(s.Wait()))
		}
		err := sleep(ctx, reassignPoll)
		if err != nil {
			return s, fmt.Errorf("node %d still has replicas of %d shards; the drain continues: %w", node, s.Shards, err)
		}
		s, err = a.nodeStateOf(ctx, client, node)
		if err != nil {
			return s, fmt.Errorf("node %d is draining, but checking its progress failed: %w", node, err)
		}
		if !s.Draining {
			return s, fmt.Errorf("drain of node %d was cancelled", node)
		}
		if total-s.Shards > done {
			bar.add(total - s.Shards - done)
			done = total - s.Shards
		}
	}
	return s, nil
}
