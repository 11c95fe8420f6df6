package join

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Stale data directory detection. Each directory has an age: a counter that is incremented at every
// start and every minute, persisted, and only then announced to other nodes. Before starting Raft,
// a node asks its peers for the age they last saw. If that is higher than its own, the directory is
// stale: it has lost votes and entries, and using it could lose acknowledged records. The node then
// rejoins as if its directory were empty.

const (
	// agesSetting stores the ages of this directory and the peers' directories, as JSON.
	agesSetting = "cluster-ages"
	// AgeInterval is the time between age increments.
	AgeInterval = time.Minute
	// ageFanout is how many peers a periodic increment is announced to, round-robin if there are more.
	ageFanout = raftmeta.MetadataVotersMax - 1
	// ageTimeout bounds the wait for those peers.
	ageTimeout = 2 * time.Second
	// NewDirectoryAgeGap is the minimum by which a node's new directory exceeds the age of its
	// previous one, whose last increments may not have reached every peer.
	NewDirectoryAgeGap = 1 << 20
)

// age identifies a node's directory and its age.
type age struct {
	Directory []byte `json:"directory,omitempty"`
	Age       uint64 `json:"age,omitempty"`
}

// Outdates reports whether own is stale, given that a peer knows age a for the node. A directory
// without an age is new, or was used by a version that predates ages.
func (a age) Outdates(own age) bool {
	return a.Age > own.Age && (own.Age > 0 || bytes.Equal(a.Directory, own.Directory))
}

// ageRequest announces the age of the sender's directory.
type ageRequest struct {
	Node base.NodeID `json:"node"`
	age
	// Opened is set by a starting node. The receiver persists the age immediately; periodic
	// increments are persisted with the receiver's own.
	Opened bool `json:"opened,omitempty"`
}

// ageTable holds the known directory ages, and advances and announces this node's.
type ageTable struct {
	core   *core.Core
	joiner *Joiner

	saving sync.Mutex // acquired before mu, which is never held during I/O
	mu     sync.Mutex
	by     map[base.NodeID]age // latest directory of each node, including this one
	// heard is the highest age that peers have reported for this node.
	heard    uint64
	rotation int // round-robin position for announcements
	// contacts holds the addresses of nodes that contacted this node before it started Raft,
	// because all peers that it knows may have been replaced. It is nil once Raft has started.
	contacts map[base.NodeID]string
	changed  engine.Broadcast // fires when contacts changes
	// staleDirs maps each peer with a stale directory to the directory id that the metadata has for
	// it.
	staleDirs map[base.NodeID]raftmeta.Directory
}

// contactsMax bounds ageTable.contacts.
const contactsMax = 16

func (t *ageTable) load() error {
	t.by, t.contacts = make(map[base.NodeID]age), make(map[base.NodeID]string)
	v, ok, err := t.core.Store.Get(agesSetting)
	if err != nil || !ok {
		return err
	}
	if err := json.Unmarshal(v, &t.by); err != nil {
		return fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, agesSetting, err)
	}
	t.observeOwn(t.Known(t.core.Self)) // may be the age of the directory that this one replaced
	return nil
}

// save persists the table with a new age for node. The in-memory table changes only once that is
// durable.
func (t *ageTable) save(node base.NodeID, a age) error {
	t.saving.Lock()
	defer t.saving.Unlock()
	t.mu.Lock()
	next := maps.Clone(t.by)
	t.mu.Unlock()
	next[node] = a
	v, err := json.Marshal(next)
	if err == nil {
		err = t.core.Store.Update(func(tx *store.Tx) error { return tx.Set(agesSetting, v) })
	}
	if err == nil {
		t.Learn(node, a)
	}
	return err
}

// Learn merges a into the table and returns the resulting age of node's directory.
func (t *ageTable) Learn(node base.NodeID, a age) age {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.by[node].Age < a.Age {
		t.by[node] = a
	}
	return t.by[node]
}

// Own returns the age of this directory, 0 before the first increment.
func (t *ageTable) Own() age {
	t.joiner.mu.Lock()
	own := age{Directory: t.joiner.identity.Directory}
	t.joiner.mu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if last := t.by[t.core.Self]; bytes.Equal(last.Directory, own.Directory) {
		own.Age = last.Age
	}
	return own
}

// Known returns the known age of node's latest directory.
func (t *ageTable) Known(node base.NodeID) age {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.by[node]
}

// observeOwn records the age that a peer reported for this node.
func (t *ageTable) observeOwn(a age) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heard = max(t.heard, a.Age)
}

