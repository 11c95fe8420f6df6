package join

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// helloRequest asks a node for its identity.
type helloRequest struct {
	Node base.NodeID `json:"node"` // the sender
	// MaxVersion is the highest metadata version that the sender supports.
	MaxVersion raftmeta.MetadataVersion `json:"max_version,omitempty"`
	// Holds is as in helloReply.
	Holds bool `json:"holds,omitempty"`
	// Outdated is as in helloReply.
	Outdated bool `json:"outdated,omitempty"`
	// Moving asks for helloReply.Peers and Gone.
	Moving bool `json:"moving,omitempty"`
	// CallBack is the sender's Raft name, if it asks for helloReply.CallBack and Controller.
	CallBack string `json:"call_back,omitempty"`
}

// helloReply describes the responding node and what it knows about the sender.
type helloReply struct {
	Node base.NodeID `json:"node"`
	// MaxVersion is as in helloRequest.
	MaxVersion raftmeta.MetadataVersion `json:"max_version,omitempty"`
	// RefusesOld is set by a running member that admits no node older than the previous release.
	RefusesOld bool `json:"refuses_old,omitempty"`
	// ClusterID and Founders are empty while the node belongs to no cluster. Proposal is the id
	// that it proposes for a new cluster.
	ClusterID string            `json:"cluster_id,omitempty"`
	Founders  []identity.Member `json:"founders,omitempty"`
	Proposal  string            `json:"proposal,omitempty"`
	identity.Lineage
	// Seeds is set only by a node that belongs to no cluster.
	Seeds map[uint64]string `json:"seeds,omitempty"`
	// Holds is set if the node has standalone topics and belongs to no cluster. It will bootstrap a
	// single-node cluster with them.
	Holds bool `json:"holds,omitempty"`
	// Incarnation identifies the responding process.
	Incarnation []byte `json:"incarnation,omitempty"`
	// Incarnations is as in identity.Identity.
	Incarnations map[base.NodeID][]byte `json:"incarnations,omitempty"`
	// Used is set if the responding founder's metadata Raft log has an entry from a leader.
	Used bool `json:"used,omitempty"`
	// Known is set if the cluster has, or had, a node with the sender's id. It is also false until
	// the responding node has loaded the metadata.
	Known bool `json:"known,omitempty"`
	// Removed is set if the sender was permanently removed.
	Removed bool `json:"removed,omitempty"`
	// Epoch is that of the last registration with the sender's id.
	Epoch base.RaftIndex `json:"epoch,omitempty"`
	// Replica is the sender's metadata replica, which belongs to the directory with the id Directory.
	Replica   base.ReplicaID `json:"replica,omitempty"`
	Directory []byte         `json:"directory,omitempty"`
	// Last is the known age of the sender's latest directory.
	Last age `json:"last,omitzero"`
	// Outdated is set if the responding node has a stale directory and is discarding it.
	Outdated bool `json:"outdated,omitempty"`
	// Nodes is the cluster size last known to the responding node, or 0 if unknown.
	Nodes int `json:"nodes,omitempty"`
	// Locations lists the nodes that have moved.
	Locations identity.Locations `json:"locations,omitempty"`
	// Peers are the responding node's last known peers, and Gone the nodes that it knows to be
	// removed. The sender may have missed either change.
	Peers []knownPeer   `json:"peers,omitempty"`
	Gone  []base.NodeID `json:"gone,omitempty"`
	// CallBack is the result of a call to the sender. It is nil unless the sender has asked for it.
	CallBack *callBack `json:"call_back,omitempty"`
	// Controller is the controller that the responding node knows, or 0.
	Controller base.NodeID `json:"controller,omitempty"`
}

// helloGrace is how long to wait for the remaining peers once a cluster member has responded.
const helloGrace = time.Second

// helloAll sends a helloRequest to all nodes concurrently.
func (j *Joiner) helloAll(ctx context.Context, nodes []identity.Member) []helloResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(rpc.Timeout, cancel)
	defer timeout.Stop()
	all := make([]helloResult, len(nodes))
	var wg sync.WaitGroup
	for i, m := range nodes {
		wg.Go(func() {
			a := &all[i]
			a.Member = m
			a.reply, a.err = rpc.Call[helloReply](ctx, j.core.Transport, m.RaftAddr, rpc.KindHello, j.hello())
			if a.err == nil && a.reply.ClusterID != "" {
				timeout.Reset(helloGrace)
			}
		})
	}
	wg.Wait()
	return all
}

