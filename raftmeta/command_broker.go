package raftmeta

import (
	"fmt"
	"slices"
)

// RegisterBroker registers a node, initially and after each restart. The node is fenced until an
// UnfenceBroker.
//
// A node that registers with a different directory has lost its replicas: they become ReplicaLost
// and are replaced under new IDs. While a broker is not fenced, its ID can be registered only with
// its current directory. A removed node is always rejected. Registering the same incarnation again
// updates the broker's attributes and keeps its epoch.
type RegisterBroker struct {
	Node        NodeID // 1 to NodeIDMax
	ClusterID   string // from the node's directory; empty if it has none yet
	Incarnation Incarnation
	Directory   Directory
	RaftAddr    string
	ClientAddr  string
	Rack        string
	Software    string
	MinVersion  MetadataVersion
	MaxVersion  MetadataVersion
}

func (*RegisterBroker) header() (Kind, byte, MetadataVersion) {
	return KindRegisterBroker, 1, MetadataV1
}

func (c *RegisterBroker) encode(e *encoder) {
	e.uvarint(uint64(c.Node))
	e.string(c.ClusterID)
	e.id(c.Incarnation)
	e.id(c.Directory)
	e.string(c.RaftAddr)
	e.string(c.ClientAddr)
	e.string(c.Rack)
	e.string(c.Software)
	e.uvarint(uint64(c.MinVersion))
	e.uvarint(uint64(c.MaxVersion))
}

func decodeRegisterBroker(d *decoder) *RegisterBroker {
	return &RegisterBroker{
		Node:        takeNumber[NodeID](d),
		ClusterID:   d.string(),
		Incarnation: d.id(),
		Directory:   d.id(),
		RaftAddr:    d.string(),
		ClientAddr:  d.string(),
		Rack:        d.string(),
		Software:    d.string(),
		MinVersion:  takeNumber[MetadataVersion](d),
		MaxVersion:  takeNumber[MetadataVersion](d),
	}
}

func (c *RegisterBroker) apply(img *Image, result *Result) *Error {
	if err := c.check(img); err != nil {
		return err
	}
	b := &Broker{
		ID: c.Node, Incarnation: c.Incarnation, Directory: c.Directory, Epoch: img.index,
		RaftAddr: c.RaftAddr, ClientAddr: c.ClientAddr, Rack: c.Rack,
		Software: c.Software, MinVersion: c.MinVersion, MaxVersion: c.MaxVersion,
		Fenced: true,
	}
	if old := img.Broker(c.Node); old != nil {
		b.Draining, b.Replaced = old.Draining, old.Replaced
		if old.Incarnation == c.Incarnation && old.Directory == c.Directory {
			b.Epoch, b.Fenced = old.Epoch, old.Fenced
		}
		if old.Directory != c.Directory {
			img.loseReplicas(c.Node)
		}
	}
	img.putBroker(b)
	result.Epoch = b.Epoch
	return nil
}

// check rejects a registration that is invalid or conflicts with the cluster.
func (c *RegisterBroker) check(img *Image) *Error {
	if c.ClusterID != "" && c.ClusterID != img.clusterID {
		return reject(ClusterMismatch, "node %d belongs to cluster %q, but this is cluster %q", c.Node, c.ClusterID, img.clusterID)
	}
	if c.Node == 0 || c.Node > NodeIDMax {
		return reject(InvalidRequest, "node id %d must be between 1 and %d", c.Node, NodeIDMax)
	}
	if c.RaftAddr == "" || c.ClientAddr == "" {
		return reject(InvalidRequest, "node %d must register with both a Raft address and a client address", c.Node)
	}
	if v := img.settings.MetadataVersion; v < c.MinVersion || v > c.MaxVersion {
		return reject(UnsupportedVersion, "node %d (%s) supports metadata versions %d to %d, but the cluster uses %d", c.Node, c.Software, c.MinVersion, c.MaxVersion, v)
	}
	old := img.Broker(c.Node)
	if old != nil {
		switch {
		case old.Removed:
			return reject(NodeRemoved, "node %d was removed from the cluster; it can rejoin only with a new id and an empty directory", c.Node)
		case old.Directory != c.Directory && !old.Fenced:
			return reject(NodeIDInUse, "node id %d is in use by a live node at %s", c.Node, old.RaftAddr)
		case old.Directory == c.Directory && old.RaftAddr != c.RaftAddr:
			return reject(InvalidRequest, "node %d cannot change its Raft address from %s to %s: remove the node and add it with a new id", c.Node, old.RaftAddr, c.RaftAddr)
		}
	}
	for b := range img.Brokers() {
		switch {
		case b.ID == c.Node:
		case b.RaftAddr == c.RaftAddr:
			return reject(AddressInUse, "Raft address %s of node %d is in use by node %d", c.RaftAddr, c.Node, b.ID)
		case b.ClientAddr == c.ClientAddr:
			return reject(AddressInUse, "client address %s of node %d is in use by node %d", c.ClientAddr, c.Node, b.ID)
		}
	}
	return nil
}

