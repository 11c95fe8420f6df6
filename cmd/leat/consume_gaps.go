package main

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// neededTombstones has the first offset at which consume needs the tombstones of each partition. Like a group of the Go
// API, it needs none that compaction had seen when it began to read the partition.
type neededTombstones map[base.TopicPartition]int64

// checkNoGap returns an error if consume would start or resume before deleted records or a removed tombstone. It fills n.
func (n neededTombstones) checkNoGap(ctx context.Context, client *kgo.Client, group string, begin start, chosen map[string][]int32) (err error) {
	if group == "" && begin.kind != fromOffset {
		return nil
	}
	var commits kadm.OffsetResponses
	if group != "" {
		commits, err = committed(ctx, client, group)
		if err != nil {
			return err
		}
	}
	partitions := adminclient.AtAnyLeader(chosen)
	all := adminclient.ListDeletions(ctx, client, partitions)
	for tp := range partitions {
		listed := all.Of(tp.Topic, tp.Partition)
		deleted := wire.Deletions{RecordsFrom: listed.At}
		if listed.Deletions != nil {
			deleted = *listed.Deletions
		}
		commit, ok := commits.Lookup(tp.Topic, tp.Partition)
		hasCommit := ok && commit.At >= 0
		at, resumes := begin.offset, begin.kind == fromOffset
		if hasCommit {
			var isOurs bool
			n[tp], isOurs = wire.ParseTombstonesMetadata(commit.Metadata)
			at, resumes = commit.At, commit.LeaderEpoch >= 0 || isOurs // a reset has no epoch, and accepts what is missing
		}
		switch {
		case listed.Err != nil && (hasCommit || resumes):
			return fmt.Errorf("topic %q partition %d: %w", tp.Topic, tp.Partition, listed.Err)
		case hasCommit && at < deleted.RecordsFrom:
			gap := fmt.Errorf("topic %q partition %d: offsets [%d, %d) were deleted before group %q read them", tp.Topic, tp.Partition, at, listed.At, group)
			return cli.Hintf(gap, `to skip them, run "leat group reset"`)
		case resumes && at < deleted.RecordsFrom:
			gap := fmt.Errorf("topic %q partition %d: offsets [%d, %d) were deleted", tp.Topic, tp.Partition, at, listed.At)
			return cli.Hintf(gap, "to print the records that are left, use --offset earliest")
		case !resumes || at <= listed.At:
			n[tp] = deleted.CompactedTo
		case max(at, n[tp]) < deleted.TombstonesFrom:
			return missedTombstone(tp, at, deleted.TombstonesFrom, hasCommit)
		}
	}
	return nil
}

func missedTombstone(tp base.TopicPartition, from, to int64, hasCommit bool) error {
	err := fmt.Errorf("topic %q partition %d: compaction may have removed a tombstone in the offsets [%d, %d)", tp.Topic, tp.Partition, from, to)
	if hasCommit {
		return cli.Hintf(err, `to rebuild the group's state from the earliest offset, or to skip the deletion, run "leat group reset"`)
	}
	return cli.Hintf(err, "to get a complete copy, start with --offset earliest; to skip the deletion, use --since or --offset %d", to)
}

// addMetadata lets the next run resume a first pass over a compacted partition.
func (n neededTombstones) addMetadata(req *kmsg.OffsetCommitRequest) error {
	for _, t := range req.Topics {
		for i, p := range t.Partitions {
			if from := n[base.TopicPartition{Topic: t.Topic, Partition: p.Partition}]; p.Offset < from {
				t.Partitions[i].Metadata = new(wire.TombstonesMetadata(from))
			}
		}
	}
	return nil
}
