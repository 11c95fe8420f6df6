package join

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// Address changes. Raft memberships and the metadata hold each node's Raft name, and the transport
// resolves it for every connection. The table that it uses is spread by RPCs, because Raft cannot run
// until a quorum knows it. A node announces its location only after its directory has been found
// current, so a stale copy never attracts the node's traffic.
//
// A directory at a new address may be a copy whose original still runs, out of reach. The original
// could form a quorum of some shard with any one peer, so the node starts Raft only once every peer
// has stored the new location and sends nothing to the former one.

// locator holds the locations of the nodes that have moved, and announces this node's.
type locator struct {
	core   *core.Core
	joiner *Joiner
	// former is the address of this node's previous start, or "" if it is unchanged.
	former string
	// loaded is this node's stored location, if any. It stays the stored one until claimed is set, so
	// a move that is interrupted starts over.
	loaded  identity.Location
	name    string // this node's Raft name, if it has moved
	claimed atomic.Bool
	// awaited lists the peers that must accept the move. It and waits are owned by Open.
	awaited []base.NodeID
	waits   waitLog

	table   atomic.Pointer[identity.Locations] // replaced, never modified
	own     atomic.Pointer[identity.Location]  // nil until claim
	changed engine.Broadcast                   // fires when table is replaced

	updating base.WaitMutex
	saved    *identity.Locations // the table that was stored last; guarded by updating
}

// locateRequest announces the sender's location and those that it knows.
type locateRequest struct {
	Own   identity.Location  `json:"own"`
	Known identity.Locations `json:"known"`
}

// locateReply has the locations that the responding node knows.
type locateReply struct {
	Node  base.NodeID        `json:"node"`
	Known identity.Locations `json:"known"`
	// Last is the known age of the sender's latest directory.
	Last age `json:"last,omitzero"`
}

// load reads the table. A node that has moved cannot know whether its peers have too, so it assumes
// that they are where its seeds say.
func (l *locator) load() error {
	table, err := identity.LoadLocations(l.core.Store)
	if err != nil {
		return err
	}
	l.table.Store(&table)
	l.waits.clock = l.core.Clock
	l.loaded = table[l.core.Self]
	last := table.Resolve(l.joiner.identity.RaftAddr)
	if last == "" || last == l.core.Config.RaftAddr {
		return nil
	}
	l.former, l.name = last, l.joiner.identity.RaftAddr
	for _, m := range l.joiner.OtherSeeds() {
		removed := len(l.joiner.known) > 0 && !l.joiner.isKnownPeer(m.Node)
		if seed := l.joiner.seeds[uint64(m.Node)]; seed != "" && !removed && seed != cmp.Or(table[m.Node].Addr, m.RaftAddr) {
			table[m.Node] = identity.Location{Node: m.Node, Name: m.RaftAddr, Addr: seed, Age: table[m.Node].Age, Assumed: true}
		}
	}
	return nil
}

// all returns the table, which must not be modified.
func (l *locator) all() identity.Locations {
	if table := l.table.Load(); table != nil {
		return *table
	}
	return identity.Locations{}
}

func (l *locator) resolve(name string) string {
	if l.former != "" && name == l.name && !l.claimed.Load() {
		return l.former // for checkVacated
	}
	return l.all().Resolve(name)
}

// needsAll reports whether this node has moved, and the operator has not asserted that it is stopped
// at its former address.
func (l *locator) needsAll() bool { return l.former != "" && l.former != l.core.Config.MovedFrom }

func (l *locator) verify(name string, node base.NodeID) error { return l.all().Verify(name, node) }

// merge adds the locations that a peer knows, and the peer's own if it is not nil. It stores nothing
// before claim, so that checking a directory does not change it.
func (l *locator) merge(known identity.Locations, sender *identity.Location) error {
	if len(known) == 0 && sender == nil {
		return nil
	}
	l.updating.Lock()
	defer l.updating.Unlock()
	old, own := l.all(), l.own.Load()
	next := maps.Clone(old)
	for _, at := range known {
		next.Learn(at)
	}
	if sender != nil {
		next.Confirm(*sender)
	}
	if own != nil {
		next.Confirm(*own)
	}
	if maps.Equal(old, next) {
		return nil
	}
	l.table.Store(&next)
	l.changed.Fire()
	for node, at := range next {
		if node != l.core.Self && (at.Addr != old[node].Addr || at.Name != old[node].Name) {
			l.core.Logger.Info("peer address changed", "peer", node, "addr", at.Addr)
			l.core.Transport.Reconnect(node)
		}
	}
	if own == nil {
		return nil
	}
	return l.saveLocked()
}

// save makes the table durable.
func (l *locator) save() error {
	l.updating.Lock()
	defer l.updating.Unlock()
	return l.saveLocked()
}

func (l *locator) saveLocked() error {
	table := l.table.Load()
	if table == l.saved || len(*table) == 0 {
		return nil
	}
	stored := maps.Clone(*table)
	if !l.claimed.Load() {
		delete(stored, l.core.Self)
		if l.loaded.Node != 0 {
			stored[l.core.Self] = l.loaded
		}
	}
	if err := l.core.Store.Update(stored.Save); err != nil {
		return err
	}
	l.saved = table
	return nil
}

