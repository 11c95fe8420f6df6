package cluster

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// metadataVoters is the maximum number of seeds that bootstrap the metadata shard.
const metadataVoters = 5

// bootstrapper makes the node a member of its cluster at startup, and serves the peers that are
// doing the same.
type bootstrapper struct {
	c           *Node
	proposal    string        // cluster id that this node proposes at bootstrap
	founding    *founding     // standalone state to bootstrap from, or nil
	otherHolder atomic.Uint64 // another node with standalone topics
	outdated    atomic.Bool   // the directory is stale and about to be replaced
	recovering  atomic.Bool   // the metadata has yet to forget the lost nodes
}

// helloRequest asks a node for its identity.
type helloRequest struct {
	Node base.NodeID `json:"node"` // the sender
	// MaxVersion is the highest metadata version that the sender supports; 0 from builds that do
	// not send it.
	MaxVersion raftmeta.MetadataVersion `json:"max_version,omitempty"`
	// Holds is as in helloReply.
	Holds bool `json:"holds,omitempty"`
	// Outdated is as in helloReply.
	Outdated bool `json:"outdated,omitempty"`
	// Moving asks for helloReply.Peers and Gone.
	Moving bool `json:"moving,omitempty"`
}

// helloReply describes the responding node and what it knows about the sender.
type helloReply struct {
	Node base.NodeID `json:"node"`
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
	// Replica is the sender's metadata replica, which belongs to the directory with the id Directory.
	Replica   base.ReplicaID `json:"replica,omitempty"`
	Directory []byte         `json:"directory,omitempty"`
	// Last is the known age of the sender's latest directory.
	Last age `json:"last,omitzero"`
	// Outdated is set if the responding node has a stale directory and is discarding it.
	Outdated bool `json:"outdated,omitempty"`
	// Nodes is the cluster size last known to the responding node, or 0 if unknown.
	Nodes int `json:"nodes,omitempty"`
	// Locations lists the nodes that have moved. It is nil from builds that cannot reach such nodes.
	Locations identity.Locations `json:"locations"`
	// Peers are the responding node's last known peers, and Gone the nodes that it knows to be
	// removed. The sender may have missed either change.
	Peers []knownPeer   `json:"peers,omitempty"`
	Gone  []base.NodeID `json:"gone,omitempty"`
}

// joinRequest asks a member to add the sender to the cluster, or to give it a new metadata replica
// after it has lost its directory.
type joinRequest struct {
	Broker raftmeta.RegisterBroker `json:"broker"`
	// Old lists the nodes, including the sender, that must discard stale directories. It is empty
	// if the sender's directory is new.
	Old []base.NodeID `json:"old,omitempty"`
	// Seeds is set if the sender was not configured to join; see checkSeeds.
	Seeds map[uint64]string `json:"seeds,omitempty"`
}

type joinReply struct {
	ClusterID string         `json:"cluster_id"`
	Replica   base.ReplicaID `json:"replica"` // in the metadata shard
	identity.Lineage
}

// bootstrapOrJoin makes a node with a new directory a cluster member, by bootstrapping a cluster
// with the other seeds or joining an existing one. It waits for peers until ctx ends.
func (b *bootstrapper) bootstrapOrJoin(ctx context.Context) error {
	pause := base.NewBackoff(b.c.clock, 50*time.Millisecond, time.Second)
	var loggedAt time.Time
	var last, before string // wait reasons: last logged, and of the previous attempt
	planner := &bootstrapPlanner{self: identity.Member{Node: b.c.self, RaftAddr: b.c.cfg.RaftAddr}, dir: b.c.dir, seeds: b.c.cfg.Seeds, clusterID: b.c.cfg.ClusterID, proposal: b.proposal,
		incarnation: b.c.incarnation[:], lineage: b.c.identity.Lineage, join: b.c.cfg.Join || b.c.identity.Rejoins, hasTopics: b.hasStandaloneTopics()}
	for {
		done, waiting, err := b.bootstrapStep(ctx, planner)
		if before != "" && ctx.Err() != nil && errors.Is(err, ctx.Err()) { // a context error does not name the cause
			return fmt.Errorf("%w; was waiting for %s", err, before)
		}
		if done || err != nil {
			return err
		}
		before = waiting
		if now := b.c.clock.Now(); waiting != last && now.Sub(loggedAt) > 10*time.Second {
			loggedAt, last = now, waiting
			b.c.logger.Info("waiting to join the cluster", "for", waiting)
		}
		if err := pause.Wait(ctx, nil); err != nil {
			return fmt.Errorf("leat: node %d could not join its cluster: %s: %w", b.c.self, waiting, err)
		}
	}
}

