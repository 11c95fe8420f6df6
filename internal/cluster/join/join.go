package join

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// metadataVoters is the maximum number of seeds that bootstrap the metadata shard.
const metadataVoters = 5

// Joiner makes the node a member of its cluster at startup, keeps its identity and its peers' addresses,
// and serves the peers that are starting.
type Joiner struct {
	core  *core.Core
	tasks core.Tasks

	incarnation raftmeta.Incarnation
	seeds       map[uint64]string // Config.Seeds, with renewed node ids
	Ages        ageTable
	locations   locator

	proposal     string        // cluster id that this node proposes at bootstrap
	founding     *founding     // standalone state to bootstrap from, or nil
	foundsLatest bool          // this process has formed a cluster whose seeds all support the latest metadata version
	otherHolder  atomic.Uint64 // another node with standalone topics
	refused      atomic.Uint64 // a bit for each node that was logged as too old
	outdated     atomic.Bool   // the directory is stale and about to be replaced
	recovering   atomic.Bool   // the metadata has yet to forget the lost nodes
	removed      atomic.Bool   // the node was removed from the cluster
	leftBehind   atomic.Bool   // a quorum-loss recovery excluded the node
	removal      chan struct{} // capacity 1; see Removal

	// listening is set until awaitCaller ends. caller is the last member that noteCaller has seen, or nil.
	listening atomic.Bool
	caller    atomic.Pointer[identity.Member]
	// lateCall is the last call that came after this node had formed its own cluster, or nil.
	lateCall atomic.Pointer[lateCall]

	// successor is the metadata replica that Join has obtained in place of a corrupt one, or 0.
	successor base.ReplicaID

	waitingFor atomic.Pointer[string] // what Open was last found to wait for after Raft had started

	mu       sync.Mutex
	identity identity.Identity
	known    []knownPeer // last known peers
}

// New returns a Joiner, and registers the calls that it serves.
func New(c *core.Core) *Joiner {
	j := &Joiner{core: c, seeds: c.Config.Seeds, proposal: c.Config.ClusterID, removal: make(chan struct{}, 1)}
	j.Ages.core, j.Ages.joiner = c, j
	j.locations.core, j.locations.joiner = c, j
	_, _ = rand.Read(j.incarnation[:]) // documented never to fail
	if j.proposal == "" {
		var id engine.TopicID // cluster ids have the same form
		_, _ = rand.Read(id[:])
		j.proposal = id.String()
	}
	c.Handle(rpc.KindHello, rpc.ToAnyone, rpc.JSONHandler(j.serveHello))
	c.Handle(rpc.KindJoin, rpc.ToAnyone, rpc.JSONHandler(j.serveStranger))
	c.Handle(rpc.KindRebuild, rpc.ToMembers, rpc.JSONHandler(j.ServeJoin))
	c.Handle(rpc.KindReplace, rpc.ToMembers, rpc.JSONHandler(j.ServeReplace))
	c.Handle(rpc.KindAge, rpc.ToMembers, rpc.JSONHandler(j.Ages.serveAge))
	c.Handle(rpc.KindLocate, rpc.ToMembers, rpc.JSONHandler(j.locations.serveLocate))
	return j
}

// Load reads what the directory knows about its cluster.
func (j *Joiner) Load() (err error) {
	c := j.core
	configured := identity.Config{NodeID: c.Self, ClusterID: c.Config.ClusterID, Standalone: c.Config.Held != nil, Renew: c.Config.RenewNodeID,
		SeedsError: c.Config.SeedsError}
	j.identity, err = identity.Load(c.Store, c.Dir, configured)
	if err != nil {
		return err
	}
	if j.identity.ClusterID == "" && c.Config.Held != nil {
		j.founding, err = j.newFounding(c.Config.Held)
		if err != nil {
			return err
		}
	}
	if err := j.loadPeers(); err != nil {
		return err
	}
	j.renewSeeds()
	if err := j.Ages.load(); err != nil {
		return err
	}
	if err := j.locations.load(); err != nil {
		return err
	}
	own, seeded := j.seeds[uint64(c.Self)]
	if j.locations.former != "" && seeded && own != c.Config.RaftAddr {
		return c.Config.SeedsError // the new address may be mistyped
	}
	_, pending, err := c.Store.Get(recovery.ForgetSetting)
	j.recovering.Store(pending)
	return err
}

