package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// loadState reads the directory's identity and its local copy of the metadata.
func (r *recovery) loadState() error {
	v, ok, err := r.store.Get(identity.Setting)
	switch {
	case err != nil:
		return err
	case !ok:
		return r.refuse("directory belongs to a standalone Log, which has no quorum to lose: open it as it is")
	}
	r.id, err = identity.Parse(v)
	if err != nil {
		return err
	}
	_, pending, err := r.store.Get(ForgetSetting)
	if err == nil && !pending {
		_, pending, err = r.store.Get(KeepSetting)
	}
	switch {
	case err != nil:
		return err
	case pending || r.id.Rejoins:
		return r.refuse("node %d has already been recovered: start it", r.id.NodeID)
	case r.id.ClusterID == "":
		return r.refuse("node %d has never been in a cluster", r.id.NodeID)
	}
	err = multiraft.ReadMeta(r.store, r.metaReplica(), r.cfg.RaftFS, r.raftDir(r.cfg.Dir), r.machine)
	if err = errors.Join(err, r.machine.Err()); err != nil {
		return fmt.Errorf("%s: %w", r.cfg.Dir, err)
	}
	if r.machine.Image().ClusterID() == "" {
		return r.refuse("node %d has not received the cluster metadata yet and cannot be used for recovery", r.id.NodeID)
	}
	return nil
}

func (r *recovery) metaReplica() storetype.LogReplica {
	return storetype.LogReplica{Shard: raftmeta.MetadataShard, Replica: r.id.Replica}
}

func (r *recovery) raftDir(dir string) string { return filepath.Join(dir, identity.RaftDirectory) }

// lostTimeout bounds the probe of the lost nodes.
const lostTimeout = 2 * time.Second

// checkLost returns an error if a named node is not lost, or if no quorum is lost without the named
// nodes.
func (r *recovery) checkLost(ctx context.Context) error {
	img := r.machine.Image()
	meta := img.Shard(raftmeta.MetadataShard)
	addrs := make(map[base.NodeID]string)
	for _, m := range r.id.Founders { // the only record of founders that never registered
		if slices.Contains(meta.Preferred, m.Node) {
			addrs[m.Node] = m.RaftAddr
		}
	}
	for b := range img.Brokers() {
		addrs[b.ID] = b.RaftAddr
	}
	var removed error
	for _, n := range r.cfg.Lost {
		id := base.NodeID(n)
		switch b := img.Broker(id); {
		case id == r.id.NodeID:
			return r.refuse("directory belongs to node %d, which is being recovered and cannot be listed as lost", id)
		case b != nil && b.Removed: // possibly by a recovery of shards on another node
			removed = fmt.Errorf("node %d was already removed from the cluster: do not list it as lost", id)
			addrs[id] = b.RaftAddr
		case addrs[id] == "":
			return fmt.Errorf("the cluster has no node %d; it has %s", id, NodeList(slices.Sorted(maps.Keys(addrs))))
		}
		r.lost = append(r.lost, id)
	}
	slices.Sort(r.lost)
	r.lost = slices.Compact(r.lost)
	if len(r.lost) == 0 {
		return fmt.Errorf("no lost node specified; the cluster has %s", NodeList(slices.Sorted(maps.Keys(addrs))))
	}
	if left, certain := survivingQuorum(img, r.lost); certain {
		if err := r.findLast(left); err != nil {
			for b := range img.RemovedBrokers() {
				if slices.Contains(left, b.ID) {
					err = fmt.Errorf("%w; node %d was removed and cannot restart: if it has stopped, list it as lost", err, b.ID)
				}
			}
			return err
		}
		return r.checkSilent(ctx, addrs)
	}
	if forget := (raftmeta.Forget{Nodes: r.lost}); forget.Done(img) {
		return removed
	}
	if err := r.checkRemoved(img); err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(addrs)) {
		if id != r.id.NodeID && !slices.Contains(r.lost, id) {
			r.found.Left = append(r.found.Left, id)
		}
	}
	return r.checkSilent(ctx, addrs)
}

