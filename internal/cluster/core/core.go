package core

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Core is what the components of a node share. Its exported fields are read-only.
type Core struct {
	Self   base.NodeID
	Config Config
	Host   engine.Host
	Store  *store.Store
	Dir    string
	Clock  base.Clock
	Guard  *clockguard.Guard
	Logger *slog.Logger
	Faults *statelog.Log // ongoing faults

	Machine     *raftmeta.Machine // the local copy of the metadata
	Configs     *Configs
	Leaders     routing.Leaders
	Floors      routing.Floors
	Eligibility eligibility.Current // what each node may do
	Shards      ShardTable[*Shard]  // the running local replicas

	Abandoned Abandoned

	// These are nil until Listen, StartRaft and StartPeers.
	Traffic   *Traffic
	Transport *multiraft.Transport
	Raft      *multiraft.Node
	Peers     *peer.Pool

	// Ctx is canceled when the node closes.
	Ctx context.Context
	// Changing is canceled when the Log begins to close, so that calls that wait for other nodes do
	// not delay it.
	Changing context.Context
	// Failing is canceled when replication has failed and stopped.
	Failing                  context.Context
	cancel, endChanges, fail context.CancelFunc

	hooks    Hooks
	handlers map[uint8]registeredHandler

	awaits *CallLimit // of propagateTo

	table    topicTable
	Adopting base.WaitMutex
	// roles is the event of RolesChanged.
	roles engine.Broadcast

	meta  atomic.Pointer[multiraft.MetaShard]
	epoch atomic.Uint64 // broker epoch; 0 before registration
	// registered is closed by SetEpoch.
	registered chan struct{}
	seedNext   atomic.Uint32
	serving    atomic.Bool // the node accepts client requests
	// leaderChanges counts leader changes of the local shards.
	leaderChanges atomic.Int64
}

// Hooks are the core's calls to the components above it.
type Hooks struct {
	// Founders returns the nodes that bootstrapped the cluster, if this node is one of them.
	Founders func() []identity.Member
	// Seeds returns the peers that are known without the metadata.
	Seeds func() []identity.Member
	// RaftName returns the Raft name of a node that neither the metadata nor Founders has, or "".
	RaftName func(base.NodeID) string
	// Contacted is called for each call from a member of the cluster.
	Contacted func(node base.NodeID, addr string)
	// Elected is called when this node has become the leader of a shard. It must not block.
	Elected func()
	// ForPlanning adds to an image the inputs of plans that are not metadata.
	ForPlanning func(*raftmeta.Image) *raftmeta.Image
	// Handle returns the engine's handle for a new partition. The handle must embed p.
	Handle func(p *Partition) engine.Partition
}

// New returns a core that has started nothing.
func New(host engine.Host, m local.Machine, cfg Config) *Core {
	c := &Core{
		Self: base.NodeID(cfg.NodeID), Config: cfg, Host: host,
		Store: m.Store, Dir: m.Dir, Clock: m.Clock, Guard: m.Guard, Logger: m.Logger, Faults: statelog.New(m.Logger, m.Clock),
		Machine: raftmeta.NewMachineAt(cfg.Numbers), table: newTopicTable(),
		handlers: make(map[uint8]registeredHandler), registered: make(chan struct{}),
	}
	c.Configs, c.awaits = &Configs{core: c}, c.NewCallLimit()
	c.Leaders.Gone, c.Leaders.Changed = c.shardGone, c.roles.Fire
	c.Ctx, c.cancel = context.WithCancel(context.Background())
	c.Failing, c.fail = context.WithCancel(context.Background())
	c.Changing, c.endChanges = context.WithCancel(c.Ctx)
	c.Handle(rpc.KindAwait, rpc.ToMembers, rpc.JSONHandler(c.Await))
	c.Handle(rpc.KindPropose, rpc.ToMembers, c.servePropose)
	return c
}

// SetHooks must be called before Listen.
func (c *Core) SetHooks(h Hooks) { c.hooks = h }

// Epoch returns this node's broker epoch, or 0 before it has registered.
func (c *Core) Epoch() uint64 { return c.epoch.Load() }

// SetEpoch records this node's registration. It must be called only once.
func (c *Core) SetEpoch(epoch base.RaftIndex) {
	c.epoch.Store(uint64(epoch))
	close(c.registered)
}

// Registered returns a channel that is closed once this node has a broker epoch.
func (c *Core) Registered() <-chan struct{} { return c.registered }

// IsServing reports whether the node accepts client requests.
func (c *Core) IsServing() bool { return c.serving.Load() }

// SetServing sets the result of IsServing.
func (c *Core) SetServing(on bool) { c.serving.Store(on) }

// CollectMetrics fills in the metrics of replication.
func (c *Core) CollectMetrics(m *engine.ClusterMetrics) {
	m.NodeID, m.ShardReplicas, m.LeaderChanges = uint64(c.Self), len(c.Shards.All()), c.leaderChanges.Load()
	n := c.Raft.Counters()
	m.Proposals, m.ProposalsBusy, m.ProposalsDropped, m.ProposalsTimedOut = n.Proposals, n.Busy, n.Dropped, n.TimedOut
	m.SnapshotBytesSent, m.SnapshotBytesReceived = c.Transport.TransferredBytes()
	for _, t := range c.Transport.Transfers() {
		if t.Incoming && t.State == multiraft.TransferRunning {
			m.SnapshotBytesRemaining += max(0, t.Total-t.Bytes)
			m.SnapshotTimeRemaining = max(m.SnapshotTimeRemaining, t.Remaining)
		}
	}
}

// MetaShard returns the metadata Raft group, or nil before it has started.
func (c *Core) MetaShard() *multiraft.MetaShard { return c.meta.Load() }

// mapStoreError maps storetype.ErrClosed to engine.ErrClosed.
func mapStoreError(err error) error {
	if errors.Is(err, storetype.ErrClosed) {
		return engine.ErrClosed
	}
	return err
}

// RestartSessions is how many SessionTimeouts a restarting node may be absent.
const RestartSessions = 3

// ReportBlocked logs that an operation is blocked, once per distinct error. A nil error marks it as
// resolved.
func (c *Core) ReportBlocked(what string, err error) {
	if err == nil {
		c.Faults.End(what)
		return
	}
	c.Faults.Begin(slog.LevelWarn, what, err.Error(), err, what)
}

// May reports whether a node may do all of the given duties, according to the latest eligibility.Table.
func (c *Core) May(node base.NodeID, duties eligibility.Duty) bool {
	return c.Eligibility.Table().May(node, duties)
}

// Pace returns how slow the cluster is as a whole, according to the latest eligibility.Table.
func (c *Core) Pace() eligibility.Pace { return c.Eligibility.Table().Pace() }