// Listen starts the core's transport under this node's identity. onLost is called with a peer whose
// connection has ended.
func (j *Joiner) Listen(onLost func(base.NodeID)) error {
	j.listening.Store(j.identity.ClusterID == "" && len(j.OtherSeeds()) == 0)
	return j.core.Listen(cmp.Or(j.identity.RaftAddr, j.core.Config.RaftAddr), multiraft.TransportConfig{
		ClusterID: j.identity.WireID(j.identity.ClusterID),
		OnLost:    onLost,
		OnOther:   j.onOtherCluster,
		OnOld:     j.logOldNode,
		OnEarly:   func(p multiraft.Peer) { j.NoteContact(p.Node, p.Addr) },
		OnMember:  j.noteCaller,
		NodeAt:    j.nodeAt,
		Resolve:   j.locations.resolve,
		Verify:    j.locations.verify,
	})
}

// Join returns once the directory belongs to a cluster, is not stale, and the peers know this node's
// address. Raft must not start earlier. Join waits for peers until ctx ends.
func (j *Joiner) Join(ctx context.Context) (err error) {
	if j.identity.ClusterID == "" {
		err = j.bootstrapOrJoin(ctx)
	} else {
		err = j.checkNotStale(ctx)
	}
	if err != nil {
		return err
	}
	if err := j.core.Transport.SetClusterID(j.identity.WireID(j.identity.ClusterID)); err != nil {
		return err
	}
	j.Ages.observeOwn(j.locations.lastAge())
	if err := j.Ages.Advance(ctx, true); err != nil {
		return err
	}
	return j.locations.claim(ctx)
}

// StartMetadata starts this node's replica of the metadata shard. Raft must have started.
func (j *Joiner) StartMetadata() error {
	replica, founders := j.MetaReplica(), j.Founders()
	if j.successor != 0 {
		replica, founders = j.successor, nil
	}
	if err := j.core.StartMeta(replica, founders, j.core.Machine); err != nil {
		return err
	}
	j.Ages.stopContacts()
	return j.checkLeftBehind() // may have been detected since the first check
}

// Start starts announcing addresses and watching the metadata replica. Until opening ends, it also logs
// what the node is waiting for.
func (j *Joiner) Start(opening context.Context) {
	j.tasks.Go(j.locations.announce)
	j.tasks.Go(j.watchMetaReplica)
	j.tasks.Go(func() { j.logSlowStart(opening) })
}

// ClusterID returns the id of the node's cluster. Join must have returned.
func (j *Joiner) ClusterID() string { return j.identity.ClusterID }

// Generation returns the number of the cluster's recoveries from quorum loss. Join must have returned.
func (j *Joiner) Generation() int { return j.identity.Generation }

// Wait waits for the goroutines of j, which end once the core is canceled.
func (j *Joiner) Wait() { j.tasks.Wait() }

// bootstrapOrJoin makes a node with a new directory a cluster member, by bootstrapping a cluster
// with the other seeds or joining an existing one. It waits for peers until ctx ends.
func (j *Joiner) bootstrapOrJoin(ctx context.Context) error {
	if j.listening.Load() {
		if err := j.awaitCaller(ctx); err != nil {
			return err
		}
	}
	pause := base.NewBackoff(j.core.Clock, 50*time.Millisecond, time.Second)
	log := waitLog{clock: j.core.Clock}
	var before string // what the previous attempt waited for
	planner := &bootstrapPlanner{self: identity.Member{Node: j.core.Self, RaftAddr: j.core.Config.RaftAddr}, dir: j.core.Dir, seeds: j.seeds, clusterID: j.core.Config.ClusterID, proposal: j.proposal,
		incarnation: j.incarnation[:], lineage: j.identity.Lineage, join: j.core.Config.Join || j.identity.Rejoins, hasTopics: j.hasStandaloneTopics(),
		moved: j.core.Config.MovedFrom != ""}
	for {
		done, waiting, err := j.bootstrapStep(ctx, planner)
		if before != "" && ctx.Err() != nil && errors.Is(err, ctx.Err()) { // a context error does not name the cause
			return fmt.Errorf("%w; was waiting for %s", err, before)
		}
		if done || err != nil {
			return err
		}
		before = waiting
		if log.due(waiting) {
			statelog.Waiting(j.core.Logger, slog.LevelInfo, "waiting to join the cluster", "for", waiting)
		}
		if err := pause.Wait(ctx, nil); err != nil {
			return fmt.Errorf("leat: node %d could not join its cluster: %s: %w", j.core.Self, waiting, err)
		}
	}
}

