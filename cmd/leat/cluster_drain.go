package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
)

// drainedNode is how cluster drain tells of the node.
type drainedNode struct {
	Node       int32  `json:"node"`
	Draining   bool   `json:"draining"`
	ShardsLeft int    `json:"shards_left"`        // that have a replica on it; none: it may be removed
	Obstacle   string `json:"obstacle,omitempty"` // to moving them
}

func (a *app) clusterDrainCommand() *cobra.Command {
	var cancel, wait bool
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move all replicas off a node, so that it can be removed",
		Long: "Drain lets a node of a leat cluster get no new replicas, and moves those that it has to\n" +
			"the others. The node may be down. It waits until the node is empty; interrupted or with\n" +
			"--wait=false the cluster goes on by itself. --cancel ends that: what has moved stays where\n" +
			"it is, until the cluster evens its nodes out.",
		Example:           "  leat cluster drain 4 && leat cluster remove 4\n  leat cluster drain 4 --cancel",
		Args:              nodeArgument,
		ValidArgsFunction: a.completeNode,
	}
	cmd.Flags().BoolVar(&cancel, "cancel", false, "let the node keep what it has, and get replicas again")
	cmd.Flags().BoolVar(&wait, "wait", true, "wait until the node is empty")
	cmd.MarkFlagsMutuallyExclusive("cancel", "wait")
	cmd.RunE = a.does(func(ctx context.Context, args []string) error {
		client, err := a.connect(ctx)
		if err != nil {
			return err
		}
		defer client.Close()
		node := nodeID(args[0])
		// Another Kafka takes any property of a broker and does nothing for this one:
		// only who tells of it drains.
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
			if s, err = a.awaitDrained(ctx, client, node, s); err != nil {
				return err
			}
		}
		return a.print(drainedNode{node, s.draining, s.shards, s.obstacle}, func(w io.Writer) {
			switch {
			case cancel:
				fmt.Fprintf(w, "node %d keeps its replicas\n", node)
			case s.shards > 0:
				fmt.Fprintf(w, "node %d is being drained: replicas of %d shards are left\n", node, s.shards)
				if s.obstacle != "" {
					row(w, s.obstacle)
				}
			default:
				fmt.Fprintf(w, "node %d is empty and may be removed: leat cluster remove %d\n", node, node)
			}
		})
	})
	return cmd
}

// setDraining begins or ends the draining of a node.
func (a *app) setDraining(ctx context.Context, client *kgo.Client, node int32, draining bool) error {
	ctx, cancel := a.within(ctx)
	defer cancel()
	resp, err := askAny(ctx, client, node, nodeSwitch(node, drainingProperty, draining))
	if err != nil {
		return err
	}
	return switched(node, resp)
}

// awaitDrained waits until no shard has a replica on a node that drains.
func (a *app) awaitDrained(ctx context.Context, client *kgo.Client, node int32, s nodeState) (nodeState, error) {
	total, done, told := s.shards, 0, ""
	bar := a.progress(int64(total), "shards")
	defer bar.end()
	for s.shards > 0 {
		if s.obstacle != "" && s.obstacle != told {
			told = s.obstacle
			bar.clear()
			fmt.Fprintln(a.stderr, printable(told))
		}
		p := pace{interval: reassignPoll, next: time.Now().Add(reassignPoll)}
		err := p.wait(ctx)
		if err != nil {
			return s, fmt.Errorf("node %d still has replicas of %d shards, which go on moving: %w", node, s.shards, err)
		}
		if s, err = a.nodeStateOf(ctx, client, node); err != nil {
			return s, fmt.Errorf("node %d is being drained, and asking how far failed: %w", node, err)
		}
		if !s.draining {
			return s, fmt.Errorf("node %d is not drained any more: somebody cancelled it", node)
		}
		if total-s.shards > done {
			bar.add(total - s.shards - done)
			done = total - s.shards
		}
	}
	return s, nil
}