// isHandshakeMismatch reports whether err means that the peer's protocol or TLS setup is
// incompatible: plaintext against TLS, or a certificate from an unknown CA, in either direction.
func isHandshakeMismatch(err error) bool {
	var cert *tls.CertificateVerificationError
	var record tls.RecordHeaderError
	var op *net.OpError
	return errors.As(err, &cert) || errors.As(err, &record) || errors.Is(err, multiraft.ErrBadFrame) ||
		errors.As(err, &op) && op.Op == "remote error" // a TLS alert
}

// hello returns this node's helloRequest.
func (j *Joiner) hello() helloRequest {
	j.mu.Lock()
	defer j.mu.Unlock()
	return helloRequest{Node: j.core.Self, MaxVersion: raftmeta.MetadataVersionMax, Holds: j.hasStandaloneTopics() && j.identity.ClusterID == "", Outdated: j.outdated.Load(),
		Moving: j.locations.needsAll() && !j.locations.claimed.Load()}
}

// logOldNode warns about a node that the transport has refused. Such a node keeps connecting, and is logged once.
func (j *Joiner) logOldNode(node base.NodeID) {
	bit := uint64(1) << (node % 64)
	if j.refused.Or(bit)&bit == 0 {
		j.core.Logger.Warn("refusing a node of an old release", "peer", node, "err", core.OldReleaseError(node))
	}
}

func (j *Joiner) serveHello(ctx context.Context, req helloRequest) (helloReply, error) {
	if req.Holds {
		j.otherHolder.Store(uint64(req.Node))
	}
	if j.listening.Load() { // the sender would take this node for a fellow founder, and reject its seeds
		return helloReply{}, fmt.Errorf("node %d is starting", j.core.Self)
	}
	if !req.Outdated {
		j.Ages.forgetStale(req.Node)
	}
	j.mu.Lock()
	r := helloReply{Node: j.core.Self, MaxVersion: raftmeta.MetadataVersionMax, ClusterID: j.identity.ClusterID, Founders: j.identity.Founders, Proposal: j.proposal, Incarnation: j.incarnation[:], Lineage: j.identity.Lineage,
		Incarnations: j.identity.Incarnations, Outdated: j.outdated.Load(), Locations: j.locations.all()}
	replica := j.identity.Replica
	j.mu.Unlock()
	r.RefusesOld = j.core.Epoch() > 0
	if len(r.Founders) > 0 {
		// Read from the store, because the node may be starting. The log begins with one entry per
		// founder.
		_, last, err := j.core.Store.LogBounds(raftmeta.MetadataShard, replica)
		if err != nil {
			return r, err
		}
		r.Used = last > base.RaftIndex(len(r.Founders))
	}
	r.Last, r.Nodes = j.Ages.Known(req.Node), j.NodesKnown()
	if r.ClusterID == "" {
		r.Seeds, r.Holds = j.seeds, j.hasStandaloneTopics()
	}
	img := j.core.Machine.Image()
	if req.Moving {
		r.Peers = j.knownPeers()
		for broker := range img.RemovedBrokers() {
			r.Gone = append(r.Gone, broker.ID)
		}
	}
	if req.CallBack != "" {
		r.CallBack, r.Controller = j.callBack(ctx, req), j.core.Leaders.Get(raftmeta.MetadataShard).Node
	}
	if broker := img.Broker(req.Node); broker != nil {
		r.Known, r.Removed, r.Epoch = true, broker.Removed, broker.Epoch
		if on, ok := img.Shard(raftmeta.MetadataShard).On(req.Node); ok {
			r.Replica, r.Directory = on.ID, broker.Directory[:]
		}
	}
	return r, nil
}

// askTimeout bounds one call of queryPeers.
const askTimeout = time.Second

// startupCheck is the result of queryPeers.
type startupCheck struct {
	answered, needed int
	outdated         bool          // this node's directory is stale
	old              []base.NodeID // peers with stale directories
	responses        []helloResult // of all nodes that were asked
	// members lists the other nodes, as known to this node or, if it is moving, to any peer. absent
	// lists those that did not respond as cluster members.
	members, absent []base.NodeID
}