// survivingQuorum returns the surviving voters of the metadata, and whether they are certain to form a quorum. During a
// move, Raft's voters are not the target's, and the metadata records each change only afterwards, which takes a quorum.
// A replica whose vote is in doubt therefore counts only if it is lost.
func survivingQuorum(img *raftmeta.Image, lost []base.NodeID) (left []base.NodeID, certain bool) {
	meta := img.Shard(raftmeta.MetadataShard)
	if !meta.Moving() {
		left = slices.DeleteFunc(meta.Voters(), func(n base.NodeID) bool { return slices.Contains(lost, n) })
		return left, len(left) > len(meta.Voters())/2
	}
	missing := 0
	for _, r := range meta.Replicas {
		b, voted := img.Broker(r.Node), slices.Contains(meta.Before, r.Node)
		switch {
		case r.State == raftmeta.ReplicaObserver, r.State == raftmeta.ReplicaAddingObserver:
		case r.State == raftmeta.ReplicaAdding && b != nil && b.Fenced && !b.Removed:
			// The quorum that fenced the node would have recorded its promotion.
		case slices.Contains(lost, r.Node), r.State == raftmeta.ReplicaLost && voted:
			missing++
		case r.State == raftmeta.ReplicaVoter, voted && (r.State == raftmeta.ReplicaRemoving || r.State == raftmeta.ReplicaDamaged):
			left = append(left, r.Node)
		}
	}
	return left, len(left) > missing
}

// checkRemoved returns an error if a removed node may still vote, and is not listed as lost. Every possible voter is
// then either probed or has to be stopped for its report, so no quorum runs beside the recovery.
func (r *recovery) checkRemoved(img *raftmeta.Image) error {
	if b := img.Broker(r.id.NodeID); b != nil && b.Removed {
		return r.refuse("node %d was removed from the cluster and cannot restore its quorum: recover the remaining nodes", b.ID)
	}
	for b := range img.RemovedBrokers() {
		if _, has := img.Shard(raftmeta.MetadataShard).On(b.ID); has && !slices.Contains(r.lost, b.ID) {
			return fmt.Errorf("node %d was removed, but may still be part of the quorum: stop it permanently, and list it as lost", b.ID)
		}
	}
	return nil
}

// findLast finds the shards that lack a quorum although the metadata has one.
func (r *recovery) findLast(majority []base.NodeID) error {
	img, f := r.machine.Image(), &r.found
	f.Runs, f.First = true, r.id.NodeID
	r.last = make(map[base.ShardID]bool)
	here := false
	for s := range img.Shards() {
		left, stands := img.Remaining(s, r.lost)
		if s.Kind == raftmeta.ShardMetadata || !stands {
			continue
		}
		var all []RemainingPartition
		for _, ref := range img.PartitionsOf(s.ID) {
			all = append(all, RemainingPartition{Topic: img.TopicByID(ref.Topic).Name, Partition: ref.Number, NewestMs: -1})
		}
		switch {
		case len(left) == 1 && left[0].Node == r.id.NodeID:
			r.last[s.ID] = true
			here = here || len(all) > 0
		case len(all) == 0:
		case len(left) == 0:
			f.LostPartitions = append(f.LostPartitions, all...)
		case len(left) == 1:
			f.Next = append(f.Next, left[0].Node)
		default:
			f.Several = append(f.Several, all...)
		}
	}
	slices.Sort(f.Next)
	f.Next = slices.Compact(f.Next)
	if !here {
		return &MajorityError{Left: majority, Lost: r.lost, Next: f.Next}
	}
	return nil
}

// MajorityError reports that the inspected node has nothing to recover without the lost nodes.
type MajorityError struct {
	Left, Lost []base.NodeID
	Next       []base.NodeID // nodes with the last replicas of some partitions
}

