package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// This file has a member's side of a join: it decides whether to add the node, and adds it.

// Request asks a member to add the sender to the cluster, or to give it a new metadata replica
// after it has lost its directory.
type Request struct {
	Broker raftmeta.RegisterBroker `json:"broker"`
	// Old lists the nodes, including the sender, that must discard stale directories. It is empty
	// if the sender's directory is new.
	Old []base.NodeID `json:"old,omitempty"`
	// Seeds is set if the sender was not configured to join.
	Seeds map[uint64]string `json:"seeds,omitempty"`
	// Addr and MovedFrom are the sender's configured RaftAddr and MovedFrom.
	Addr      string `json:"addr,omitempty"`
	MovedFrom string `json:"moved_from,omitempty"`
	// Credential is set only on loopback without TLS.
	Credential clientauth.Credential `json:"credential,omitzero"`
}

type joinReply struct {
	ClusterID string         `json:"cluster_id"`
	Replica   base.ReplicaID `json:"replica"` // in the metadata shard
	identity.Lineage
}

// needsCredential reports whether nodes present a password to join. They then use loopback, so it cannot be overheard.
func (j *Joiner) needsCredential() bool { return j.core.Config.TLS == nil && !j.core.Config.Insecure }

// serveStranger is ServeJoin for a node whose directory does not belong to the cluster.
func (j *Joiner) serveStranger(ctx context.Context, req Request) (joinReply, error) {
	if !j.needsCredential() {
		return j.ServeJoin(ctx, req)
	}
	if err := j.checkLoaded(); err != nil {
		return joinReply{}, err
	}
	// Old metadata could lack the requirement, or the current password.
	if err := j.core.MetaShard().ReadIndex(ctx); err != nil {
		return joinReply{}, err
	}
	switch err := clientauth.CheckCredential(req.Credential, j.core.Configs, j.core.Config.Access); {
	case errors.Is(err, clientauth.ErrNoCredential):
		return joinReply{}, &multiraft.CallError{Code: rpc.CodeRejected, Message: err.Error()}
	case err != nil:
		return joinReply{}, err
	}
	return j.ServeJoin(ctx, req)
}

// ServeJoin registers a node and gives it a metadata replica.
func (j *Joiner) ServeJoin(ctx context.Context, req Request) (joinReply, error) {
	if err := j.checkLoaded(); err != nil {
		return joinReply{}, err
	}
	j.core.RefreshMetadata(ctx) // the members and stale directories must be current
	var img *raftmeta.Image
	var err error
	var former string // the address of the member that the sender replaces, if it is another
	for done := false; !done && err == nil; {
		_, img, err = j.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			r := req.Broker
			broker := img.Broker(r.Node)
			done = broker != nil && broker.Incarnation == r.Incarnation && broker.Directory == r.Directory
			if done {
				return nil, nil // a repeated request
			}
			if len(req.Old) > 0 {
				return raftmeta.PlanRebuild(img, r, j.Ages.noteStale(img, req.Old))
			}
			members := j.members(img)
			var refusal error
			switch at := members[r.Node]; {
			case at == "":
				refusal = checkSeeds(members, req.Seeds)
			case !req.comesFrom(at) && (broker == nil || broker.Directory != r.Directory):
				former, refusal = at, checkTakeover(img, req, at)
				if refusal != nil {
					// A staging node with one seed of production must not be told to replace production's node.
					others := maps.Clone(req.Seeds)
					delete(others, uint64(r.Node))
					refusal = cmp.Or(checkSeeds(members, others), refusal)
				}
			}
			if refusal != nil {
				return nil, &multiraft.CallError{Code: rpc.CodeRejected, Message: refusal.Error()}
			}
			if _, founder := img.Shard(raftmeta.MetadataShard).On(r.Node); founder && broker == nil {
				// An earlier directory may have voted as the founder's replica before it could
				// register. Registering a placeholder directory makes the next registration replace
				// that replica.
				r.Directory = raftmeta.Directory{}
				return &r, nil
			}
			done = true
			return &r, nil
		})
	}
	switch {
	case errors.Is(err, raftmeta.NodeIDInUse) && !j.runs(ctx, img.Broker(req.Broker.Node)):
		// A node that has just died counts as live until its session expires.
		return joinReply{}, &multiraft.CallError{Code: rpc.CodeNotFenced, Message: err.Error()}
	case errors.As(err, new(*raftmeta.Error)):
		return joinReply{}, &multiraft.CallError{Code: rpc.CodeRejected, Message: withRemedy(err).Error()}
	case err != nil:
		return joinReply{}, err
	}
	if former != "" {
		j.core.Logger.Warn("node replaced by an empty directory at another address", "peer", req.Broker.Node, "from", former, "to", req.Addr)
	}
	replica, err := j.awaitMetaReplica(ctx, img, req.Broker.Node, 0)
	if err != nil {
		return joinReply{}, err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return joinReply{ClusterID: img.ClusterID(), Replica: replica, Lineage: j.identity.Lineage}, nil
}