// RebuildBroker is a RegisterBroker for a node that discards its data directory. It is rejected if
// a shard would lose its quorum as a result.
type RebuildBroker struct{ RegisterBroker }

func (*RebuildBroker) header() (Kind, byte, MetadataVersion) { return KindRebuildBroker, 1, MetadataV3 }

func (c *RebuildBroker) apply(img *Image, result *Result) *Error {
	if old := img.Broker(c.Node); old != nil && old.Directory != c.Directory {
		if err := img.checkDirectoryLoss(c.Node, nil); err != nil {
			return err
		}
	}
	return c.RegisterBroker.apply(img, result)
}

// loseReplicas marks the replicas on a node whose directory is gone as lost. If a move targets the
// node, it gets a replacement replica with a new ID.
func (img *Image) loseReplicas(node NodeID) {
	for s := range img.ShardsOn(node) {
		img.putShard(s.lose(node))
	}
}

func (s *Shard) lose(node NodeID) *Shard {
	c := s.clone()
	for i, r := range c.Replicas {
		if r.Node == node {
			c.Replicas[i].State = ReplicaLost
		}
	}
	switch {
	case slices.Contains(c.Target, node):
		c.add(node, ReplicaAdding)
	case slices.Contains(c.Observers, node):
		c.add(node, ReplicaAddingObserver)
	}
	return c
}

// A BrokerEpoch identifies one registration of a broker.
type BrokerEpoch struct {
	Node  NodeID
	Epoch RaftIndex // Broker.Epoch
}

func (c *BrokerEpoch) encode(e *encoder) {
	e.uvarint(uint64(c.Node))
	e.uvarint(uint64(c.Epoch))
}

func decodeBrokerEpoch(d *decoder) BrokerEpoch {
	return BrokerEpoch{Node: takeNumber[NodeID](d), Epoch: takeNumber[RaftIndex](d)}
}

// broker returns the broker if c is its latest registration.
func (c *BrokerEpoch) broker(img *Image) (*Broker, *Error) {
	b, err := img.present(c.Node)
	if err != nil {
		return nil, err
	}
	if b.Epoch != c.Epoch {
		return nil, reject(StaleEpoch, "node %d has broker epoch %d, not %d", c.Node, b.Epoch, c.Epoch)
	}
	return b, nil
}

// present returns the broker, or an error if it is unknown or removed.
func (img *Image) present(node NodeID) (*Broker, *Error) {
	b := img.Broker(node)
	switch {
	case b == nil:
		return nil, reject(UnknownNode, "unknown node %d", node)
	case b.Removed:
		return nil, reject(NodeRemoved, "node %d was removed from the cluster", node)
	}
	return b, nil
}

// UnfenceBroker marks a node as alive.
type UnfenceBroker struct{ BrokerEpoch }

// FenceBroker fences a node that is presumed dead.
type FenceBroker struct{ BrokerEpoch }

func (*UnfenceBroker) header() (Kind, byte, MetadataVersion) { return KindUnfenceBroker, 1, MetadataV1 }
func (*FenceBroker) header() (Kind, byte, MetadataVersion)   { return KindFenceBroker, 1, MetadataV1 }

func (c *UnfenceBroker) apply(img *Image, _ *Result) *Error { return c.fence(img, false) }
func (c *FenceBroker) apply(img *Image, _ *Result) *Error   { return c.fence(img, true) }

func (c *BrokerEpoch) fence(img *Image, fenced bool) *Error {
	b, err := c.broker(img)
	if err == nil && b.Fenced != fenced {
		changed := *b
		changed.Fenced = fenced
		img.putBroker(&changed)
	}
	return err
}

