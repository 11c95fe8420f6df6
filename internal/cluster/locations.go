package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// Address changes. Raft memberships and the metadata hold each node's Raft name, and the transport
// resolves it for every connection. The table that it uses is spread by RPCs, because Raft cannot run
// until a quorum knows it. A node announces its location only after its directory has been found
// current, so a stale copy never attracts the node's traffic.

// locator holds the locations of the nodes that have moved, and announces this node's.
type locator struct {
	c *Node
	// former is the address of this node's previous start, or "" if it is unchanged.
	former string

	table   atomic.Pointer[identity.Locations] // replaced, never modified
	own     atomic.Pointer[identity.Location]  // nil until claim
	changed engine.Broadcast                   // fires when table is replaced

	updating base.WaitMutex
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
}

// load reads the table. A node that has moved cannot know whether its peers have too, so it assumes
// that they are where its seeds say.
func (l *locator) load() error {
	c := l.c
	table, err := identity.LoadLocations(c.store)
	if err != nil {
		return err
	}
	l.table.Store(&table)
	last := table.Resolve(c.identity.RaftAddr)
	if last == "" || last == c.cfg.RaftAddr {
		return nil
	}
	l.former = last
	for _, m := range c.otherSeeds() {
		removed := len(c.known) > 0 && !slices.ContainsFunc(c.known, func(p knownPeer) bool { return p.Node == m.Node })
		if seed := c.cfg.Seeds[uint64(m.Node)]; seed != "" && !removed && seed != cmp.Or(table[m.Node].Addr, m.RaftAddr) {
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

func (l *locator) resolve(name string) string { return l.all().Resolve(name) }

func (l *locator) verify(name string, node base.NodeID) error { return l.all().Verify(name, node) }

// name returns this node's Raft name.
func (c *Node) name() string { return c.transport.Addr() }

// merge adds the locations that a peer knows, and the peer's own if it is not nil. Nothing is stored
// before claim, so a directory that is rejected at startup stays unchanged.
func (l *locator) merge(known identity.Locations, sender *identity.Location) error {
	if len(known) == 0 && sender == nil {
		return nil
	}
	l.updating.Lock()
	defer l.updating.Unlock()
	c, old, own := l.c, l.all(), l.own.Load()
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
		if node != c.self && (at.Addr != old[node].Addr || at.Name != old[node].Name) {
			c.logger.Info("peer address changed", "peer", node, "addr", at.Addr)
			c.transport.Reconnect(node)
		}
	}
	if own == nil {
		return nil
	}
	return c.store.Update(next.Save)
}

// learnFrom merges the locations in a response, if it comes from a member of this node's cluster.
func (l *locator) learnFrom(r *helloReply) error {
	l.c.mu.Lock()
	member := r.ClusterID != "" && r.ClusterID == l.c.identity.ClusterID && r.Lineage == l.c.identity.Lineage
	l.c.mu.Unlock()
	if !member {
		return nil
	}
	return l.merge(r.Locations, nil)
}

// lastAge returns the age at which this node is known to have started last, if it has ever moved.
func (l *locator) lastAge() age { return age{Age: l.all()[l.c.self].Age} }

// checkVacated returns an error if this node has moved but still runs at its former address. One of
// the two directories is then a copy, which the ages do not reveal while it is recent.
func (l *locator) checkVacated(ctx context.Context) error {
	if l.former == "" {
		return nil
	}
	c := l.c
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	r, err := callJSON[helloReply](ctx, c.transport, c.name(), callHello, c.boot.hello())
	if err == nil && r.Node == c.self && r.ClusterID == c.identity.ClusterID && !bytes.Equal(r.Incarnation, c.incarnation[:]) {
		return &engine.DirectoryError{Dir: c.dir, Rule: fmt.Sprintf("node %d cannot move to %s because it is still running at %s, with a copy of this directory",
			c.self, c.cfg.RaftAddr, l.former)}
	}
	return nil
}

// claim records that this node runs at its configured address. The directory's age must have been
// advanced for this start.
func (l *locator) claim() error {
	c := l.c
	own := identity.Location{Node: c.self, Name: c.name(), Addr: c.cfg.RaftAddr, Age: c.ages.own().Age}
	l.own.Store(&own)
	if l.former != "" {
		c.logger.Info("address changed", "from", l.former, "to", own.Addr)
	}
	if err := l.merge(nil, &own); err != nil {
		return err
	}
	l.updating.Lock()
	defer l.updating.Unlock()
	if table := l.all(); len(table) > 0 { // with what was learned before
		return c.store.Update(table.Save)
	}
	return nil
}

func (l *locator) serveLocate(_ context.Context, req locateRequest) (locateReply, error) {
	err := l.merge(req.Known, &req.Own)
	return locateReply{l.c.self, l.all()}, err
}

// announce sends the table to every peer that does not have it yet, until the node closes. It stops
// the node if a copy of its directory has started elsewhere.
func (l *locator) announce() {
	c, own := l.c, *l.own.Load()
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	defer context.AfterFunc(c.failing, cancel)()
	var sent sync.Map // the last *identity.Locations that each node has accepted
	retry := base.NewBackoff(c.clock, 50*time.Millisecond, c.cfg.HeartbeatInterval)
	for ctx.Err() == nil {
		changed, table := l.changed.Next(), l.table.Load()
		if at, ok := (*table)[c.self]; ok && at != own {
			c.node.Fail(fmt.Errorf("node %d was started at %s with another directory", c.self, at.Addr))
			return
		}
		var pending atomic.Bool
		var calls sync.WaitGroup
		for _, m := range c.otherSeeds() {
			b := c.machine.Image().Broker(m.Node)
			if last, _ := sent.Load(m.Node); len(*table) == 0 || last == table || b != nil && b.Removed {
				continue
			}
			calls.Go(func() {
				if err := l.send(ctx, m, locateRequest{own, *table}); err != nil {
					c.logger.Debug("announcing addresses failed", "peer", m.Node, "err", err)
					pending.Store(true)
				} else {
					sent.Store(m.Node, table)
				}
			})
		}
		if calls.Wait(); pending.Load() {
			_ = retry.Wait(ctx, changed) // the loop checks ctx
			continue
		}
		retry.Reset()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (l *locator) send(ctx context.Context, to identity.Member, req locateRequest) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	r, err := callJSON[locateReply](ctx, l.c.transport, to.RaftAddr, callLocate, req)
	if err != nil {
		return err
	}
	if err := l.merge(r.Known, nil); err != nil || r.Node == to.Node {
		return err
	}
	return fmt.Errorf("node %d responded", r.Node)
}

// takeClientAddr makes the node that is registered with this node's client address release it, unless
// that node is running. When nodes exchange addresses, none could register otherwise. It reports
// whether the registration should be retried.
func (c *Node) takeClientAddr(ctx context.Context) (retry bool, err error) {
	if err := c.RefreshConfigs(ctx); err != nil {
		return false, err
	}
	_, _, err = c.changeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		own := img.Broker(c.self)
		if retry = own != nil && own.RaftAddr == c.name(); !retry {
			return nil, nil // a new node must have addresses of its own
		}
		for b := range img.Brokers() {
			if b.ID == c.self || b.ClientAddr != c.cfg.ClientAddr {
				continue
			}
			if retry = !c.boot.runs(ctx, b); !retry {
				break
			}
			if raise, err := raftmeta.PlanVersion(img, raftmeta.MetadataV6); raise != nil || err != nil {
				return raise, err
			}
			c.logger.Warn("taking over the client address of a node that is not running", "peer", b.ID, "addr", b.ClientAddr)
			return &raftmeta.ReleaseAddress{BrokerEpoch: raftmeta.BrokerEpoch{Node: b.ID, Epoch: b.Epoch}}, nil
		}
		return nil, nil
	})
	if errors.Is(err, raftmeta.StaleEpoch) { // the node has just registered again
		return true, nil
	}
	return retry && err == nil, err
}
