package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/admin/bytesize"
	"github.com/leatlog/leat/internal/base"
)

// listDetailsTimeout limits the wait for the sizes and retentions in topic list, which a broker that is down would delay.
const listDetailsTimeout = 5 * time.Second

// listedTopic is a topic in the JSON output of topic list.
type listedTopic struct {
	Name              string `json:"name"`
	Partitions        int    `json:"partitions"`
	ReplicationFactor int    `json:"replication_factor"`
	Internal          bool   `json:"internal"`
	Bytes             int64  `json:"bytes"`     // -1 if unknown
	Retention         string `json:"retention"` // empty if unknown
}

func (a *app) topicListCommand() *cobra.Command {
	var internal bool
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List topics with their sizes and retentions",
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
		topics := listTopics(ctx, adm, details)
		err := a.print(topics, func(w io.Writer) {
			row(w, "TOPIC", "PARTITIONS", "REPLICAS", "SIZE", "RETENTION")
			for _, t := range topics {
				size := "-"
				if t.Bytes >= 0 {
					size = bytesize.Format(t.Bytes)
				}
				row(w, t.Name, t.Partitions, t.ReplicationFactor, size, cmp.Or(t.Retention, "-"))
			}
		})
		return errors.Join(failed, err)
	})
	return cmd
}

// listTopics adds sizes and retentions to details. They need more permissions than a listing, so a failure only leaves them unknown.
func listTopics(ctx context.Context, adm *kadm.Client, details kadm.TopicDetails) []listedTopic {
	topics := []listedTopic{}
	if len(details) == 0 {
		return topics
	}
	ctx, cancel := context.WithTimeout(ctx, listDetailsTimeout)
	defer cancel()
	configs, _ := adm.DescribeTopicConfigs(ctx, details.Names()...)
	retentions := make(map[string]string)
	for _, rc := range configs {
		if rc.Err == nil {
			retentions[rc.Name] = describeRetention(rc.Configs)
		}
	}
	dirs, _ := adm.DescribeAllLogDirs(ctx, nil)
	sizes := make(map[base.TopicPartition]int64) // of the largest replica
	for _, broker := range dirs {
		broker.EachPartition(func(p kadm.DescribedLogDirPartition) {
			tp := base.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			sizes[tp] = max(sizes[tp], p.Size)
		})
	}
	for _, d := range details.Sorted() {
		t := listedTopic{d.Topic, len(d.Partitions), d.Partitions.NumReplicas(), d.IsInternal, 0, retentions[d.Topic]}
		for number := range d.Partitions {
			size, known := sizes[base.TopicPartition{Topic: d.Topic, Partition: number}]
			if !known {
				t.Bytes = -1
				break
			}
			t.Bytes += size
		}
		topics = append(topics, t)
	}
	return topics
}

// describeRetention returns what limits a topic's records, or "" if leat does not know one of the values.
func describeRetention(configs []kadm.Config) string {
	var c leat.TopicConfig
	for _, p := range configs {
		limits := p.Key == "cleanup.policy" || p.Key == "retention.ms" || p.Key == "retention.bytes"
		if limits && c.SetProperty(p.Key, p.MaybeValue()) != nil {
			return ""
		}
	}
	var limits []string
	if c.CleanupPolicy == leat.Compact {
		return "compact"
	} else if c.CleanupPolicy == leat.CompactDelete {
		limits = append(limits, "compact")
	}
	if c.Retention > 0 {
		limits = append(limits, c.Retention.String())
	}
	if c.RetentionBytes > 0 {
		limits = append(limits, bytesize.Format(c.RetentionBytes)+" per partition")
	}
	return cmp.Or(strings.Join(limits, ", "), "forever")
}
