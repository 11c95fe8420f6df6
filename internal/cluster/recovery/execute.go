package recovery

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/raftmeta"
)

// nameCopy returns an unused path for the directory's backup. An interrupted recovery may have left
// an earlier one.
func (r *recovery) nameCopy() (string, error) {
	dir, err := db.ResolvePath(r.store.FS(), r.cfg.Dir) // so that the copy is a sibling, even of "data/" or "."
	if err != nil {
		return "", err
	}
	name := dir + r.cfg.Clock.Now().UTC().Format("-before-recover-20060102T150405")
	for n, to := 2, name; ; n++ {
		if _, err := db.Exists(r.cfg.FS, to); errors.Is(err, fs.ErrNotExist) {
			return to, nil
		} else if err != nil {
			return "", err
		}
		to = fmt.Sprintf("%s-%d", name, n)
	}
}

// copy backs up the directory to a sibling directory.
func (r *recovery) copy() (string, error) {
	to, err := r.nameCopy()
	if err == nil {
		err = r.store.Checkpoint(to)
	}
	if err != nil {
		return "", err
	}
	if err := multiraft.CopyDir(r.cfg.RaftFS, r.raftDir(r.cfg.Dir), r.raftDir(to)); err != nil {
		return "", fmt.Errorf("copy to %s: %w", to, err)
	}
	return to, nil
}

// keep stores the command that makes the node force its replicas at the next start.
func (r *recovery) keep() error {
	img, cmd := r.machine.Image(), &raftmeta.KeepReplicas{}
	for _, id := range r.lost {
		b := img.Broker(id)
		if b == nil {
			return fmt.Errorf("node %d is not registered in this node's metadata: start this node once, then stop it again", id)
		}
		cmd.Lost = append(cmd.Lost, raftmeta.BrokerEpoch{Node: id, Epoch: b.Epoch})
	}
	for _, s := range r.found.Shards {
		cmd.Kept = append(cmd.Kept, raftmeta.KeptShard{KeptReplica: raftmeta.KeptReplica{Shard: s.Shard, Replica: s.Replica, NextReplica: s.NextReplica}})
	}
	to, err := r.copy()
	if err == nil {
		err = r.store.Update(func(tx *store.Tx) error { return tx.Set(KeepSetting, raftmeta.EncodeCommand(cmd)) })
	}
	if err == nil {
		r.found.Copy = to
	}
	return err
}

// execute backs up the directory and then changes it in one atomic write.
func (r *recovery) execute() error {
	if r.found.Runs {
		return r.keep()
	}
	next := r.id
	next.Version = identity.VersionForced
	next.Lineage = identity.Lineage{Generation: r.id.Generation + 1, Branch: r.branch()}
	var forget []byte
	if r.found.First == r.found.Node {
		cmd := r.forget()
		forget = raftmeta.EncodeCommand(cmd)
		// Dry-run the command, to fail before the directory changes.
		img := r.machine.Image()
		if err := r.machine.ApplyCommand(img.Index()+1, forget).Err(); err != nil {
			return fmt.Errorf("cannot recover the cluster from these replicas: %w", err)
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
		x := storetype.LogReplica{Shard: id, Replica: r.kept[id].Replica}
		f, err := multiraft.Force(r.store, x, r.id.RaftAddr, id != raftmeta.MetadataShard)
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
		if forget != nil { // without known peers, the node starts without querying any
			if err := errors.Join(tx.Set(ForgetSetting, forget), tx.Delete(identity.PeersSetting)); err != nil {
				return err
			}
		}
		return next.Save(tx)
	})
	if err == nil {
		r.found.Copy = to
	}
	return err
}

// forget returns the command that removes the lost nodes from the metadata.
func (r *recovery) forget() *raftmeta.Forget {
	img := r.machine.Image()
	c := &raftmeta.Forget{Nodes: r.lost, NextShard: r.found.NextShard, NextPartition: r.found.NextPartition,
		// The latest allocations may be known only to the lost nodes.
		NextProducerID: img.NextProducerID() + producerIDsUnknown}
	for _, id := range slices.Sorted(maps.Keys(r.kept)) {
		k := r.kept[id]
		s := img.Shard(id)
		if s == nil {
			continue // deleted, which the surviving node has not seen
		}
		if x, ok := s.Replica(k.Replica); !ok || x.Node != k.node || !x.State.Runs() {
			continue // the replica has left that node
		}
		c.Kept = append(c.Kept, raftmeta.KeptReplica{Shard: id, Replica: k.Replica, NextReplica: k.NextReplica})
	}
	return c
}

// producerIDsUnknown exceeds the number of producer ids that can be allocated while the most
// up-to-date survivor lags.
const producerIDsUnknown = 1 << 32

// branch returns an id that is equal on all nodes of one recovery.
func (r *recovery) branch() string {
	h := sha256.New()
	fmt.Fprintln(h, r.found.ClusterID, r.lost)
	for _, id := range slices.Sorted(maps.Keys(r.kept)) {
		k := r.kept[id]
		fmt.Fprintln(h, id, k.node, k.Replica, k.Term, k.Index)
	}
	return hex.EncodeToString(h.Sum(nil)[:4])
}