func (e *MajorityError) Error() string {
	if len(e.Next) > 0 {
		return fmt.Sprintf("without %s, no partition has its last replica on this node; some have it on %s", NodeList(e.Lost), NodeList(e.Next))
	}
	return fmt.Sprintf("%s form a quorum without %s: start them, and no data is lost", NodeList(e.Left), NodeList(e.Lost))
}

// checkSilent returns an error if a lost node accepts connections at its Raft address.
func (r *recovery) checkSilent(ctx context.Context, addrs map[base.NodeID]string) error {
	moved, err := identity.LoadLocations(r.store)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, lostTimeout)
	defer cancel()
	errs := make([]error, len(r.lost))
	var wg sync.WaitGroup
	for i, id := range r.lost {
		wg.Go(func() {
			addr := moved.Resolve(addrs[id])
			conn, err := r.cfg.Network.Dial(ctx, addr)
			if err != nil {
				return // unreachable, as expected
			}
			errs[i] = errors.Join(fmt.Errorf("node %d is not lost: it responds at %s. To give it up, first stop it permanently", id, addr), conn.Close())
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// survey inspects this node's replicas.
func (r *recovery) survey() error {
	img := r.machine.Image()
	f := &r.found
	f.Node, f.ClusterID, f.Lineage, f.Lost = r.id.NodeID, r.id.ClusterID, r.id.Lineage, r.lost
	f.NextShard, f.NextPartition = img.NextShard(), img.NextPartition()
	for s := range img.Shards() {
		here, ok := s.On(r.id.NodeID)
		if s.ID == raftmeta.MetadataShard {
			here.ID, ok = r.id.Replica, true
		}
		if !ok || f.Runs && !r.last[s.ID] {
			continue
		}
		// This also fails for a replica that a salvage has marked as lost. loadState has checked that of the metadata.
		if _, err := r.store.AppliedIndex(s.ID); err != nil {
			r.cfg.Logger.Warn("replica is corrupt and cannot be recovered", "shard", s.ID, "err", err)
			if f.Runs { // otherwise compare lists them, if no other node has the shard
				for _, ref := range img.PartitionsOf(s.ID) {
					partition := RemainingPartition{Topic: img.TopicByID(ref.Topic).Name, Partition: ref.Number, NewestMs: -1}
					f.LostPartitions = append(f.LostPartitions, partition)
				}
			}
			continue
		}
		stand, err := multiraft.Stand(r.store, storetype.LogReplica{Shard: s.ID, Replica: here.ID})
		if err != nil {
			return err
		}
		if stand.Index == 0 && s.Joins(here.ID) {
			continue // a new replica that is still empty
		}
		out := RemainingShard{Shard: s.ID, Replica: here.ID, Standing: stand}
		out.Partitions, err = r.partitions(img, s.ID)
		if err != nil {
			return err
		}
		f.Shards = append(f.Shards, out)
	}
	// The store may hold ids unknown to this metadata, whose latest entries are lost.
	replicas, err := r.store.Replicas()
	if err != nil {
		return err
	}
	for _, x := range replicas {
		f.NextShard = max(f.NextShard, x.Shard+1)
		if x.Shard == raftmeta.MetadataShard && len(f.Shards) > 0 && f.Shards[0].Shard == x.Shard {
			f.Shards[0].NextReplica = max(f.Shards[0].NextReplica, x.Replica+1) // a new replica that had not caught up
		}
		ids, err := r.store.ShardPartitions(x.Shard)
		if err != nil {
			return err
		}
		for _, id := range ids {
			f.NextPartition = max(f.NextPartition, id+1)
		}
	}
	return nil
}

func (r *recovery) partitions(img *raftmeta.Image, shard base.ShardID) (all []RemainingPartition, err error) {
	var ids []base.PartitionID
	for id, ref := range img.PartitionsOf(shard) {
		ids = append(ids, id)
		all = append(all, RemainingPartition{Topic: img.TopicByID(ref.Topic).Name, Partition: ref.Number, NewestMs: -1})
	}
	var errs []error
	err = r.store.Peek(ids, func(i int, p store.Peek, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("topic %q partition %d: %w", all[i].Topic, all[i].Partition, err))
			return
		}
		all[i].Records, all[i].NewestMs = p.Records, p.MaxTimestamp
	})
	slices.SortFunc(all, func(a, b RemainingPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all, errors.Join(err, errors.Join(errs...))
}

// compare selects the most up-to-date surviving replica of each shard.
func (r *recovery) compare() error {
	f := &r.found
	if f.Runs {
		for _, s := range f.Shards {
			f.Goes = append(f.Goes, s.Shard)
		}
		return nil
	}
	all := []Remains{f.Remains}
	for _, o := range r.cfg.Others {
		switch {
		case o.Node == f.Node:
			continue
		case o.ClusterID != f.ClusterID || o.Lineage != f.Lineage:
			return fmt.Errorf("report of node %d is from another cluster", o.Node)
		case !slices.Equal(o.Lost, f.Lost):
			return fmt.Errorf("report of node %d lists %s as lost, but this run lists %s: all surviving nodes must list the same lost nodes", o.Node, NodeList(o.Lost), NodeList(f.Lost))
		case slices.ContainsFunc(all, func(a Remains) bool { return a.Node == o.Node }):
			return fmt.Errorf("report of node %d is given twice", o.Node)
		}
		all = append(all, o)
	}
	missing := slices.DeleteFunc(slices.Clone(f.Left), func(n base.NodeID) bool {
		return slices.ContainsFunc(all, func(a Remains) bool { return a.Node == n })
	})
	if len(missing) > 0 && r.cfg.Execute {
		return &OthersError{Missing: missing}
	}
	slices.SortFunc(all, func(a, b Remains) int { return cmp.Compare(a.Node, b.Node) })
	r.kept = make(map[base.ShardID]keptReplica)
	next := make(map[base.ShardID]base.ReplicaID)
	for _, a := range all {
		f.NextShard, f.NextPartition = max(f.NextShard, a.NextShard), max(f.NextPartition, a.NextPartition)
		for _, s := range a.Shards {
			next[s.Shard] = max(next[s.Shard], s.NextReplica)
			if best, ok := r.kept[s.Shard]; !ok || s.Ahead(best.Standing) {
				r.kept[s.Shard] = keptReplica{a.Node, s}
			}
		}
	}
	for id, k := range r.kept {
		k.NextReplica = next[id]
		r.kept[id] = k
		if k.node == f.Node {
			f.Goes = append(f.Goes, id)
		}
	}
	slices.Sort(f.Goes)
	if len(missing) > 0 {
		return nil // the missing nodes may have the other partitions
	}
	f.First = r.kept[raftmeta.MetadataShard].node
	img := r.machine.Image()
	for s := range img.Shards() {
		k, ok := r.kept[s.ID]
		for _, ref := range img.PartitionsOf(s.ID) {
			p := RemainingPartition{Topic: img.TopicByID(ref.Topic).Name, Partition: ref.Number, NewestMs: -1}
			switch {
			case !ok:
				f.LostPartitions = append(f.LostPartitions, p)
			case !slices.ContainsFunc(k.Partitions, func(o RemainingPartition) bool { return o.Topic == p.Topic && o.Partition == p.Partition }):
				f.EmptiedPartitions = append(f.EmptiedPartitions, p)
			}
		}
	}
	return nil
}

// OthersError lists the other surviving nodes whose reports are required.
type OthersError struct{ Missing []base.NodeID }

func (e *OthersError) Error() string {
	return fmt.Sprintf("%s may have more recent data than this node: a report from each is required first", NodeList(e.Missing))
}