// bootstrapStep queries the other seeds once and acts on their responses.
func (b *bootstrapper) bootstrapStep(ctx context.Context, planner *bootstrapPlanner) (done bool, waiting string, err error) {
	peers := b.helloAll(ctx, b.c.otherSeeds())
	for _, g := range peers {
		if g.err != nil && ctx.Err() != nil {
			return false, "", fmt.Errorf("leat: node %d could not join its cluster: %v: %w", b.c.self, &g, ctx.Err())
		}
	}
	b.acceptRenewed(peers)
	planner.otherHolder = base.NodeID(b.otherHolder.Load())
	plan, err := planner.decide(peers)
	if err != nil {
		return false, "", err
	}
	moved := make(identity.Locations)
	for _, g := range peers {
		if g.err == nil && g.reply.ClusterID == plan.clusterID {
			b.c.ages.observeOwn(g.reply.Last)
			for _, at := range g.reply.Locations {
				moved.Learn(at)
			}
		}
	}
	switch plan.action {
	case bootstrapFound:
		return true, "", b.recordFounder(plan)
	case bootstrapAdopt:
		return true, "", b.foundWith(b.founding)
	case bootstrapJoin:
		planner.join = true // the cluster may drop the founder's replica even if the response is lost
		req := joinRequest{}
		if !b.c.cfg.Join && !b.c.identity.Rejoins {
			req.Seeds = b.c.cfg.Seeds
		}
		b.c.transport.SetName(cmp.Or(b.c.identity.RaftAddr, moved.NameFor(b.c.self, b.c.cfg.RaftAddr)))
		if done, waiting, err = b.tryToJoin(ctx, plan.members, plan.lineage, req); done && err == nil {
			err = b.c.locations.merge(moved, nil)
		} else if errors.As(err, new(*joinRefusedError)) {
			err = b.explainRefusal(ctx, plan.members, err)
		} else if err == nil {
			waiting = fmt.Sprintf("a quorum of cluster %q, which must add this node because its directory is empty%s; last response: %s", plan.clusterID, unreachable(peers), waiting)
		}
		return done, waiting, err
	}
	return false, plan.waitFor, nil
}

