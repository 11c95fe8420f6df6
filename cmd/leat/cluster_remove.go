package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire"
)

// removedNode is the JSON output of cluster remove.
type removedNode struct {
	Node    int32 `json:"node"`
	Removed bool  `json:"removed"`
}

func (a *app) clusterRemoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Permanently remove a drained node from the cluster",
		Long: "Remove decommissions a node that \"leat cluster drain\" has emptied. Its id cannot be used again.\n" +
			"If the node is running, stop it once \"leat cluster status\" has no alert about it.\n" +
			"A Kafka broker must be stopped first.",
		Args:              nodeArgument,
		ValidArgsFunction: a.completeNode,
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, args []string) error {
		node := nodeID(args[0])
		if err := removeNode(ctx, client, node); err != nil {
			return err
		}
		return a.Print(removedNode{node, true}, func(w io.Writer) {
			row(w, "removed node "+args[0]+`: stop it once "leat cluster status" has no alert about it, and do not reuse its id`)
		})
	})
	return cmd
}

func removeNode(ctx context.Context, client *kgo.Client, node int32) error {
	if err := servesRemoval(ctx, kadm.NewClient(client)); err != nil {
		return err
	}
	if err := mayBeRemoved(ctx, client, node); err != nil {
		return err
	}
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = node
	result, err := askAny(ctx, client, node, req)
	if err != nil {
		return err
	}
	resp := result.(*kmsg.UnregisterBrokerResponse)
	return annotate(kerr.ErrorForCode(resp.ErrorCode), wire.String(resp.ErrorMessage), "node %d", node)
}

// mayBeRemoved returns an error for a running Kafka broker. A leat cluster rejects the removal of a
// node that has replicas, but Kafka unregisters any broker, which then serves no clients until it
// restarts.
func mayBeRemoved(ctx context.Context, client *kgo.Client, node int32) error {
	brokers, err := listBrokers(ctx, kadm.NewClient(client))
	if err != nil || !slices.Contains(brokers, node) {
		return err
	}
	states, err := nodeStates(ctx, client, node)
	if errors.Is(err, errNoDrain) {
		return cli.Hintf(fmt.Errorf("broker %d is running, and removing it would make its partitions unavailable", node),
			"move its partitions with \"leat cluster reassign\", stop the broker, and then remove it")
	}
	if _, ok := states[node]; !ok {
		return fmt.Errorf("broker %d is running, and whether it holds replicas is unknown: %w", node, cmp.Or(err, adminclient.ErrNoResult))
	}
	return nil
}

// servesRemoval returns an error if no broker supports UnregisterBroker.
func servesRemoval(ctx context.Context, adm *kadm.Client) error {
	brokers, err := adm.ApiVersions(ctx)
	if err != nil {
		return err
	}
	for _, b := range brokers {
		if _, ok := b.KeyMaxVersion(int16(kmsg.UnregisterBroker)); ok || b.Err != nil {
			return nil // if a broker's versions are unknown, let the request decide
		}
	}
	return cli.Hintf(errors.New("the brokers cannot remove nodes: UnregisterBroker is not supported"),
		"only cluster nodes can be removed; stop a standalone broker instead")
}
