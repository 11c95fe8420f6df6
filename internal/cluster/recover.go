package cluster

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// A cluster whose majority is lost for good goes on with what is left. Each Raft group gets one of the
// replicas that are left as its only member, all those of a directory in one write, which also gives the
// node's identity its next generation. Where the metadata goes on it then forgets the nodes that are lost.

// recoverySetting has the raftmeta.Forget that the metadata may not have yet.
const recoverySetting = "cluster-recovery"

// RecoverConfig is what Recover needs.
type RecoverConfig struct {
	Dir     string   // of a node that does not run
	Lost    []uint64 // the nodes that never come back
	Others  []Remains
	Execute bool

	// The machine's if they are nil; no diagnostics without a Logger.
	FS      store.FS
	RaftFS  *replication.FS
	Network replication.Network // on which lost nodes are looked for
	Clock   base.Clock
	Logger  *slog.Logger
}

// Where the metadata has its majority, the cluster runs, and only the shards are looked at that stand still, see
// keepLast.

// Remains is what a node that is left has. Several such nodes have to know it of each other.
type Remains struct {
	Node      base.NodeID `json:"node"`
	ClusterID string      `json:"cluster"`
	lineage
	Lost []base.NodeID `json:"lost"`
	// Left are the other nodes that are not lost.
	Left []base.NodeID `json:"left"`
	// Shards are those with a replica on the node, the metadata's first.
	Shards []RemainingShard `json:"shards"`

	NextShard     base.ShardID     `json:"next_shard"`
	NextPartition base.PartitionID `json:"next_partition"`
}

// ParseRemains reads a Recovery that another node has written as JSON.
func ParseRemains(report []byte) (r Remains, err error) {
	if err = json.Unmarshal(report, &r); err == nil && r.Node == 0 {
		err = errors.New("it names no node")
	}
	return r, err
}

// RemainingShard is a replica that is left.
type RemainingShard struct {
	Shard   base.ShardID   `json:"shard"`
	Replica base.ReplicaID `json:"replica"`
	replication.Standing
	Partitions []RemainingPartition `json:"partitions"`
}

// RemainingPartition is what a replica has of a partition.
type RemainingPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Records   int64  `json:"records"`
	// NewestMs is the highest timestamp, -1 where there is no record.
	NewestMs int64 `json:"newest_ms"`
}

// Recovery is what Recover has found, and done.
type Recovery struct {
	Remains
	// Goes has the shards that go on with this node's replica. The other ones that it has are behind those
	// of other nodes, and are built anew.
	Goes []base.ShardID `json:"goes_on"`
	// Gone are the partitions of which no replica is left.
	Gone []RemainingPartition `json:"gone"`
	// Anew are those that begin again without records: the only replica that is left of their shards is from
	// before them.
	Anew []RemainingPartition `json:"anew"`
	// Runs says that the metadata has its majority. Then Shards are those alone that stand still and have their last
	// replica on this node. Next are the nodes with the last replicas of others, and Several are partitions that stand
	// still with more than one replica left: none of these goes on.
	Runs    bool                 `json:"runs,omitempty"`
	Next    []base.NodeID        `json:"next,omitempty"`
	Several []RemainingPartition `json:"several,omitempty"`
	// First is the node that has to be started first, as the metadata goes on there. It is 0 while another
	// node's Remains are missing.
	First base.NodeID `json:"first"`
	// Copy is where the directory was copied to before it was changed.
	Copy string `json:"copy,omitempty"`
}