// ReleaseAddress replaces a fenced node's client address with one that does not resolve, so that
// another node can register with that address. It changes the broker epoch, so the node must register
// again before it can be unfenced. It fails with Stale if the node is not fenced.
type ReleaseAddress struct{ BrokerEpoch }

func (*ReleaseAddress) header() (Kind, byte, MetadataVersion) {
	return KindReleaseAddress, 1, MetadataV6
}

func (c *ReleaseAddress) apply(img *Image, _ *Result) *Error {
	b, err := c.broker(img)
	switch {
	case err != nil:
		return err
	case !b.Fenced:
		return reject(Stale, "node %d is alive", c.Node)
	}
	changed := *b
	changed.Epoch, changed.ClientAddr = img.index, fmt.Sprintf("node-%d.invalid:9092", b.ID)
	img.putBroker(&changed)
	return nil
}

// DrainBroker marks a node as draining. With Cancel, it ends the drain, and the node keeps its
// remaining replicas. The replicas are moved by separate commands; see [PlanDrain].
type DrainBroker struct {
	Node   NodeID
	Cancel bool
}

func (*DrainBroker) header() (Kind, byte, MetadataVersion) { return KindDrainBroker, 1, MetadataV1 }

func (c *DrainBroker) encode(e *encoder) {
	e.uvarint(uint64(c.Node))
	e.bool(c.Cancel)
}

func (c *DrainBroker) apply(img *Image, _ *Result) *Error {
	b, err := img.present(c.Node)
	if err == nil && b.Draining == c.Cancel {
		changed := *b
		changed.Draining = !c.Cancel
		img.putBroker(&changed)
	}
	return err
}

// RemoveBroker permanently removes a node. Its ID is never reused.
//
// The node must have no replicas except its metadata replica, through which it learns of the
// removal and which [PlanMetadata] removes afterwards. The last metadata voter cannot be removed.
type RemoveBroker struct {
	Node NodeID
}

func (*RemoveBroker) header() (Kind, byte, MetadataVersion) { return KindRemoveBroker, 1, MetadataV1 }

func (c *RemoveBroker) encode(e *encoder) { e.uvarint(uint64(c.Node)) }

func (c *RemoveBroker) apply(img *Image, _ *Result) *Error {
	if b := img.Broker(c.Node); b != nil && b.Removed {
		return nil
	}
	b, err := img.present(c.Node)
	if err != nil {
		return err
	}
	var shards []ShardID
	for s := range img.ShardsOn(c.Node) {
		if s.Kind != ShardMetadata || len(s.Voters()) == 1 && s.Voters()[0] == c.Node {
			shards = append(shards, s.ID)
		}
	}
	if len(shards) > 0 {
		return reject(HasReplicas, `node %d has replicas of %s (%s); drain it first, as with "leat cluster drain %[1]d"`,
			c.Node, plural(len(shards), "shard"), join10(shards))
	}
	changed := *b
	changed.Removed, changed.Fenced, changed.Draining, changed.Replaced = true, true, false, false
	img.putBroker(&changed)
	img.configured = without(img.configured, Resource.compare, NodeResource(c.Node))
	return nil
}

// ReplaceBroker marks a node as down for so long that its replicas must be rebuilt on other nodes.
// With Cancel, it clears the mark of a node that has returned and stayed up, so that the node gets
// its share of replicas again. The node remains a member throughout. The replicas are moved by
// separate commands; see [PlanUpkeep].
//
// Replacing a node that has come back in the meantime fails with Stale.
type ReplaceBroker struct {
	BrokerEpoch
	Cancel bool
}

func (*ReplaceBroker) header() (Kind, byte, MetadataVersion) { return KindReplaceBroker, 1, MetadataV3 }

func (c *ReplaceBroker) encode(e *encoder) {
	c.BrokerEpoch.encode(e)
	e.bool(c.Cancel)
}

func (c *ReplaceBroker) apply(img *Image, _ *Result) *Error {
	b, err := c.broker(img)
	switch {
	case err != nil || b.Replaced != c.Cancel:
		return err
	case b.Live() && !c.Cancel:
		return reject(Stale, "node %d is alive", c.Node)
	}
	changed := *b
	changed.Replaced = !c.Cancel
	img.putBroker(&changed)
	return nil
}
