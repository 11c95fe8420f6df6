package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var errStartNotCommitted = errors.New("committing the start offsets failed")

// groupStarts commits the offsets at which consume starts in the partitions of a group. Without them, the next run would
// resolve --offset or --since again, and skip the records that were written in between.
type groupStarts struct {
	group    string
	offsets  kadm.Offsets            // of the partitions that had no committed offset before the join
	fail     context.CancelCauseFunc // ends the command
	assigned atomic.Bool
}

// isPending reports whether the command must wait for its first assignment before it exits. s may be nil.
func (s *groupStarts) isPending() bool { return s != nil && len(s.offsets) > 0 && !s.assigned.Load() }

// options makes a member commit the start offsets of each assignment. The client fetches the committed offsets only after
// that, and so starts there. Any other partition was added after the command started.
func (s *groupStarts) options(ctx context.Context) []kgo.Opt {
	onAssigned := func(_ context.Context, client *kgo.Client, assigned map[string][]int32) {
		err := s.commit(ctx, client, assigned)
		if err != nil {
			s.fail(fmt.Errorf("group %q: %w: %w", s.group, errStartNotCommitted, err))
		}
		s.assigned.Store(true)
	}
	return []kgo.Opt{kgo.OnPartitionsAssigned(onAssigned), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart())}
}

func (s *groupStarts) commit(ctx context.Context, client *kgo.Client, assigned map[string][]int32) error {
	if len(s.offsets) == 0 {
		return nil
	}
	commits, err := committed(ctx, client, s.group) // an earlier owner may have committed since the join
	if err != nil {
		return err
	}
	offsets := make(map[string]map[int32]kgo.EpochOffset)
	for topic, partitions := range assigned {
		starts := make(map[int32]kgo.EpochOffset)
		for _, n := range partitions {
			commit, ok := commits.Lookup(topic, n)
			hasCommit := ok && commit.At >= 0
			if start, ok := s.offsets.Lookup(topic, n); ok && !hasCommit {
				starts[n] = kgo.EpochOffset{Epoch: -1, Offset: start.At}
			}
		}
		if len(starts) > 0 {
			offsets[topic] = starts
		}
	}
	client.CommitOffsetsSync(ctx, offsets, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, failed error) {
		err = failed
		if err == nil {
			err = commitError(resp)
		}
	})
	return err
}

// commitError returns the error of the first partition that has one.
func commitError(resp *kmsg.OffsetCommitResponse) error {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return fmt.Errorf("topic %q partition %d: %w", t.Topic, p.Partition, err)
			}
		}
	}
	return nil
}