// Recover tells what the directory of a node has that is left of a cluster without its majority, and with
// Execute lets the cluster go on with that. It refuses while a lost node answers, and where nothing here stands
// still without the lost nodes. The error is a *engine.DirectoryError, store.ErrLocked, or says what else is
// wrong; the directory then is as it was.
func Recover(ctx context.Context, cfg RecoverConfig) (_ *Recovery, err error) {
	cfg.Clock = cmp.Or[base.Clock](cfg.Clock, base.SystemClock{})
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Network = cmp.Or[replication.Network](cfg.Network, replication.TCP{})
	switch ok, err := store.Exists(cfg.FS, cfg.Dir); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, &engine.DirectoryError{Dir: cfg.Dir, Rule: "it does not exist, so there is no log in it: name the directory of the node that is left"}
	case err != nil:
		return nil, err
	case !ok:
		return nil, &engine.DirectoryError{Dir: cfg.Dir, Rule: "there is no log in it"}
	}
	s, err := store.Open(store.Options{Dir: cfg.Dir, FS: cfg.FS, Clock: cfg.Clock, Logger: cfg.Logger})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	r := &recovery{cfg: cfg, store: s, machine: raftmeta.NewMachine()}
	if err := r.look(); err != nil {
		return nil, err
	}
	if err := r.checkLost(ctx); err != nil {
		return nil, err
	}
	if err := r.survey(); err != nil {
		return nil, err
	}
	if err := r.compare(); err != nil {
		return nil, err
	}
	if cfg.Execute {
		if err := r.execute(); err != nil {
			return nil, err
		}
	}
	return &r.found, nil
}

// recovery is a Recover under way.
type recovery struct {
	cfg     RecoverConfig
	store   *store.Store
	id      identity
	machine *raftmeta.Machine
	lost    []base.NodeID
	last    map[base.ShardID]bool // that go on where the metadata has its majority
	found   Recovery
	// kept has, for each shard, the node and the replica that are ahead of the others.
	kept map[base.ShardID]keptReplica
}

type keptReplica struct {
	node base.NodeID
	RemainingShard
}

func (r *recovery) refuse(format string, args ...any) error {
	return &engine.DirectoryError{Dir: r.cfg.Dir, Rule: fmt.Sprintf(format, args...)}
}

// look reads whose directory it is, and the metadata as far as it is there.
func (r *recovery) look() error {
	v, ok, err := r.store.Get(identitySetting)
	switch {
	case err != nil:
		return err
	case !ok:
		return r.refuse("it is that of a Log without a cluster, which has no majority to lose: open it as it is")
	}
	if err := json.Unmarshal(v, &r.id); err != nil {
		return fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, identitySetting, err)
	}
	_, pending, err := r.store.Get(recoverySetting)
	if err == nil && !pending {
		_, pending, err = r.store.Get(keepingSetting)
	}
	switch {
	case err != nil:
		return err
	case r.id.Version > identityVersionForced:
		return fmt.Errorf("%w: setting %q has version %d, this version reads up to %d", store.ErrNewerFormat, identitySetting, r.id.Version, identityVersionForced)
	case pending || r.id.Rejoins:
		return r.refuse("its node %d goes on already: start it", r.id.NodeID)
	case r.id.ClusterID == "":
		return r.refuse("its node %d has never been in a cluster", r.id.NodeID)
	}
	err = replication.ReadMeta(r.store, r.metaReplica(), r.cfg.RaftFS, r.raftDir(r.cfg.Dir), r.machine)
	if err = errors.Join(err, r.machine.Err()); err != nil {
		return fmt.Errorf("%s: %w", r.cfg.Dir, err)
	}
	if r.machine.Image().ClusterID() == "" {
		return r.refuse("its node %d has not got the cluster's metadata yet: nothing can go on with it", r.id.NodeID)
	}
	return nil
}

func (r *recovery) metaReplica() store.LogReplica {
	return store.LogReplica{Shard: raftmeta.MetadataShard, Replica: r.id.Replica}
}

func (r *recovery) raftDir(dir string) string { return filepath.Join(dir, raftDirectory) }

// lostTimeout is how long a lost node may take to answer.
const lostTimeout = 2 * time.Second

