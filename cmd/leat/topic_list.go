package main

import (
	"context"
	"errors"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
)

// listedTopic is a topic in the JSON output of topic list.
type listedTopic struct {
	Name              string `json:"name"`
	Partitions        int    `json:"partitions"`
	ReplicationFactor int    `json:"replication_factor"`
	Internal          bool   `json:"internal"`
}

func (a *app) topicListCommand() *cobra.Command {
	var internal bool
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List topics",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&internal, "internal", false, "include internal topics")
	cmd.RunE = a.withAdmin(func(ctx context.Context, adm *kadm.Client, _ []string) error {
		details, failed := allTopics(ctx, adm)
		if details == nil {
			return failed
		}
		if !internal {
			details.FilterInternal()
		}
		topics := []listedTopic{}
		for _, d := range details.Sorted() {
			topics = append(topics, listedTopic{d.Topic, len(d.Partitions), d.Partitions.NumReplicas(), d.IsInternal})
		}
		err := a.print(topics, func(w io.Writer) {
			row(w, "TOPIC", "PARTITIONS", "REPLICAS")
			for _, t := range topics {
				row(w, t.Name, t.Partitions, t.ReplicationFactor)
			}
		})
		return errors.Join(failed, err)
	})
	return cmd
}
