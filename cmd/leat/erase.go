package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// erasure is the JSON output of erase.
type erasure struct {
	Erased     bool                  `json:"erased"` // on every node
	Tombstones []eraseapi.Tombstones `json:"tombstones"`
	Postponed  []eraseapi.Postponed  `json:"postponed"`
}

func (a *app) eraseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "erase",
		Short: "Remove deleted records and rows from the files of all nodes",
		Long: "Erase removes deleted keys and values from the files of all nodes, and waits until that is done. It runs\n" +
			"compaction and rewrites files, while clients continue. It lists what it could not remove yet: the keys of\n" +
			"tombstones that must still be kept, and the topics that must still keep expired or overwritten values.\n\n" +
			"The command fails if a node is unreachable. If you interrupt the command, the nodes continue.\n" +
			"Backups, tiered storage and mirrors are not changed. The user needs the alter ACL on the cluster.",
		Example: "  leat erase",
		Args:    cobra.NoArgs,
	}
	cmd.RunE = a.withConnection(func(ctx context.Context, client *kgo.Client, _ []string) error {
		steps, bars := make(map[uint64]string), a.stages()
		left, err := eraseapi.Run(ctx, a.pollErasure(client), func(p eraseapi.Progress) {
			name := cli.Printable(p.Step)
			if p.Node != 0 {
				name = fmt.Sprintf("node %d: %s", p.Node, name)
			}
			if isTerminal(a.Stderr) {
				bars.set(name, int64(p.Done), int64(p.Total))
			} else if steps[p.Node] != name {
				steps[p.Node] = name
				fmt.Fprintln(a.Stderr, name)
			}
		})
		bars.end()
		if err != nil {
			return err
		}
		errs := []error{a.Print(erasure{len(left.Failed) == 0, cli.NonNil(left.Tombstones), cli.NonNil(left.Postponed)}, func(w io.Writer) {
			if len(left.Failed) == 0 {
				fmt.Fprintln(w, "deleted data is erased on all nodes")
			}
			for _, p := range left.Postponed {
				fmt.Fprintf(w, "topic %s needs another erasure: %s\n", cli.Printable(p.Topic), cli.Printable(p.Reason))
			}
			if len(left.Tombstones) > 0 {
				fmt.Fprintln(w, "these tombstones still have their keys; erase again after their time:")
				row(w, "TOPIC", "PARTITION", "TOMBSTONES", "UNTIL")
			}
			for _, t := range left.Tombstones {
				until := "-"
				if t.Until.Unix() > 0 { // otherwise compaction has not set the time yet
					until = t.Until.Format(time.RFC3339)
				}
				row(w, t.Topic, t.Partition, t.Count, until)
			}
		})}
		for _, e := range left.Failed {
			errs = append(errs, e)
		}
		return errors.Join(errs...)
	})
	return cmd
}

// pollErasure asks a seed broker, or else any. It retries for --timeout, so that the erasure outlasts a restart. A silent node can
// delay each attempt by a dial and by the broker's own wait, so the attempt has more time than that.
func (a *app) pollErasure(client *kgo.Client) eraseapi.Poll {
	seeds := client.SeedBrokers()
	// ask stays with a seed while that responds. Listing the brokers for each poll would keep dialing a dead one.
	ask := func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
		for ; len(seeds) > 0; seeds = seeds[1:] {
			if resp, err := seeds[0].Request(ctx, req); err == nil {
				return resp, nil
			}
		}
		return askAny(ctx, client, -1, req)
	}
	return func(ctx context.Context, id string) (nodes []eraseapi.Status, err error) {
		retrying, cancel := a.withTimeout(ctx)
		defer cancel()
		ctx, cancel = context.WithTimeout(ctx, 2*a.client.timeout+eraseapi.PollWait)
		defer cancel()
		for {
			var resp kmsg.Response
			resp, err = ask(ctx, eraseapi.Request(id))
			if err == nil {
				nodes, err = parseErasure(resp.(*kmsg.DescribeProducersResponse))
				if !kerr.IsRetriable(err) {
					return nodes, err
				}
			}
			if sleep(retrying, time.Second) != nil {
				return nil, fmt.Errorf("checking the erasure failed; nodes that have begun it continue: %w", err)
			}
		}
	}
}

func parseErasure(resp *kmsg.DescribeProducersResponse) (nodes []eraseapi.Status, err error) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := errortext.OfCode(p.ErrorCode, p.ErrorMessage); err != nil {
				return nil, err
			}
		}
	}
	field, ok := eraseapi.Field(&resp.UnknownTags)
	if !ok {
		return nil, errors.New("broker cannot erase: it is not leat, or needs an upgrade")
	}
	if err := json.Unmarshal(field, &nodes); err != nil || len(nodes) == 0 {
		return nil, errors.Join(errors.New("broker's report of the erasure is malformed"), err)
	}
	return nodes, nil
}