// checkLost refuses what is not lost, and where nothing stands still.
func (r *recovery) checkLost(ctx context.Context) error {
	img := r.machine.Image()
	meta := img.Shard(raftmeta.MetadataShard)
	addrs := make(map[base.NodeID]string)
	for _, m := range r.id.Founders { // who has never registered is known by this alone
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
			return r.refuse("it is that of node %d, which is to go on and cannot be lost", id)
		case b != nil && b.Removed: // with what had its last replica elsewhere, it may be
			removed = fmt.Errorf("node %d was removed from the cluster before: do not name it as lost", id)
			addrs[id] = b.RaftAddr
		case addrs[id] == "":
			return fmt.Errorf("the cluster has no node %d; it has %s", id, NodeList(slices.Sorted(maps.Keys(addrs))))
		}
		r.lost = append(r.lost, id)
	}
	slices.Sort(r.lost)
	if r.lost = slices.Compact(r.lost); len(r.lost) == 0 {
		return fmt.Errorf("no node is named that is lost; the cluster has %s", NodeList(slices.Sorted(maps.Keys(addrs))))
	}
	voters := meta.Voters()
	left := slices.DeleteFunc(slices.Clone(voters), func(n base.NodeID) bool { return slices.Contains(r.lost, n) })
	if len(left) > len(voters)/2 {
		if err := r.findLast(left); err != nil {
			return err
		}
		return r.checkSilent(ctx, addrs)
	}
	if removed != nil {
		return removed
	}
	for _, id := range slices.Sorted(maps.Keys(addrs)) {
		if id != r.id.NodeID && !slices.Contains(r.lost, id) {
			r.found.Left = append(r.found.Left, id)
		}
	}
	return r.checkSilent(ctx, addrs)
}

// findLast finds which shards stand still though the metadata, with what is left, does not.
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
			f.Gone = append(f.Gone, all...)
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

// MajorityError says that a cluster does without the nodes that are lost, as far as the node goes that was asked.
type MajorityError struct {
	Left, Lost []base.NodeID
	Next       []base.NodeID // that have the last replicas of some partitions
}

func (e *MajorityError) Error() string {
	if len(e.Next) > 0 {
		return fmt.Sprintf("no partition has its last replica on this node without %s: some have it on %s", NodeList(e.Lost), NodeList(e.Next))
	}
	return fmt.Sprintf("%s are a majority without %s: start them, and nothing is lost", NodeList(e.Left), NodeList(e.Lost))
}