// bootstrapStep queries the other seeds once and acts on their responses.
func (j *Joiner) bootstrapStep(ctx context.Context, planner *bootstrapPlanner) (done bool, waiting string, err error) {
	peers := j.helloAll(ctx, j.bootstrapSeeds())
	for _, g := range peers {
		if g.err != nil && ctx.Err() != nil {
			return false, "", fmt.Errorf("leat: node %d could not join its cluster: %v: %w", j.core.Self, &g, ctx.Err())
		}
	}
	if err := checkReleases(peers); err != nil {
		return false, "", err
	}
	j.acceptRenewed(peers)
	planner.otherHolder = base.NodeID(j.otherHolder.Load())
	plan, err := planner.decide(peers)
	if err != nil {
		return false, "", err
	}
	moved := make(identity.Locations)
	for _, g := range peers {
		if g.err == nil && g.reply.ClusterID == plan.clusterID {
			j.Ages.observeOwn(g.reply.Last)
			for _, at := range g.reply.Locations {
				moved.Learn(at)
			}
		}
	}
	switch plan.action {
	case bootstrapFound:
		j.foundsLatest = !j.core.Config.LowestVersion && !slices.ContainsFunc(peers, func(g helloResult) bool { return g.reply.MaxVersion < raftmeta.MetadataVersionMax })
		return true, "", j.recordFounder(plan)
	case bootstrapAdopt:
		return true, "", j.foundWith(j.founding)
	case bootstrapJoin:
		planner.join = true // the cluster may drop the founder's replica even if the response is lost
		req := Request{MovedFrom: j.core.Config.MovedFrom}
		if !j.core.Config.Join && !j.identity.Rejoins {
			req.Seeds = j.seeds
		}
		j.core.Transport.SetName(cmp.Or(j.identity.RaftAddr, moved.NameFor(j.core.Self, j.core.Config.RaftAddr)))
		failure, err := j.tryToJoin(ctx, plan.members, plan.lineage, req)
		switch {
		case errors.As(err, new(*joinRefusedError)):
			return false, "", j.explainRefusal(ctx, plan.members, err)
		case err != nil:
			return false, "", err
		case failure != nil:
			return false, j.joinWait(plan.clusterID, "empty", j.failures(peers), failure), nil
		}
		return true, "", j.locations.merge(moved, nil)
	}
	return false, plan.waitFor, nil
}

// recordFounder persists that this node is a founder of the cluster.
func (j *Joiner) recordFounder(plan bootstrapPlan) error {
	i := slices.IndexFunc(plan.founders, func(m identity.Member) bool { return m.Node == j.core.Self })
	j.core.Logger.Info("cluster formed", "cluster", plan.clusterID)
	return j.UpdateIdentity(func(n *identity.Identity) {
		n.ClusterID, n.Founders, n.Incarnations, n.Replica = plan.clusterID, plan.founders, plan.incarnations, base.ReplicaID(i+1)
	})
}

// UpdateIdentity changes and persists the node's identity.
func (j *Joiner) UpdateIdentity(change func(n *identity.Identity)) error {
	return j.updateIdentityWith(change, func(*store.Tx) error { return nil })
}

// updateIdentityWith is updateIdentity with further writes in the same store transaction.
func (j *Joiner) updateIdentityWith(change func(n *identity.Identity), more func(tx *store.Tx) error) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	next := j.identity
	next.RaftAddr = j.core.Name()
	change(&next)
	err := j.core.Store.Update(func(tx *store.Tx) error {
		if err := more(tx); err != nil {
			return err
		}
		return next.Save(tx)
	})
	if err != nil {
		return err
	}
	j.identity = next
	return nil
}

// setMetaReplica persists that the node has a new metadata replica, which joins the shard. Unlike
// updateIdentity it can be called on a running node, which reads the other fields without a lock.
func (j *Joiner) setMetaReplica(id base.ReplicaID) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	next := j.identity
	next.Replica, next.Founders = id, nil
	if err := j.core.Store.Update(next.Save); err != nil {
		return err
	}
	j.identity.Replica, j.identity.Founders = id, nil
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