// serveAge records the age of a peer's directory and returns the highest age known for that peer.
func (t *ageTable) serveAge(_ context.Context, req ageRequest) (age, error) {
	if req.Node == t.core.Self || t.Known(req.Node).Age >= req.Age {
		return t.Known(req.Node), nil
	}
	if req.Opened {
		// If the node's name now has another IP address, nothing else would end the connections to
		// its previous process for minutes.
		t.core.Transport.Reconnect(req.Node)
		if err := t.save(req.Node, req.age); err != nil {
			return age{}, err
		}
	}
	return t.Learn(req.Node, req.age), nil
}

// Advance increments the directory's age and announces it once it is durable. A peer that misses
// the announcement receives a later one. The age passes that of a previous directory, but never that of
// a successor, which would become stale.
func (t *ageTable) Advance(ctx context.Context, opened bool) error {
	for used := t.Own().Age > 0; ; {
		own := t.Own()
		heard := t.highest()
		switch {
		case opened && used && heard > own.Age+NewDirectoryAgeGap/2: // from a peer that responded too late for checkNotStale
			return &engine.DirectoryError{Dir: t.core.Dir, Rule: fmt.Sprintf("data directory is stale: node %d has since run with another one; "+
				"start the node with its most recent directory", t.core.Self)}
		case !opened && heard > own.Age && !t.joiner.confirmDirectory(ctx):
			return nil
		}
		// Only a founder can be sure that it has no previous directory. The first founder announces its age to peers that
		// are still starting, so for a minute its successor hears of none.
		mayReplace := heard > 0 || len(t.joiner.Founders()) == 0
		if next := heard + 1; own.Age == 0 && mayReplace {
			own.Age = next + NewDirectoryAgeGap
		} else {
			own.Age = max(own.Age+1, next)
		}
		if err := t.save(t.core.Self, own); err != nil {
			return err
		}
		t.announce(ctx, ageRequest{Node: t.core.Self, age: own, Opened: opened})
		if t.highest() <= own.Age { // otherwise a peer has just revealed the previous directory's age
			return nil
		}
	}
}

func (t *ageTable) announce(ctx context.Context, req ageRequest) {
	ctx, cancel := context.WithTimeout(ctx, ageTimeout)
	defer cancel()
	others := t.joiner.OtherSeeds()
	n := len(others)
	if !req.Opened {
		n = min(n, ageFanout)
	}
	var wg sync.WaitGroup
	for range n {
		t.rotation++
		m := others[t.rotation%len(others)]
		wg.Go(func() {
			known, err := rpc.Call[age](ctx, t.core.Transport, m.RaftAddr, rpc.KindAge, req)
			if err != nil {
				t.core.Logger.Debug("announcing directory age failed", "peer", m.Node, "err", err)
				return
			}
			t.observeOwn(known)
		})
	}
	wg.Wait()
}

// highest returns the highest age that peers have reported for this node.
func (t *ageTable) highest() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heard
}

// noteStale records nodes with stale directories and returns all such nodes known. A node whose
// rebuild was rejected because of the others still counts after it stops.
func (t *ageTable) noteStale(img *raftmeta.Image, nodes []base.NodeID) (all []base.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.staleDirs == nil {
		t.staleDirs = make(map[base.NodeID]raftmeta.Directory)
	}
	for _, n := range nodes {
		if known := img.Broker(n); known != nil {
			t.staleDirs[n] = known.Directory
		}
	}
	for n, directory := range t.staleDirs {
		if known := img.Broker(n); known != nil && known.Directory == directory { // otherwise the node has been rebuilt
			all = append(all, n)
		}
	}
	return all
}

// forgetStale is called for a node that may be starting with a different directory.
func (t *ageTable) forgetStale(node base.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.staleDirs, node)
}

// AdvanceLoop calls advance periodically until the node closes.
func (t *ageTable) AdvanceLoop() {
	timer := t.core.Clock.NewTimer(AgeInterval)
	defer timer.Stop()
	for {
		select {
		case <-timer.C():
		case <-t.core.Failing.Done():
			return
		case <-t.core.Ctx.Done():
			return
		}
		if err := t.Advance(t.core.Ctx, false); err != nil && t.core.Ctx.Err() == nil {
			t.core.Logger.Debug("storing directory age failed", "err", err) // the disk has failed
		}
		timer.Reset(AgeInterval)
	}
}

// noteContact records a node of this cluster that has contacted this node.
func (t *ageTable) noteContact(node base.NodeID, addr string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, known := t.contacts[node]; t.contacts == nil || known || len(t.contacts) == contactsMax || node == t.core.Self {
		return
	}
	t.contacts[node] = addr
	t.changed.Fire()
}

// contactAddrs returns the nodes recorded by noteContact.
func (t *ageTable) contactAddrs() map[base.NodeID]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.contacts)
}

// stopContacts disables noteContact.
func (t *ageTable) stopContacts() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.contacts = nil
}