// checkSilent returns an error if a lost node takes connections of its peers.
func (r *recovery) checkSilent(ctx context.Context, addrs map[base.NodeID]string) error {
	ctx, cancel := context.WithTimeout(ctx, lostTimeout)
	defer cancel()
	errs := make([]error, len(r.lost))
	var wg sync.WaitGroup
	for i, id := range r.lost {
		wg.Go(func() {
			conn, err := r.cfg.Network.Dial(ctx, addrs[id])
			if err != nil {
				return // as it should be
			}
			errs[i] = errors.Join(fmt.Errorf("node %d is not lost: it answers at %s. If it is to be given up, stop it first, for ever", id, addrs[id]), conn.Close())
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// survey finds what this node's replicas have.
func (r *recovery) survey() error {
	img := r.machine.Image()
	f := &r.found
	f.Node, f.ClusterID, f.lineage, f.Lost = r.id.NodeID, r.id.ClusterID, r.id.lineage, r.lost
	f.NextShard, f.NextPartition = img.NextShard(), img.NextPartition()
	for s := range img.Shards() {
		here, ok := s.On(r.id.NodeID)
		if s.ID == raftmeta.MetadataShard {
			here.ID, ok = r.id.Replica, true
		}
		if !ok || f.Runs && !r.last[s.ID] {
			continue
		}
		if _, err := r.store.AppliedIndex(s.ID); err != nil {
			r.cfg.Logger.Warn("a replica is damaged and cannot go on", "shard", s.ID, "err", err)
			continue
		}
		stand, err := replication.Stand(r.store, store.LogReplica{Shard: s.ID, Replica: here.ID})
		if err != nil {
			return err
		}
		if stand.Index == 0 && s.Joins(here.ID) {
			continue // it was to come, and has nothing
		}
		out := RemainingShard{Shard: s.ID, Replica: here.ID, Standing: stand}
		if out.Partitions, err = r.partitions(img, s.ID); err != nil {
			return err
		}
		f.Shards = append(f.Shards, out)
	}
	// What is here may have ids that this metadata does not know of, since its end is lost.
	replicas, err := r.store.Replicas()
	if err != nil {
		return err
	}
	for _, x := range replicas {
		f.NextShard = max(f.NextShard, x.Shard+1)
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

// compare finds which of the replicas that are left is ahead in each shard.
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
		case o.ClusterID != f.ClusterID || o.lineage != f.lineage:
			return fmt.Errorf("what node %d has is of another cluster", o.Node)
		case !slices.Equal(o.Lost, f.Lost):
			return fmt.Errorf("what node %d has was found without %s, and this without %s: all that are left must name the same nodes as lost", o.Node, NodeList(o.Lost), NodeList(f.Lost))
		case slices.ContainsFunc(all, func(a Remains) bool { return a.Node == o.Node }):
			return fmt.Errorf("what node %d has is named twice", o.Node)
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
		return nil // what they have is not gone
	}
	f.First = r.kept[raftmeta.MetadataShard].node
	img := r.machine.Image()
	for s := range img.Shards() {
		k, ok := r.kept[s.ID]
		for _, ref := range img.PartitionsOf(s.ID) {
			p := RemainingPartition{Topic: img.TopicByID(ref.Topic).Name, Partition: ref.Number, NewestMs: -1}
			switch {
			case !ok:
				f.Gone = append(f.Gone, p)
			case !slices.ContainsFunc(k.Partitions, func(o RemainingPartition) bool { return o.Topic == p.Topic && o.Partition == p.Partition }):
				f.Anew = append(f.Anew, p)
			}
		}
	}
	return nil
}

// OthersError says of which other nodes that are left too it has to be known what they have.
type OthersError struct{ Missing []base.NodeID }

func (e *OthersError) Error() string {
	return fmt.Sprintf("%s may have more than this node: what is there has to be known first", NodeList(e.Missing))
}

// nameCopy returns where the directory is copied to. One that broke off may have left its copy.
func (r *recovery) nameCopy() (string, error) {
	dir, err := store.ResolvePath(r.store.FS(), r.cfg.Dir) // beside it, also if it is "data/" or "."
	if err != nil {
		return "", err
	}
	name := dir + r.cfg.Clock.Now().UTC().Format("-before-recover-20060102T150405")
	for n, to := 2, name; ; n++ {
		if _, err := store.Exists(r.cfg.FS, to); errors.Is(err, fs.ErrNotExist) {
			return to, nil
		} else if err != nil {
			return "", err
		}
		to = fmt.Sprintf("%s-%d", name, n)
	}
}

// copy keeps the directory as it is beside it.
func (r *recovery) copy() (string, error) {
	to, err := r.nameCopy()
	if err == nil {
		err = r.store.Checkpoint(to)
	}
	if err != nil {
		return "", err
	}
	if err := replication.CopyDir(r.cfg.RaftFS, r.raftDir(r.cfg.Dir), r.raftDir(to)); err != nil {
		return "", fmt.Errorf("copy to %s: %w", to, err)
	}
	return to, nil
}

// keep leaves word for the node that it is to go on with its replicas, see keepLast.
func (r *recovery) keep() error {
	img, cmd := r.machine.Image(), &raftmeta.KeepReplicas{}
	for _, id := range r.lost {
		b := img.Broker(id)
		if b == nil {
			return fmt.Errorf("node %d has never registered, as far as is known here: start this node once, and stop it again", id)
		}
		cmd.Lost = append(cmd.Lost, raftmeta.BrokerEpoch{Node: id, Epoch: b.Epoch})
	}
	for _, s := range r.found.Shards {
		cmd.Kept = append(cmd.Kept, raftmeta.KeptShard{KeptReplica: raftmeta.KeptReplica{Shard: s.Shard, Replica: s.Replica, NextReplica: s.NextReplica}})
	}
	to, err := r.copy()
	if err == nil {
		err = r.store.Update(func(tx *store.Tx) error { return tx.Set(keepingSetting, raftmeta.EncodeCommand(cmd)) })
	}
	if err == nil {
		r.found.Copy = to
	}
	return err
}

// execute copies the directory, and changes it in one write.
func (r *recovery) execute() error {
	if r.found.Runs {
		return r.keep()
	}
	next := r.id
	next.Version = identityVersionForced
	next.lineage = lineage{Generation: r.id.Generation + 1, Branch: r.branch()}
	var forget []byte
	if r.found.First == r.found.Node {
		cmd := r.forget()
		forget = raftmeta.EncodeCommand(cmd)
		// What the metadata would refuse is refused here.
		img := r.machine.Image()
		if err := r.machine.ApplyCommand(img.Index()+1, forget).Err(); err != nil {
			return fmt.Errorf("the cluster cannot go on with this: %w", err)
		}
	} else {
		next.ClusterID, next.Replica, next.Founders, next.Rejoins = "", 0, nil, true
	}
	to, err := r.copy()
	if err != nil {
		return err
	}
	var forced []store.ForcedReplica
	for _, id := range r.found.Goes {
		x := store.LogReplica{Shard: id, Replica: r.kept[id].Replica}
		f, err := replication.Force(r.store, x, r.id.RaftAddr, id != raftmeta.MetadataShard)
		if err != nil {
			return err
		}
		forced = append(forced, f)
	}
	err = r.store.Update(func(tx *store.Tx) error {
		for _, f := range forced {
			if err := tx.ForceReplica(f); err != nil {
				return err
			}
		}
		if forget != nil { // and nobody is asked before it goes on
			if err := errors.Join(tx.Set(recoverySetting, forget), tx.Delete(peersSetting)); err != nil {
				return err
			}
		}
		return setIdentity(tx, &next)
	})
	if err == nil {
		r.found.Copy = to
	}
	return err
}

// forget is what the metadata is to know.
func (r *recovery) forget() *raftmeta.Forget {
	img := r.machine.Image()
	c := &raftmeta.Forget{Nodes: r.lost, NextShard: r.found.NextShard, NextPartition: r.found.NextPartition,
		// What was given out last may be known to the lost nodes alone.
		NextProducerID: img.NextProducerID() + producerIDsUnknown}
	for _, id := range slices.Sorted(maps.Keys(r.kept)) {
		k := r.kept[id]
		s := img.Shard(id)
		if s == nil {
			continue // it was deleted, which its node has not heard
		}
		if x, ok := s.Replica(k.Replica); !ok || x.Node != k.node || !x.State.Runs() {
			continue // it has left its node
		}
		c.Kept = append(c.Kept, raftmeta.KeptReplica{Shard: id, Replica: k.Replica, NextReplica: k.NextReplica})
	}
	return c
}

// producerIDsUnknown is more than are given out in the time that a node can be behind and still be the best
// that is left.
const producerIDsUnknown = 1 << 32

// branch is the same on all nodes that go on together.
func (r *recovery) branch() string {
	h := sha256.New()
	fmt.Fprintln(h, r.found.ClusterID, r.lost)
	for _, id := range slices.Sorted(maps.Keys(r.kept)) {
		k := r.kept[id]
		fmt.Fprintln(h, id, k.node, k.Replica, k.Term, k.Index)
	}
	return hex.EncodeToString(h.Sum(nil)[:4])
}

// forgetLost lets the metadata forget the nodes that are lost, if it has not yet.
func (c *Node) forgetLost(ctx context.Context) error {
	body, ok, err := c.store.Get(recoverySetting)
	if err != nil || !ok {
		return err
	}
	cmd, err := raftmeta.DecodeCommand(body)
	forget, ok := cmd.(*raftmeta.Forget)
	if err != nil || !ok {
		return errors.Join(fmt.Errorf("%w: setting %q", store.ErrCorrupt, recoverySetting), err)
	}
	_, _, err = c.changeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if forget.Done(img) {
			return nil, nil
		}
		return forget, nil
	})
	if err != nil {
		return fmt.Errorf("leat: node %d goes on without %s: %w", c.self, NodeList(forget.Nodes), err)
	}
	if err := c.store.Update(func(tx *store.Tx) error { return tx.Delete(recoverySetting) }); err != nil {
		return err
	}
	c.recovering.Store(false)
	c.logger.Warn("the cluster goes on without the majority that is lost", "lost", forget.Nodes)
	return nil
}

// NodeList names nodes: "node 2", "nodes 2, 3 and 4".
func NodeList(ids []base.NodeID) string {
	if len(ids) == 0 {
		return "no node"
	}
	text := fmt.Sprint(ids[0])
	for i, id := range ids[1:] {
		if i == len(ids)-2 {
			text += " and"
		} else {
			text += ","
		}
		text += fmt.Sprint(" ", id)
	}
	if len(ids) == 1 {
		return "node " + text
	}
	return "nodes " + text
}