// tryToJoin asks the nodes of a cluster to add this one. It fills in req.Broker and req.Addr. If no
// node has added it but a retry may succeed, failure has the reason. If both results are nil, the node has joined.
func (j *Joiner) tryToJoin(ctx context.Context, others []identity.Member, of identity.Lineage, req Request) (failure, err error) {
	req.Broker, req.Addr = j.Registration(""), j.core.Config.RaftAddr
	if j.needsCredential() {
		req.Credential = clientauth.CredentialOf(j.core.Config.Access)
	}
	failure = errors.New("no member of the cluster is known")
	kind := rpc.KindJoin
	if len(req.Old) > 0 {
		kind = rpc.KindRebuild
	}
	for _, m := range others {
		r, err := rpc.Call[joinReply](ctx, j.core.Transport, m.RaftAddr, kind, req)
		var remote *multiraft.RemoteError
		switch {
		case errors.As(err, &remote) && remote.Code == rpc.CodeRejected:
			return nil, &base.SettingError{Err: &joinRefusedError{j.core.Self, remote.Message, err}}
		case isNotFenced(err):
			return err, nil
		case ctx.Err() != nil:
			return nil, fmt.Errorf("leat: node %d could not join its cluster: node %d at %s: %w", j.core.Self, m.Node, m.RaftAddr, ctx.Err())
		case err != nil:
			failure = fmt.Errorf("node %d: %s", m.Node, causeOf(err))
			continue
		case r.Lineage != of:
			failure = fmt.Errorf("node %d was left behind by a recovery", m.Node)
			continue
		}
		j.core.Logger.Info("cluster joined", "cluster", r.ClusterID)
		return nil, j.UpdateIdentity(func(n *identity.Identity) {
			n.ClusterID, n.Replica, n.Founders, n.Lineage, n.Rejoins = r.ClusterID, r.Replica, nil, r.Lineage, false
			n.JoinedThrough = others
			if n.Generation > 0 {
				n.Version = identity.VersionForced
			}
		})
	}
	return failure, nil
}

// InitMetadata proposes the first metadata command of a new cluster.
func (j *Joiner) InitMetadata(ctx context.Context) error {
	if err := j.forgetLost(ctx); err != nil {
		return err
	}
	var founders []raftmeta.NodeID
	for _, m := range j.Founders() {
		founders = append(founders, m.Node)
	}
	if len(founders) == 0 {
		return nil
	}
	if done, err := j.bootstrapWith(ctx); done || err != nil {
		return err
	}
	_, _, err := j.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if img.ClusterID() != "" {
			return nil, nil
		}
		cfg := &j.core.Config
		first := raftmeta.Bootstrap{ClusterID: j.identity.ClusterID, Founders: founders, ShardsPerFactor: cfg.ShardsPerFactor, DefaultReplicationFactor: cfg.ReplicationFactor}
		grows := len(founders) == 1 && cfg.GrowTo > cfg.ReplicationFactor && !cfg.LowestVersion
		if !grows {
			return &first, nil
		}
		first.DefaultReplicationFactor = cfg.GrowTo // as for a standalone Log without topics
		return &raftmeta.Found{Bootstrap: first, MetadataVersion: raftmeta.MetadataV3, FirstShard: img.NextShard()}, nil
	})
	if err != nil || !j.foundsLatest {
		return err
	}
	// A new cluster has no release to roll back to.
	_, _, err = j.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if img.Settings().MetadataVersion >= raftmeta.MetadataVersionMax {
			return nil, nil
		}
		return &raftmeta.SetClusterSetting{Setting: raftmeta.SettingMetadataVersion, Value: uint64(raftmeta.MetadataVersionMax)}, nil
	})
	if errors.Is(err, raftmeta.UnsupportedVersion) { // an older node has joined meanwhile
		return nil
	}
	return err
}

// forgetLost proposes the pending Forget command, if there is one.
func (j *Joiner) forgetLost(ctx context.Context) error {
	forget, err := recovery.Pending[*raftmeta.Forget](j.core.Store, recovery.ForgetSetting)
	if forget == nil {
		return err
	}
	_, _, err = j.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		if forget.Done(img) {
			return nil, nil
		}
		return forget, nil
	})
	if err != nil {
		return fmt.Errorf("leat: node %d: recovering without %s: %w", j.core.Self, recovery.NodeList(forget.Nodes), err)
	}
	if err := j.core.Store.Update(func(tx *store.Tx) error { return tx.Delete(recovery.ForgetSetting) }); err != nil {
		return err
	}
	j.recovering.Store(false)
	j.core.Logger.Warn("cluster recovered from quorum loss", "lost", forget.Nodes)
	return nil
}