// learnFrom merges the locations in a response, if it comes from a member of this node's cluster.
func (l *locator) learnFrom(r *helloReply) error {
	l.joiner.mu.Lock()
	member := r.ClusterID != "" && r.ClusterID == l.joiner.identity.ClusterID && r.Lineage == l.joiner.identity.Lineage
	l.joiner.mu.Unlock()
	if !member {
		return nil
	}
	return l.merge(r.Locations, nil)
}

// lastAge returns the age at which this node is known to have started last, if it has ever moved.
func (l *locator) lastAge() age { return age{Age: l.all()[l.core.Self].Age} }

// checkVacated returns an error if this node has moved but still runs at its former address. One of
// the two directories is then a copy, which the ages do not reveal while it is recent.
func (l *locator) checkVacated(ctx context.Context) error {
	if l.former == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	r, err := rpc.Call[helloReply](ctx, l.core.Transport, l.core.Name(), rpc.KindHello, l.joiner.hello())
	if err == nil && r.Node == l.core.Self && r.ClusterID == l.joiner.identity.ClusterID && !bytes.Equal(r.Incarnation, l.joiner.incarnation[:]) {
		return &engine.DirectoryError{Dir: l.core.Dir, Rule: fmt.Sprintf("node %d cannot move to %s because it is still running at %s, with a copy of this directory; "+
			"stop it there, and move its directory",
			l.core.Self, l.core.Config.RaftAddr, l.former)}
	}
	return nil
}

// claim records that this node runs at its configured address, once the awaited peers have accepted
// that. The directory's age must have been advanced for this start.
func (l *locator) claim(ctx context.Context) error {
	own := identity.Location{Node: l.core.Self, Name: l.core.Name(), Addr: l.core.Config.RaftAddr, Age: l.joiner.Ages.Own().Age}
	l.own.Store(&own)
	if err := l.merge(nil, &own); err != nil {
		return err
	}
	if err := l.awaitAccepted(ctx, own); err != nil {
		return err
	}
	if l.former != "" {
		l.core.Logger.Info("address changed", "from", l.former, "to", own.Addr)
	}
	l.updating.Lock()
	defer l.updating.Unlock()
	l.claimed.Store(true)
	l.saved = nil
	return l.saveLocked()
}

// awaitAccepted sends this node's location to the awaited peers until all have stored it.
func (l *locator) awaitAccepted(ctx context.Context, own identity.Location) error {
	pause := base.NewBackoff(l.core.Clock, 50*time.Millisecond, time.Second)
	for len(l.awaited) > 0 {
		accepted := l.sendTo(ctx, func(node base.NodeID) bool { return slices.Contains(l.awaited, node) })
		if l.all()[l.core.Self] != own || l.joiner.Ages.highest() > own.Age {
			return &engine.DirectoryError{Dir: l.core.Dir, Rule: fmt.Sprintf("node %d cannot move to %s because it has since run with another copy of this directory; "+
				"start the node with its most recent directory", l.core.Self, own.Addr)}
		}
		l.awaited = slices.DeleteFunc(l.awaited, func(node base.NodeID) bool { return slices.Contains(accepted, node) })
		if len(l.awaited) == 0 {
			break
		}
		if err := l.waitFor(ctx, l.awaited, nil, pause, nil); err != nil {
			return err
		}
		if err := l.checkVacated(ctx); err != nil {
			return err
		}
	}
	return nil
}

// waitFor reports the peers that hold up this node's move, and pauses before the next attempt.
func (l *locator) waitFor(ctx context.Context, missing []base.NodeID, responses []helloResult, pause *base.Backoff, early <-chan struct{}) error {
	why := fmt.Errorf("no response from %s; check that the seeds list the addresses at which the peers in cluster %q run now; "+
		"if a peer is permanently down or has lost its directory, make sure that node %d is stopped at %s and set MovedFrom (--moved-from) to that address",
		l.joiner.describe(missing, responses), l.joiner.identity.ClusterID, l.core.Self, l.former)
	if l.waits.due(why.Error()) {
		statelog.Waiting(l.core.Logger, slog.LevelInfo, "waiting for all peers to accept the new address", "missing", missing, "err", why)
	}
	if err := pause.Wait(ctx, early); err != nil {
		return fmt.Errorf("leat: node %d needs all peers to accept its new address: %w: %w", l.core.Self, why, err)
	}
	return nil
}

// serveLocate responds once the locations are durable, because the sender relies on that.
func (l *locator) serveLocate(_ context.Context, req locateRequest) (locateReply, error) {
	if err := l.merge(req.Known, &req.Own); err != nil {
		return locateReply{}, err
	}
	return locateReply{l.core.Self, l.all(), l.joiner.Ages.Known(req.Own.Node)}, l.save()
}