// othersNeeded returns how many peers a node needs to form a metadata quorum in a cluster of the
// given size.
func othersNeeded(nodes int) int {
	voters := min(nodes, raftmeta.MetadataVotersMax)
	if voters == 4 {
		voters = 3
	}
	return voters / 2
}

// checkNotStale replaces a stale directory or a corrupt metadata replica, and returns an error if the node cannot use
// the directory. It retries until enough peers have responded to form a quorum with this node, which the node
// needs anyway. The responses do not involve Raft, so all nodes can check at the same time.
//
// A node that has moved waits for all peers. Until then it announces nothing, so a copy that is
// started in a partition, or with the config of another cluster, does not disturb the original.
func (j *Joiner) checkNotStale(ctx context.Context) error {
	moves, corruption := &j.locations, j.checkMetaFiles(j.MetaReplica())
	if err := j.core.StoreFailure(); err != nil {
		return err // a salvage may restore the file
	}
	pause := base.NewBackoff(j.core.Clock, 50*time.Millisecond, time.Second)
	log := waitLog{clock: j.core.Clock}
	for {
		met := j.Ages.changed.Next()
		there, err := j.queryPeers(ctx)
		j.warnOfForeignSeeds(there.responses)
		if err == nil {
			err = moves.checkVacated(ctx)
		}
		switch {
		case err != nil:
			return err
		case moves.needsAll() && len(there.absent) > 0:
			if err := moves.waitFor(ctx, there.absent, there.responses, pause, met); err != nil {
				return err
			}
			continue
		case corruption != nil && len(j.OtherSeeds())-len(there.old) <= there.needed:
			return j.unrepaired(corruption, j.tooFewPeers())
		case there.outdated:
			return j.rebuildStale(ctx, there) // with new replicas, which share no vote with another copy
		case there.answered >= there.needed:
			if moves.needsAll() {
				moves.awaited = there.members
			}
			if corruption != nil {
				return j.replaceCorrupt(ctx, there, corruption)
			}
			return nil
		}
		why := j.peersWait(there)
		if log.due(why.Error()) {
			statelog.Waiting(j.core.Logger, slog.LevelInfo, "waiting for peers to confirm that the data directory is not stale", "answered", there.answered, "needed", there.needed, "missing", there.absent, "err", why)
		}
		if err := pause.Wait(ctx, met); err != nil {
			return fmt.Errorf("leat: node %d needs %d peers to confirm that its data directory is not stale, and %d responded: %w: %w", j.core.Self, there.needed, there.answered, why, err)
		}
	}
}

func (j *Joiner) rebuildStale(ctx context.Context, there startupCheck) error {
	j.core.Logger.Warn("stale data directory; rebuilding all replicas from other nodes")
	err := j.rebuild(ctx, there, "stale")
	if rejected := new(joinRefusedError); errors.As(err, &rejected) {
		return &engine.DirectoryError{Dir: j.core.Dir, Rule: fmt.Sprintf("data directory is stale, and node %d cannot rebuild its replicas: %s. Nothing was changed. Start "+
			"the node with its most recent directory, or see docs/how-to/disaster-recovery.md under \"Stale data directories\"", j.core.Self, strings.TrimPrefix(rejected.text, "raftmeta: "))}
	}
	return err
}

// rebuild rejoins this node, whose directory is "stale" or "corrupt", as if the directory were empty. Nothing
// changes locally until the cluster accepts the request, which it rejects if a shard would lose its
// quorum. The old data is then removed like that of any replica that has left the node.
func (j *Joiner) rebuild(ctx context.Context, there startupCheck, condition string) error {
	j.outdated.Store(true)
	defer j.outdated.Store(false)
	j.mu.Lock()
	j.identity.Directory = identity.NewDirectory()
	of := j.identity.Lineage
	j.mu.Unlock()
	pause := base.NewBackoff(j.core.Clock, 50*time.Millisecond, time.Second)
	log := waitLog{clock: j.core.Clock}
	for {
		failure, err := j.tryToJoin(ctx, j.OtherSeeds(), of, Request{Old: append(there.old, j.core.Self)})
		if failure == nil {
			return err
		}
		waiting := j.joinWait(j.identity.ClusterID, condition, j.describe(there.absent, there.responses), failure)
		if log.due(waiting) {
			statelog.Waiting(j.core.Logger, slog.LevelInfo, "waiting to join the cluster", "for", waiting)
		}
		if err := pause.Wait(ctx, nil); err != nil {
			return fmt.Errorf("leat: node %d has a %s data directory and could not rejoin; was waiting for %s: %w", j.core.Self, condition, waiting, err)
		}
		there, err = j.queryPeers(ctx)
		if err != nil {
			return err
		}
	}
}