// unreachable lists the peers that did not respond, as a message suffix.
func unreachable(peers []helloResult) string {
	var names []string
	for _, g := range peers {
		if g.err != nil {
			names = append(names, g.String())
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "; unreachable: " + strings.Join(names, ", ")
}

// helloGrace is how long to wait for the remaining peers once a cluster member has responded.
const helloGrace = time.Second

// helloAll sends a helloRequest to all nodes concurrently.
func (b *bootstrapper) helloAll(ctx context.Context, nodes []identity.Member) []helloResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(callTimeout, cancel)
	defer timeout.Stop()
	all := make([]helloResult, len(nodes))
	var wg sync.WaitGroup
	for i, m := range nodes {
		wg.Go(func() {
			a := &all[i]
			a.Member = m
			if a.reply, a.err = callJSON[helloReply](ctx, b.c.transport, m.RaftAddr, callHello, b.hello()); a.err == nil && a.reply.ClusterID != "" {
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
	return errors.As(err, &cert) || errors.As(err, &record) || errors.Is(err, replication.ErrBadFrame) ||
		errors.As(err, &op) && op.Op == "remote error" // a TLS alert
}

// recordFounder persists that this node is a founder of the cluster.
func (b *bootstrapper) recordFounder(plan bootstrapPlan) error {
	i := slices.IndexFunc(plan.founders, func(m identity.Member) bool { return m.Node == b.c.self })
	b.c.logger.Info("cluster formed", "cluster", plan.clusterID)
	return b.updateIdentity(func(n *identity.Identity) {
		n.ClusterID, n.Founders, n.Incarnations, n.Replica = plan.clusterID, plan.founders, plan.incarnations, base.ReplicaID(i+1)
	})
}

// updateIdentity changes and persists the node's identity.
func (b *bootstrapper) updateIdentity(change func(n *identity.Identity)) error {
	return b.updateIdentityWith(change, func(*store.Tx) error { return nil })
}

// updateIdentityWith is updateIdentity with further writes in the same store transaction.
func (b *bootstrapper) updateIdentityWith(change func(n *identity.Identity), more func(tx *store.Tx) error) error {
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	next := b.c.identity
	next.RaftAddr = b.c.name()
	change(&next)
	err := b.c.store.Update(func(tx *store.Tx) error {
		if err := more(tx); err != nil {
			return err
		}
		return next.Save(tx)
	})
	if err != nil {
		return err
	}
	b.c.identity = next
	return nil
}

// setMetaReplica persists that the node has a new metadata replica, which joins the shard. Unlike
// updateIdentity it can be called on a running node, which reads the other fields without a lock.
func (b *bootstrapper) setMetaReplica(id base.ReplicaID) error {
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	next := b.c.identity
	next.Replica, next.Founders = id, nil
	if err := b.c.store.Update(next.Save); err != nil {
		return err
	}
	b.c.identity.Replica, b.c.identity.Founders = id, nil
	return nil
}

// joinRefusedError is a cluster's rejection of this node's join request.
type joinRefusedError struct {
	node base.NodeID
	text string
	err  error
}

func (e *joinRefusedError) Error() string {
	return fmt.Sprintf("leat: node %d cannot join: %v", e.node, e.err)
}
func (e *joinRefusedError) Unwrap() error { return e.err }

// tryToJoin asks the nodes of a cluster to add this one. It fills in req.Broker.
func (b *bootstrapper) tryToJoin(ctx context.Context, others []identity.Member, of identity.Lineage, req joinRequest) (done bool, waiting string, err error) {
	req.Broker = b.c.registration("")
	kind := callJoin
	if len(req.Old) > 0 {
		kind = callRebuild
	}
	for _, m := range others {
		r, err := callJSON[joinReply](ctx, b.c.transport, m.RaftAddr, kind, req)
		var remote *replication.RemoteError
		switch {
		case errors.As(err, &remote) && remote.Code == callRejected:
			return false, "", &base.SettingError{Err: &joinRefusedError{b.c.self, remote.Message, err}}
		case ctx.Err() != nil:
			return false, "", fmt.Errorf("leat: node %d could not join its cluster: node %d at %s: %w", b.c.self, m.Node, m.RaftAddr, ctx.Err())
		case err != nil:
			waiting = fmt.Sprintf("node %d at %s: %v", m.Node, m.RaftAddr, err)
			continue
		case r.Lineage != of:
			continue // that node was left behind by a recovery
		}
		b.c.logger.Info("cluster joined", "cluster", r.ClusterID)
		return true, "", b.updateIdentity(func(n *identity.Identity) {
			n.ClusterID, n.Replica, n.Founders, n.Lineage, n.Rejoins = r.ClusterID, r.Replica, nil, r.Lineage, false
			if n.Generation > 0 {
				n.Version = identity.VersionForced
			}
		})
	}
	return false, waiting, nil
}

// hello returns this node's helloRequest.
func (b *bootstrapper) hello() helloRequest {
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	return helloRequest{Node: b.c.self, MaxVersion: raftmeta.MetadataVersionMax, Holds: b.hasStandaloneTopics() && b.c.identity.ClusterID == "", Outdated: b.outdated.Load(),
		Moving: b.c.locations.needsAll() && !b.c.locations.claimed.Load()}
}

func (b *bootstrapper) serveHello(_ context.Context, req helloRequest) (helloReply, error) {
	if req.Holds {
		b.otherHolder.Store(uint64(req.Node))
	}
	if !req.Outdated {
		b.c.ages.forgetStale(req.Node)
	}
	b.c.mu.Lock()
	r := helloReply{Node: b.c.self, ClusterID: b.c.identity.ClusterID, Founders: b.c.identity.Founders, Proposal: b.proposal, Incarnation: b.c.incarnation[:], Lineage: b.c.identity.Lineage,
		Incarnations: b.c.identity.Incarnations, Outdated: b.outdated.Load(), Locations: b.c.locations.all()}
	replica := b.c.identity.Replica
	b.c.mu.Unlock()
	if len(r.Founders) > 0 {
		// Read from the store, because the node may be starting. The log begins with one entry per
		// founder.
		_, last, err := b.c.store.LogBounds(raftmeta.MetadataShard, replica)
		if err != nil {
			return r, err
		}
		r.Used = last > base.RaftIndex(len(r.Founders))
	}
	r.Last, r.Nodes = b.c.ages.knownAge(req.Node), b.c.nodesKnown()
	if r.ClusterID == "" {
		r.Seeds, r.Holds = b.c.cfg.Seeds, b.hasStandaloneTopics()
		if r.Holds && req.MaxVersion < b.founding.command.MetadataVersion {
			// The sender would bootstrap a cluster without this node's topics.
			return r, fmt.Errorf("node %d is bootstrapping the cluster from its standalone topics, which the version of node %d does "+
				"not support: upgrade that node", b.c.self, req.Node)
		}
	}
	img := b.c.machine.Image()
	if req.Moving {
		r.Peers = b.c.knownPeers()
		for broker := range img.RemovedBrokers() {
			r.Gone = append(r.Gone, broker.ID)
		}
	}
	if broker := img.Broker(req.Node); broker != nil {
		r.Known, r.Removed = true, broker.Removed
		if on, ok := img.Shard(raftmeta.MetadataShard).On(req.Node); ok {
			r.Replica, r.Directory = on.ID, broker.Directory[:]
		}
	}
	return r, nil
}

// askTimeout bounds one round of queryPeers.
const askTimeout = time.Second

// startupCheck is the result of queryPeers.
type startupCheck struct {
	answered, needed int
	outdated         bool          // this node's directory is stale
	old              []base.NodeID // peers with stale directories
	missing          []base.NodeID // nodes that did not respond as cluster members
	// members lists the other nodes, as known to this node or, if it is moving, to any peer. absent
	// lists those that did not respond as cluster members.
	members, absent []base.NodeID
}

// queryPeers asks the known peers whether this node's directory is stale, whether the node was
// removed, and whether they belong to its cluster. In the last two cases the node would otherwise
// wait forever. Peers that do not respond are ignored.
func (b *bootstrapper) queryPeers(ctx context.Context) (there startupCheck, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	own := b.c.ages.own()
	there.needed = b.c.peersNeeded()
	moving := b.c.locations.former != ""
	var removed, known bool
	var other *replication.RefusedError
	var failed error
	responded := map[base.NodeID]bool{b.c.self: true} // a node may respond at another's former address too
	peers := slices.Clone(b.c.knownPeers())
	var present, gone []base.NodeID
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range b.c.otherSeeds() {
		wg.Go(func() {
			// Only the addresses that the operator has given show which cluster the node is meant for.
			// Another cluster may use former ones.
			seed, listed := b.c.cfg.Seeds[uint64(m.Node)]
			intended := seed == b.c.locations.resolve(m.RaftAddr) || !listed && !moving
			r, err := callJSON[helloReply](ctx, b.c.transport, m.RaftAddr, callHello, b.hello())
			unlearned := b.c.locations.learnFrom(&r)
			mu.Lock()
			defer mu.Unlock()
			failed = cmp.Or(failed, unlearned)
			if err != nil || r.ClusterID == "" || r.Node != m.Node {
				there.missing = append(there.missing, m.Node)
			}
			var rejected *replication.RefusedError
			switch {
			case err == nil && r.Removed:
				removed = true
				cancel()
			case err == nil && r.Locations == nil && b.c.name() != b.c.cfg.RaftAddr:
				failed = &engine.DirectoryError{Dir: b.c.dir, Rule: fmt.Sprintf("RaftAddr of node %d cannot change from %s to %s until node %d is upgraded",
					b.c.self, b.c.name(), b.c.cfg.RaftAddr, r.Node)}
			case err == nil && !responded[r.Node]:
				responded[r.Node] = true
				known = known || listed || !moving
				b.c.ages.observeOwn(r.Last)
				there.outdated = there.outdated || r.Last.outdates(own) || b.c.locations.lastAge().outdates(own)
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
			case errors.As(err, &rejected) && rejected.Reason == replication.RefusedCluster && intended:
				other = rejected
			}
		})
	}
	wg.Wait()
	slices.SortStableFunc(peers, func(a, b knownPeer) int { return cmp.Compare(a.Node, b.Node) })
	for _, p := range slices.CompactFunc(peers, func(a, b knownPeer) bool { return a.Node == b.Node }) {
		if p.Node == b.c.self || slices.Contains(gone, p.Node) {
			continue
		}
		there.members = append(there.members, p.Node)
		if !slices.Contains(present, p.Node) {
			there.absent = append(there.absent, p.Node)
		}
		if !slices.ContainsFunc(b.c.otherSeeds(), func(m identity.Member) bool { return m.Node == p.Node }) {
			b.c.ages.noteContact(p.Node, p.RaftAddr)
		}
	}
	if err := b.c.checkLeftBehind(); err != nil { // regardless of what other peers responded
		return there, err
	}
	if removed {
		return there, fmt.Errorf("node %d of cluster %q: %w", b.c.self, b.c.identity.ClusterID, engine.ErrNodeRemoved)
	}
	if other != nil && !known {
		return there, &engine.DirectoryError{Dir: b.c.dir, Rule: fmt.Sprintf("directory belongs to cluster %q, but the seeds belong to another cluster: %v", b.c.identity.ClusterID, other)}
	}
	return there, failed
}

// runs reports whether the last registered incarnation of a node responds at its address.
func (b *bootstrapper) runs(ctx context.Context, broker *raftmeta.Broker) bool {
	if broker == nil || broker.ID == b.c.self {
		return broker != nil
	}
	r, err := callJSON[helloReply](ctx, b.c.transport, broker.RaftAddr, callHello, b.hello())
	return err == nil && bytes.Equal(r.Incarnation, broker.Incarnation[:])
}

// members returns the Raft addresses of the cluster's nodes, including founders that have not
// registered yet.
func (b *bootstrapper) members(img *raftmeta.Image) map[base.NodeID]string {
	all := make(map[base.NodeID]string)
	for _, f := range b.c.founders() {
		if img.Broker(f.Node) == nil {
			all[f.Node] = f.RaftAddr
		}
	}
	for broker := range img.Brokers() {
		all[broker.ID] = b.c.locations.resolve(broker.RaftAddr)
	}
	return all
}

// serveJoin registers a node and gives it a metadata replica.
func (b *bootstrapper) serveJoin(ctx context.Context, req joinRequest) (joinReply, error) {
	if b.c.metaShard() == nil || b.c.machine.Image().ClusterID() == "" || b.recovering.Load() {
		return joinReply{}, fmt.Errorf("node %d is starting and has not loaded the metadata", b.c.self)
	}
	b.c.refreshMetadata(ctx) // the members and stale directories must be current
	var img *raftmeta.Image
	var err error
	for done := false; !done && err == nil; {
		_, img, err = b.c.changeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			r := req.Broker
			broker := img.Broker(r.Node)
			if done = broker != nil && broker.Incarnation == r.Incarnation && broker.Directory == r.Directory; done {
				return nil, nil // a repeated request
			}
			if len(req.Old) > 0 {
				return raftmeta.PlanRebuild(img, r, b.c.ages.noteStale(img, req.Old))
			}
			if err := checkSeeds(b.members(img), identity.Member{Node: r.Node, RaftAddr: r.RaftAddr}, req.Seeds); err != nil {
				return nil, &replication.CallError{Code: callRejected, Message: err.Error()}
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
	var rejected *raftmeta.Error
	switch {
	case errors.Is(err, raftmeta.NodeIDInUse) && b.runs(ctx, img.Broker(req.Broker.Node)):
		return joinReply{}, &replication.CallError{Code: callRejected, Message: err.Error()}
	case errors.As(err, &rejected) && rejected.Code != raftmeta.NodeIDInUse:
		// NodeIDInUse is retriable: a node that has just died counts as live until its session
		// expires.
		return joinReply{}, &replication.CallError{Code: callRejected, Message: err.Error()}
	case err != nil:
		return joinReply{}, err
	}
	// The controller adds the replica.
	w := b.c.machine.Watch(img)
	defer w.Close()
	for {
		if r, ok := img.Shard(raftmeta.MetadataShard).On(req.Broker.Node); ok {
			b.c.mu.Lock()
			own := b.c.identity.Lineage
			b.c.mu.Unlock()
			return joinReply{ClusterID: img.ClusterID(), Replica: r.ID, Lineage: own}, nil
		}
		d, err := w.Next(ctx)
		if err != nil {
			return joinReply{}, err
		}
		img = d.To
	}
}

// initMetadata proposes the first metadata command of a new cluster.
func (b *bootstrapper) initMetadata(ctx context.Context) error {
	if err := b.forgetLost(ctx); err != nil {
		return err
	}
	var founders []raftmeta.NodeID
	for _, m := range b.c.founders() {
		founders = append(founders, m.Node)
	}
	if len(founders) == 0 {
		return nil
	}
	if done, err := b.bootstrapWith(ctx); done || err != nil {
		return err
	}
	_, _, err := b.c.changeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if img.ClusterID() != "" {
			return nil, nil
		}
		return &raftmeta.Bootstrap{ClusterID: b.c.identity.ClusterID, Founders: founders,
			ShardsPerFactor: b.c.cfg.ShardsPerFactor, DefaultReplicationFactor: b.c.cfg.ReplicationFactor}, nil
	})
	return err
}

// forgetLost proposes the pending Forget command, if there is one.
func (b *bootstrapper) forgetLost(ctx context.Context) error {
	forget, err := recovery.Pending[*raftmeta.Forget](b.c.store, recovery.ForgetSetting)
	if forget == nil {
		return err
	}
	_, _, err = b.c.changeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if forget.Done(img) {
			return nil, nil
		}
		return forget, nil
	})
	if err != nil {
		return fmt.Errorf("leat: node %d: recovering without %s: %w", b.c.self, recovery.NodeList(forget.Nodes), err)
	}
	if err := b.c.store.Update(func(tx *store.Tx) error { return tx.Delete(recovery.ForgetSetting) }); err != nil {
		return err
	}
	b.recovering.Store(false)
	b.c.logger.Warn("cluster recovered from quorum loss", "lost", forget.Nodes)
	return nil
}
