package raftmeta

import (
	"slices"

	"github.com/leatlog/leat/internal/base/buildinfo"
)

// KeepReplicas removes nodes whose disks are permanently lost from a cluster that still has its
// metadata quorum.
//
// A shard that lost its quorum with those nodes continues with its one surviving replica, once the
// node of that replica has confirmed it. That node then makes the replica the only member of the
// Raft group. Other shards without a quorum wait for the confirmation of their own surviving node.
//
// The command is rejected if a node that was declared lost is alive, or with StaleEpoch if it has
// registered again since.
type KeepReplicas struct {
	Lost []BrokerEpoch // may include nodes that are already removed
	Kept []KeptShard
}

// KeptShard is a shard that continues with a single surviving replica.
type KeptShard struct {
	KeptReplica
	// Voters lists the nodes that will hold the shard's replicas, including the node of the
	// surviving replica.
	Voters []NodeID
}

// header returns MetadataV1, because a lost node may have been too old for a later version. apply
// checks the versions of the surviving nodes.
func (*KeepReplicas) header() (Kind, byte, MetadataVersion) { return KindKeepReplicas, 1, MetadataV1 }

func (c *KeepReplicas) encode(e *encoder) {
	list(e, c.Lost, func(e *encoder, b BrokerEpoch) { b.encode(e) })
	list(e, c.Kept, func(e *encoder, k KeptShard) {
		k.KeptReplica.encode(e)
		numbers(e, k.Voters)
	})
}

func decodeKeepReplicas(d *decoder) *KeepReplicas {
	return &KeepReplicas{
		Lost: takeList(d, 2, decodeBrokerEpoch),
		Kept: takeList(d, 4, func(d *decoder) KeptShard {
			return KeptShard{KeptReplica: decodeKeptReplica(d), Voters: takeNumbers[NodeID](d)}
		}),
	}
}

func (c *KeepReplicas) apply(img *Image, _ *Result) *Error {
	if err := checkLost(img, c.Lost); err != nil {
		return err
	}
	lost := nodesOf(c.Lost)
	for _, k := range c.Kept {
		s := img.Shard(k.Shard)
		if s == nil || !img.isSoleSurvivor(s, lost, k.Replica) {
			return reject(Stale, "replica %d is not the sole survivor of shard %d", k.Replica, k.Shard)
		}
		r, _ := s.Replica(k.Replica)
		if !slices.Contains(k.Voters, r.Node) {
			return reject(InvalidRequest, "shard %d: node %d has the surviving replica but is not among the voters", k.Shard, r.Node)
		}
		if err := checkNodes(k.Voters); err != nil {
			return err
		}
		for _, n := range k.Voters {
			if _, err := img.present(n); err != nil || slices.Contains(lost, n) {
				return reject(Stale, "node %d cannot host a replica of shard %d", n, k.Shard)
			}
		}
		n := s.clone()
		n.Replicas = []Replica{{Node: r.Node, ID: r.ID, State: ReplicaVoter}}
		n.Preferred, n.Target, n.Observers, n.Before = []NodeID{r.Node}, nil, nil, nil
		n.NextReplica = max(n.NextReplica, k.NextReplica)
		if len(k.Voters) > 1 {
			n.setTarget(k.Voters, nil)
		} else {
			n.Factor = 1
		}
		img.putShard(n)
	}
	for _, id := range lost {
		img.removeLost(id)
	}
	img.settings.MetadataVersion = max(img.settings.MetadataVersion, MetadataV3)
	return nil
}

// checkLost returns an error unless all of the nodes can be declared lost.
func checkLost(img *Image, lost []BrokerEpoch) *Error {
	if len(lost) == 0 {
		return reject(InvalidRequest, "no lost nodes specified")
	}
	nodes := nodesOf(lost)
	if err := checkDistinct(nodes); err != nil {
		return err
	}
	for _, l := range lost {
		switch b := img.Broker(l.Node); {
		case b == nil:
			return reject(UnknownNode, "unknown node %d", l.Node)
		case b.Removed:
		case b.Epoch != l.Epoch:
			return reject(StaleEpoch, "node %d has restarted since it was declared lost", l.Node)
		case b.Live():
			return reject(InvalidRequest, "node %d is not lost: it is alive", l.Node)
		}
	}
	for b := range img.Brokers() {
		if b.MaxVersion < MetadataV3 && !slices.Contains(nodes, b.ID) {
			return reject(UnsupportedVersion, "node %d runs %s, which is too old for this operation: upgrade it first", b.ID, buildinfo.Describe(b.Software))
		}
	}
	return nil
}