// announce sends the table to every peer until the node closes: when it changes, and again after a
// SessionTimeout, because a peer whose directory was restored may be unable to find any node. It stops
// the node if a copy of its directory has started elsewhere.
func (l *locator) announce() {
	own := *l.own.Load()
	ctx, cancel := context.WithCancel(l.core.Ctx)
	defer cancel()
	defer context.AfterFunc(l.core.Failing, cancel)()
	sent := make(map[base.NodeID]*identity.Locations) // the last table that each node has accepted
	sentSince := l.core.Clock.Now()
	retry := base.NewBackoff(l.core.Clock, 50*time.Millisecond, l.core.Config.HeartbeatInterval)
	idle := base.NewBackoff(l.core.Clock, l.core.Config.SessionTimeout, l.core.Config.SessionTimeout)
	for ctx.Err() == nil {
		changed, table := l.changed.Next(), l.table.Load()
		if at, ok := (*table)[l.core.Self]; ok && at != own {
			l.core.Raft.Fail(fmt.Errorf("%w: node %d was started at %s with another directory", base.ErrAddressConflict, l.core.Self, at.Addr))
			return
		}
		due := func(node base.NodeID) bool {
			b := l.core.Machine.Image().Broker(node)
			return len(*table) > 0 && sent[node] != table && (b == nil || !b.Removed)
		}
		for _, node := range l.sendTo(ctx, due) {
			sent[node] = table
		}
		pause := idle
		if slices.ContainsFunc(l.joiner.OtherSeeds(), func(m identity.Member) bool { return due(m.Node) }) {
			pause = retry
		} else {
			retry.Reset()
		}
		_ = pause.Wait(ctx, changed) // the loop checks ctx
		if now := l.core.Clock.Now(); now.Sub(sentSince) >= l.core.Config.SessionTimeout {
			clear(sent)
			sentSince = now
		}
	}
}

// sendTo sends the table to the chosen peers, and returns those that have stored it.
func (l *locator) sendTo(ctx context.Context, chosen func(base.NodeID) bool) (accepted []base.NodeID) {
	req := locateRequest{*l.own.Load(), l.all()}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, m := range l.joiner.OtherSeeds() {
		if !chosen(m.Node) {
			continue
		}
		calls.Go(func() {
			if err := l.send(ctx, m, req); err != nil {
				l.core.Logger.Debug("announcing addresses failed", "peer", m.Node, "err", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			accepted = append(accepted, m.Node)
		})
	}
	calls.Wait()
	return accepted
}

func (l *locator) send(ctx context.Context, to identity.Member, req locateRequest) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	r, err := rpc.Call[locateReply](ctx, l.core.Transport, to.RaftAddr, rpc.KindLocate, req)
	if err != nil {
		return err
	}
	l.joiner.Ages.observeOwn(r.Last)
	if err := l.merge(r.Known, nil); err != nil || r.Node == to.Node {
		return err
	}
	return fmt.Errorf("node %d responded", r.Node)
}

// takeClientAddr makes the node that is registered with this node's client address release it, once
// that node is fenced and unless it responds. When nodes exchange addresses, none could register otherwise. It reports
// whether the registration should be retried.
func (j *Joiner) takeClientAddr(ctx context.Context) (retry bool, err error) {
	if err := j.core.Configs.RefreshConfigs(ctx); err != nil {
		return false, err
	}
	_, _, err = j.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		own := img.Broker(j.core.Self)
		retry = own != nil && own.RaftAddr == j.core.Name()
		if !retry {
			return nil, nil // a new node must have addresses of its own
		}
		for b := range img.Brokers() {
			if b.ID == j.core.Self || b.ClientAddr != j.core.Config.ClientAddr {
				continue
			}
			retry = !j.runs(ctx, b)
			if !retry {
				break
			}
			if !b.Fenced {
				j.core.Faults.Repeated(slog.LevelInfo, "client address", fmt.Errorf("node %d is registered at %s", b.ID, b.ClientAddr),
					"waiting for the node with this client address to be fenced", "peer", b.ID)
				break
			}
			if raise, err := raftmeta.PlanVersion(img, raftmeta.MetadataV6); raise != nil || err != nil {
				return raise, err
			}
			j.core.Logger.Warn("taking over the client address of a node that is not running", "peer", b.ID, "addr", b.ClientAddr)
			return &raftmeta.ReleaseAddress{BrokerEpoch: raftmeta.BrokerEpoch{Node: b.ID, Epoch: b.Epoch}}, nil
		}
		return nil, nil
	})
	if errors.Is(err, raftmeta.StaleEpoch) { // the node has just registered again
		return true, nil
	}
	return retry && err == nil, err
}

// CheckAddrKept stops this node if another has taken over its client address while it was fenced and
// unreachable. Its registration has then ended.
func (j *Joiner) CheckAddrKept(img *raftmeta.Image) {
	b, epoch := img.Broker(j.core.Self), j.core.Epoch()
	if b != nil && epoch > 0 && b.Incarnation == j.incarnation && uint64(b.Epoch) > epoch {
		j.core.Raft.Fail(fmt.Errorf("%w: another node took over client address %s while node %d was fenced; give each node its own address and restart this one",
			base.ErrAddressConflict, j.core.Config.ClientAddr, j.core.Self))
	}
}
