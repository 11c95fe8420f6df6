package loss

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// acceptGroups reports the groups and queues that may have lost records, and restarts the queues that have lost state.
func (a *acceptance) acceptGroups(ctx context.Context) error {
	doubts, err := a.takeLostShares()
	if err != nil {
		return err
	}
	var expected []coordinator.ShareState
	offsets := a.topics[engine.OffsetsTopic].partitions
	for number, p := range offsets {
		hasHole := slices.ContainsFunc(a.report.Records, func(r Records) bool { return r.Topic == engine.OffsetsTopic && int(r.Partition) == number })
		if !hasHole && len(doubts) == 0 {
			continue
		}
		found, err := a.readGroups(ctx, p)
		if err != nil {
			return fmt.Errorf("reading the groups of %s partition %d: %w", engine.OffsetsTopic, number, err)
		}
		if hasHole {
			kept, err := coordhost.KeptNames(a.store, int32(number))
			if err != nil {
				return fmt.Errorf("reading the names of the groups of %s partition %d: %w", engine.OffsetsTopic, number, err)
			}
			configured := slices.DeleteFunc(a.configs.Names(raftmeta.ResourceGroup), func(group string) bool {
				return int(eventloop.PartitionFor(group, int32(len(offsets)))) != number
			})
			a.report.Groups = slices.Concat(a.report.Groups, found.Groups, kept, configured)
		}
		expected = append(expected, found.Shares...)
	}
	slices.Sort(a.report.Groups)
	a.report.Groups = slices.Compact(a.report.Groups)
	if len(doubts) == 0 {
		return nil
	}
	return a.restartQueues(expected, doubts)
}

// takeLostShares returns the partitions in which queues may have lost their state, and clears the store's mark of them.
func (a *acceptance) takeLostShares() (doubts map[base.PartitionID]bool, err error) {
	doubts = make(map[base.PartitionID]bool)
	for id := range a.names {
		if a.store.SharesLost(id) {
			doubts[id] = true
		}
	}
	for shard, lost := range a.reset {
		members, err := a.store.ShardPartitions(shard)
		if err != nil {
			return nil, err
		}
		for _, id := range members {
			if lost && a.store.HasShares() {
				doubts[id] = true
			}
		}
	}
	if !a.store.HasLostShares() {
		return doubts, nil
	}
	a.changed = true
	return doubts, a.store.AcceptLostShares()
}

// readGroups reads a partition of __consumer_offsets. It finds nothing if only other nodes have it intact.
func (a *acceptance) readGroups(ctx context.Context, p raftmeta.Partition) (found coordinator.Listing, err error) {
	if a.node != nil {
		isDamaged := slices.ContainsFunc(a.report.Replicas, func(r Replica) bool { return r.Shard == p.Shard && !r.Only })
		members, err := a.store.ShardPartitions(p.Shard)
		if err != nil || isDamaged || !slices.Contains(members, p.ID) {
			return found, err
		}
	}
	stored, err := a.store.Partition(p.ID)
	if err != nil {
		return found, err
	}
	return coordinator.List(ctx, (&local.OffsetsLog{Stored: stored}).Replay)
}

// restartQueues creates the state that a coordinator or a queue's config expects, and that is missing.
func (a *acceptance) restartQueues(expected []coordinator.ShareState, doubts map[base.PartitionID]bool) (err error) {
	restart := func(group, topic string, number int32) {
		partitions := a.topics[topic].partitions
		if int(number) < len(partitions) && doubts[partitions[number].ID] {
			err = errors.Join(err, a.restartQueue(group, partitions[number].ID))
		}
	}
	for _, x := range expected {
		for _, number := range x.Partitions {
			if a.topics[x.Topic].id == engine.TopicID(x.ID) {
				restart(x.Group, x.Topic, number)
			}
		}
	}
	for _, group := range a.configs.Names(raftmeta.ResourceGroup) {
		stored := a.configs.Get(groupconfig.Resource(group))
		for name, t := range a.topics {
			for number := range queueadmin.AttachedPartitions(stored, name, t.id) {
				restart(group, name, int32(number))
			}
		}
		for _, p := range a.topics[queueadmin.ParseConfig(stored).DeadLetterTopic].partitions {
			if doubts[p.ID] {
				err = errors.Join(err, a.checkRedrives(group, p.ID))
			}
		}
	}
	slices.SortFunc(a.report.Queues, func(x, y Queue) int {
		return cmp.Or(cmp.Compare(x.Queue, y.Queue), cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
	})
	a.report.Queues = slices.Compact(a.report.Queues)
	return err
}

// restartQueue starts a queue at the log start offset, unless it has state in the partition or was deleted there.
func (a *acceptance) restartQueue(group string, id base.PartitionID) error {
	p, missing, err := a.lacksState(group, id)
	if err != nil || !missing {
		return err
	}
	a.reportQueue(group, id)
	return p.Share(group).Replace(queue.Restart(p.LogStart(), queue.Time{Wall: a.opts.Store.Clock.Now().UnixMilli()}))
}

// checkRedrives reports a queue that has dead letters in a partition, but no record of their redrives. That is also
// how a queue looks before its first redrive, so there is no state to create.
func (a *acceptance) checkRedrives(group string, id base.PartitionID) error {
	p, missing, err := a.lacksState(queueadmin.RedriveGroup(group), id)
	if missing && p.Records() > 0 {
		a.reportQueue(group, id)
	}
	return err
}

func (a *acceptance) lacksState(group string, id base.PartitionID) (p *store.Partition, missing bool, err error) {
	p, err = a.store.Partition(id)
	if err != nil {
		return nil, false, err
	}
	head, err := p.Share(group).Get(queue.HeadKey())
	return p, err == nil && head == nil, err
}

func (a *acceptance) reportQueue(group string, id base.PartitionID) {
	a.report.Queues = append(a.report.Queues, Queue{group, a.names[id].Topic, a.names[id].Partition})
}
