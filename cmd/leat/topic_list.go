package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// listDetailsTimeout limits the wait for the sizes and retentions in topic list, which a broker that is down would delay.
const listDetailsTimeout = 5 * time.Second

var errNoReplica = errors.New("no broker has reported a replica of one of its partitions")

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
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, _ []string) error {
		adm := kadm.NewClient(client)
		details, failed := allTopics(ctx, adm)
		if details == nil {
			return failed
		}
		if !internal {
			details.FilterInternal()
		}
		topics, unknown := listTopics(ctx, adm, details)
		for _, err := range unknown {
			a.warn(err)
		}
		a.warn(adminclient.AskVisibility(ctx, client).Topics)
		err := a.Print(topics, func(w io.Writer) {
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
// unknown says why, for the first topic without a size and the first without a retention.
func listTopics(ctx context.Context, adm *kadm.Client, details kadm.TopicDetails) (topics []listedTopic, unknown []error) {
	topics = []listedTopic{}
	if len(details) == 0 {
		return topics, nil
	}
	ctx, cancel := context.WithTimeout(ctx, listDetailsTimeout)
	defer cancel()
	configs, configsErr := adm.DescribeTopicConfigs(ctx, details.Names()...)
	retentions, failures := make(map[string]string), make(map[string]error)
	for _, rc := range configs {
		if rc.Err == nil {
			retentions[rc.Name], rc.Err = describeRetention(rc.Configs)
		}
		failures[rc.Name] = errortext.Wrap(rc.Err, rc.ErrMessage)
	}
	dirs, dirsErr := adm.DescribeAllLogDirs(ctx, nil)
	sizes := make(map[base.TopicPartition]int64) // of the largest replica
	for _, broker := range dirs {
		dirsErr = cmp.Or(dirsErr, broker.Error())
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
	if i := slices.IndexFunc(topics, func(t listedTopic) bool { return t.Bytes < 0 }); i >= 0 {
		unknown = append(unknown, annotate(cmp.Or(dirsErr, errNoReplica), "", "the size of topic %q is unknown", topics[i].Name))
	}
	if i := slices.IndexFunc(topics, func(t listedTopic) bool { return t.Retention == "" }); i >= 0 {
		name := topics[i].Name
		unknown = append(unknown, annotate(cmp.Or(failures[name], configsErr, adminclient.ErrNoResult), "", "the retention of topic %q is unknown", name))
	}
	return topics, unknown
}

// describeRetention returns what limits a topic's records, or an error if leat does not know one of the values.
func describeRetention(configs []kadm.Config) (string, error) {
	var c leat.TopicConfig
	for _, p := range configs {
		if p.Key != "cleanup.policy" && p.Key != "retention.ms" && p.Key != "retention.bytes" {
			continue
		}
		if err := c.SetProperty(p.Key, p.MaybeValue()); err != nil {
			return "", err
		}
	}
	var limits []string
	if c.CleanupPolicy == leat.Compact {
		return "compact", nil
	} else if c.CleanupPolicy == leat.CompactDelete {
		limits = append(limits, "compact")
	}
	if c.Retention > 0 {
		limits = append(limits, c.Retention.String())
	}
	if c.RetentionBytes > 0 {
		limits = append(limits, bytesize.Format(c.RetentionBytes)+" per partition")
	}
	return cmp.Or(strings.Join(limits, ", "), "forever"), nil
}