func nodesOf(all []BrokerEpoch) []NodeID {
	nodes := make([]NodeID, len(all))
	for i, b := range all {
		nodes[i] = b.Node
	}
	return nodes
}

// removeLost removes a node whose disk is lost. Shards that still have a quorum get replacement
// replicas on other nodes; see PlanReplaceLost. The node's metadata replica is removed like that of
// any removed node.
func (img *Image) removeLost(node NodeID) {
	b := *img.Broker(node)
	if b.Removed {
		return
	}
	b.Removed, b.Fenced, b.Draining, b.Replaced = true, true, false, false
	img.putBroker(&b)
	img.configured = without(img.configured, Resource.compare, NodeResource(node))
	for s := range img.ShardsOn(node) {
		if s.Kind != ShardMetadata {
			img.putShard(s.lose(node))
		}
	}
}

// Remaining returns the shard's potential voters that are not on lost or removed nodes. stands is
// true if they do not form a quorum, in which case the shard cannot recover by itself.
func (img *Image) Remaining(s *Shard, lost []NodeID) (left []Replica, stands bool) {
	var voters []NodeID // a group has one replica per node; only the oldest counts
	for _, r := range s.Replicas {
		b := img.Broker(r.Node)
		gone := r.State == ReplicaLost || slices.Contains(lost, r.Node) || b != nil && b.Removed
		switch r.State {
		case ReplicaVoter, ReplicaLeaving, ReplicaLost, ReplicaDamaged:
		case ReplicaRemoving: // as in quorum
			if gone && !slices.Contains(s.Before, r.Node) {
				continue
			}
		default:
			continue
		}
		if slices.Contains(voters, r.Node) {
			continue
		}
		voters = append(voters, r.Node)
		if !gone {
			left = append(left, r)
		}
	}
	return left, len(left) <= len(voters)/2
}

// isSoleSurvivor reports whether a replica is the only remaining voter of a data shard that has
// lost its quorum.
func (img *Image) isSoleSurvivor(s *Shard, lost []NodeID, id ReplicaID) bool {
	left, stands := img.Remaining(s, lost)
	return s.Kind != ShardMetadata && stands && len(left) == 1 && left[0].ID == id
}

// GoesOnWith reports whether the replica is the shard's only voter. Only then may a forced
// reconfiguration make it the only member of the Raft group.
func (s *Shard) GoesOnWith(id ReplicaID) bool {
	r, ok := s.Replica(id)
	if !ok || r.State != ReplicaVoter {
		return false
	}
	return !slices.ContainsFunc(s.Replicas, func(o Replica) bool {
		return o.ID != id && o.State != ReplicaAdding && o.State != ReplicaAddingObserver && o.State != ReplicaObserver
	})
}

// PlanKeepReplicas returns the command that removes the lost nodes and recovers the shards for
// which a replica in kept is the sole survivor. It skips shards that have moved since or have a
// quorum, and returns nil if no shard remains.
//
// The error is an *Error, as for the command itself.
func PlanKeepReplicas(img *Image, lost []BrokerEpoch, kept []KeptReplica) (*KeepReplicas, error) {
	if err := checkLost(img, lost); err != nil {
		return nil, err
	}
	c := &KeepReplicas{Lost: lost}
	l := newLoad(img)
	for _, k := range kept {
		s := img.Shard(k.Shard)
		if s == nil || !img.isSoleSurvivor(s, nodesOf(lost), k.Replica) {
			continue
		}
		r, _ := s.Replica(k.Replica)
		nodes := []NodeID{r.Node}
		for len(nodes) < s.Factor {
			n, ok := l.pick(l.sizeOf(s), nodes)
			if !ok {
				break // use as many nodes as are available
			}
			nodes = append(nodes, n)
		}
		l.add(l.sizeOf(s), nodes[1:], nil)
		c.Kept = append(c.Kept, KeptShard{KeptReplica: k, Voters: nodes})
	}
	if len(c.Kept) == 0 {
		return nil, nil
	}
	return c, nil
}