// checkLoaded returns an error until this node can change the metadata for another.
func (j *Joiner) checkLoaded() error {
	if j.core.MetaShard() == nil || j.core.Machine.Image().ClusterID() == "" || j.recovering.Load() {
		return fmt.Errorf("node %d is starting and has not loaded the metadata", j.core.Self)
	}
	return nil
}

// awaitMetaReplica waits until the controller has given a node a metadata replica whose id is above after.
func (j *Joiner) awaitMetaReplica(ctx context.Context, img *raftmeta.Image, node base.NodeID, after base.ReplicaID) (base.ReplicaID, error) {
	w := j.core.Machine.Watch(img)
	defer w.Close()
	for {
		if r, ok := img.Shard(raftmeta.MetadataShard).On(node); ok && r.ID > after {
			return r.ID, nil
		}
		d, err := w.Next(ctx)
		if err != nil {
			return 0, err
		}
		img = d.To
	}
}

// members returns the Raft addresses of the cluster's nodes, including founders that have not
// registered yet.
func (j *Joiner) members(img *raftmeta.Image) map[base.NodeID]string {
	all := make(map[base.NodeID]string)
	for _, f := range j.Founders() {
		if img.Broker(f.Node) == nil {
			all[f.Node] = f.RaftAddr
		}
	}
	for broker := range img.Brokers() {
		all[broker.ID] = j.locations.resolve(broker.RaftAddr)
	}
	return all
}

// comesFrom reports whether the sender runs at addr. Its Raft name is that address, unless another
// node has the address as its name.
func (r *Request) comesFrom(addr string) bool {
	return addr == r.Broker.RaftAddr || addr == r.Addr || addr == r.Seeds[uint64(r.Broker.Node)]
}

// checkTakeover returns an error unless the operator has asked for an empty directory to replace the
// member at former, which is not the sender's address. Otherwise a copied config would take the id of
// a member that is only restarting, and make that member's directory stale.
func checkTakeover(img *raftmeta.Image, req Request, former string) error {
	node, joins := req.Broker.Node, req.Seeds == nil
	if req.MovedFrom == former {
		return nil
	}
	// Every added node has Join, so a mistyped id comes with it too. Join must not cost data.
	var loss string
	_, err := raftmeta.PlanRebuild(img, req.Broker, nil)
	if errors.Is(err, raftmeta.Unrecoverable) {
		loss = "; " + strings.TrimPrefix(err.Error(), "raftmeta: ")
	} else if joins {
		return nil
	}
	return fmt.Errorf("the directory is empty, and in cluster %q node %d is at %s, not %s%s. To replace that node, stop it permanently "+
		"and set MovedFrom (--moved-from) to %s. Otherwise give this node an unused NodeID (--node-id), or correct its RaftAddr (--raft-advertise) or Seeds (--seeds)", img.ClusterID(), node, former, req.Broker.RaftAddr, loss, former)
}

// checkSeeds returns an error if a new node that was started without Join appears to be meant for
// another cluster. members holds this cluster's Raft addresses. Either all seeds with a member's id or
// a majority of the seeds must match them.
func checkSeeds(members map[base.NodeID]string, seeds map[uint64]string) error {
	agree := 0
	var conflicts []string
	for _, id := range slices.Sorted(maps.Keys(seeds)) {
		switch addr, ok := members[base.NodeID(id)]; {
		case addr == seeds[id]:
			agree++
		case ok:
			conflicts = append(conflicts, fmt.Sprintf("node %d is at %s, not %s", id, addr, seeds[id]))
		}
	}
	if len(conflicts) == 0 || 2*agree > len(seeds) {
		return nil
	}
	return fmt.Errorf("the node's seeds belong to another cluster: in this cluster %s. Correct the seeds, or set Join (--join) "+
		"(--join) if the node is meant for this cluster", strings.Join(conflicts, ", "))
}

// withRemedy adds the operator's next step to the rejection of a registration.
func withRemedy(err error) error {
	switch {
	case errors.Is(err, raftmeta.NodeIDInUse):
		return fmt.Errorf("%w; stop one of the two processes, or start this one with an unused NodeID (--node-id) and an empty directory", err)
	case errors.Is(err, raftmeta.AddressInUse):
		return fmt.Errorf("%w; give each node its own addresses; if that node is permanently gone, "+
			"give this node its NodeID (--node-id) to replace it, or drain and remove it first", err)
	case errors.Is(err, raftmeta.UnsupportedVersion):
		return fmt.Errorf("%w; run the same version of leat on all nodes", err)
	}
	return err
}