// queryPeers asks the known peers whether this node's directory is stale, and whether the node was
// removed, in which case it would otherwise wait forever. Peers that do not respond are ignored. Another
// cluster at a peer's address refuses the connection, so it counts as a peer that does not respond.
func (j *Joiner) queryPeers(ctx context.Context) (there startupCheck, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	own := j.Ages.Own()
	there.needed = j.PeersNeeded()
	var removed bool
	var failed error
	responded := map[base.NodeID]bool{j.core.Self: true} // a node may respond at another's former address too
	peers := slices.Clone(j.knownPeers())
	var present, gone []base.NodeID
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range j.OtherSeeds() {
		wg.Go(func() {
			r, err := rpc.Call[helloReply](ctx, j.core.Transport, m.RaftAddr, rpc.KindHello, j.hello())
			unlearned := j.locations.learnFrom(&r)
			mu.Lock()
			defer mu.Unlock()
			failed = cmp.Or(failed, unlearned)
			there.responses = append(there.responses, helloResult{m, r, err})
			switch {
			case err == nil && r.Removed:
				removed = true
				cancel()
			case err == nil && !responded[r.Node]:
				responded[r.Node] = true
				j.Ages.observeOwn(r.Last)
				there.outdated = there.outdated || r.Last.Outdates(own) || j.locations.lastAge().Outdates(own)
				if r.Outdated {
					there.old = append(there.old, r.Node)
				}
				if r.ClusterID != "" {
					there.answered++
					present, peers, gone = append(present, r.Node), append(peers, r.Peers...), append(gone, r.Gone...)
				}
				if r.Nodes > 0 { // nodes may have been removed since
					there.needed = min(there.needed, othersNeeded(r.Nodes))
				}
			}
		})
	}
	wg.Wait()
	slices.SortStableFunc(peers, func(a, b knownPeer) int { return cmp.Compare(a.Node, b.Node) })
	for _, p := range slices.CompactFunc(peers, func(a, b knownPeer) bool { return a.Node == b.Node }) {
		if p.Node == j.core.Self || slices.Contains(gone, p.Node) {
			continue
		}
		there.members = append(there.members, p.Node)
		if !slices.Contains(present, p.Node) {
			there.absent = append(there.absent, p.Node)
		}
		if !slices.ContainsFunc(j.OtherSeeds(), func(m identity.Member) bool { return m.Node == p.Node }) {
			j.Ages.noteContact(p.Node, p.RaftAddr)
		}
	}
	if err := j.checkLeftBehind(); err != nil { // regardless of what other peers responded
		return there, err
	}
	if removed {
		return there, fmt.Errorf("node %d of cluster %q: %w; it can rejoin only with a new id and an empty directory", j.core.Self, j.identity.ClusterID, engine.ErrNodeRemoved)
	}
	return there, cmp.Or(checkReleases(there.responses), failed)
}

// checkReleases returns an error if a node that has responded is too old to run beside this one.
//
// An operator may start a forgotten old node after the others were upgraded. It cannot join them, but it responds, and
// must not keep them from restarting. So the check ends once another member of this release runs.
func checkReleases(responses []helloResult) error {
	if slices.ContainsFunc(responses, func(g helloResult) bool { return g.err == nil && g.reply.RefusesOld }) {
		return nil
	}
	for _, g := range responses {
		if err := core.CheckRelease(g.reply.Node, g.reply.MaxVersion); g.err == nil && err != nil {
			return &base.SettingError{Err: err}
		}
	}
	return nil
}

// runs reports whether the last registered incarnation of a node responds at its address.
func (j *Joiner) runs(ctx context.Context, broker *raftmeta.Broker) bool {
	if broker == nil || broker.ID == j.core.Self {
		return broker != nil
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.Timeout/2) // a joining node may be waiting for the result
	defer cancel()
	r, err := rpc.Call[helloReply](ctx, j.core.Transport, broker.RaftAddr, rpc.KindHello, j.hello())
	return err == nil && bytes.Equal(r.Incarnation, broker.Incarnation[:])
}
