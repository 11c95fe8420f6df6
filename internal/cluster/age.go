package cluster

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// A directory has an age: a number that grows at each start and each minute, is stored, and only then told
// to other nodes. Before Raft starts, a node asks the others for the age that they know. If it is higher, the
// directory is an old copy: it has forgotten what it voted for and took, and with it the cluster could lose
// acknowledged records. So the node joins anew, as one with an empty directory does.

const (
	// agesSetting has the ages of this directory and of others, as JSON.
	agesSetting = "cluster-ages"
	// ageInterval is the time between two steps of an age.
	ageInterval = time.Minute
	// ageTold is how many other nodes are told of a step, in turn where there are more.
	ageTold = raftmeta.MetadataVotersMax - 1
	// ageTimeout bounds how long they are waited for.
	ageTimeout = 2 * time.Second
	// ageOfNext is how much older than the last directory of a node the next one is at least. Not everybody may
	// have heard of the last steps of that.
	ageOfNext = 1 << 20
)

// age is how old the directory of a node is.
type age struct {
	Directory []byte `json:"directory,omitempty"`
	Age       uint64 `json:"age,omitempty"`
}

// outdates tells whether a directory is an old copy, if this is known of its node. One without an age is new, or
// was used by a version that knew no ages.
func (a age) outdates(own age) bool {
	return a.Age > own.Age && (own.Age > 0 || bytes.Equal(a.Directory, own.Directory))
}

// ageRequest tells the age of the sender's directory.
type ageRequest struct {
	Node base.NodeID `json:"node"`
	age
	// Opened asks to store it at once: the steps of each minute are stored with the receiver's own.
	Opened bool `json:"opened,omitempty"`
}

// ageBook is what is known of the ages of directories.
type ageBook struct {
	saving sync.Mutex // before mu, which nobody has while the disk works
	mu     sync.Mutex
	by     map[base.NodeID]age // of the last directory of each node, this one's among them
	// heard is the highest age that others have known of this node.
	heard uint64
	turn  int // of the others who is told next
	// met are nodes that have reached for this one before it took part, with their addresses: those that it
	// knows may all have been replaced. It is nil once the node takes part.
	met     map[base.NodeID]string
	changed engine.Broadcast // fires when met has
	// old has the directories of other nodes, as the metadata has them, in whose places these have old copies.
	old map[base.NodeID]raftmeta.Directory
}

// metMax is how many nodes are remembered that have reached for a node that starts.
const metMax = 16

func (c *Node) loadAges() error {
	c.ages.by, c.ages.met = make(map[base.NodeID]age), make(map[base.NodeID]string)
	v, ok, err := c.store.Get(agesSetting)
	if err != nil || !ok {
		return err
	}
	if err := json.Unmarshal(v, &c.ages.by); err != nil {
		return fmt.Errorf("%w: setting %q: %w", store.ErrCorrupt, agesSetting, err)
	}
	c.ages.hear(c.ages.knownAge(c.self)) // which may be of the directory before, if this one took its place
	return nil
}

// save stores the book with another age of a node. The book has that once it is durable.
func (b *ageBook) save(s *store.Store, node base.NodeID, a age) error {
	b.saving.Lock()
	defer b.saving.Unlock()
	b.mu.Lock()
	next := maps.Clone(b.by)
	b.mu.Unlock()
	next[node] = a
	v, err := json.Marshal(next)
	if err == nil {
		err = s.Update(func(tx *store.Tx) error { return tx.Set(agesSetting, v) })
	}
	if err == nil {
		b.learn(node, a)
	}
	return err
}

// learn returns what is known of a node's directory, with what was just heard.
func (b *ageBook) learn(node base.NodeID, a age) age {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.by[node].Age < a.Age {
		b.by[node] = a
	}
	return b.by[node]
}

// ownAge returns the age of this directory, 0 before its first step.
func (c *Node) ownAge() age {
	c.mu.Lock()
	own := age{Directory: c.identity.Directory}
	c.mu.Unlock()
	c.ages.mu.Lock()
	defer c.ages.mu.Unlock()
	if last := c.ages.by[c.self]; bytes.Equal(last.Directory, own.Directory) {
		own.Age = last.Age
	}
	return own
}

// knownAge returns what is known of the last directory of a node.
func (b *ageBook) knownAge(node base.NodeID) age {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.by[node]
}

// hear takes note of what another node knows of this one.
func (b *ageBook) hear(a age) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.heard = max(b.heard, a.Age)
}

// serveAge learns the age of another node's directory, and returns the one that is known then.
func (c *Node) serveAge(_ context.Context, req ageRequest) (age, error) {
	if req.Node == c.self || c.ages.knownAge(req.Node).Age >= req.Age {
		return c.ages.knownAge(req.Node), nil
	}
	if req.Opened {
		if err := c.ages.save(c.store, req.Node, req.age); err != nil {
			return age{}, err
		}
	}
	return c.ages.learn(req.Node, req.age), nil
}

// grow makes the directory older, and tells others once that is durable. Who does not hear it now hears of a later
// step.
func (c *Node) grow(ctx context.Context, opened bool) error {
	for {
		own := c.ownAge()
		heard := c.ages.highest()
		if next := heard + 1; own.Age == 0 && heard > 0 {
			own.Age = next + ageOfNext
		} else {
			own.Age = max(own.Age+1, next)
		}
		if err := c.ages.save(c.store, c.self, own); err != nil {
			return err
		}
		c.tellAge(ctx, ageRequest{Node: c.self, age: own, Opened: opened})
		if c.ages.highest() <= own.Age { // else it was that of the directory before, of which nobody had told
			return nil
		}
	}
}

func (c *Node) tellAge(ctx context.Context, req ageRequest) {
	ctx, cancel := context.WithTimeout(ctx, ageTimeout)
	defer cancel()
	others := c.otherSeeds()
	var wg sync.WaitGroup
	for range min(len(others), ageTold) {
		c.ages.turn++
		m := others[c.ages.turn%len(others)]
		wg.Go(func() {
			known, err := callJSON[age](ctx, c.transport, m.RaftAddr, callAge, req)
			if err != nil {
				c.logger.Debug("a node was not told the age of this one's directory", "peer", m.Node, "err", err)
				return
			}
			c.ages.hear(known)
		})
	}
	wg.Wait()
}

// highest returns the highest age that others have known of this node.
func (b *ageBook) highest() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.heard
}

// noteOld takes note of nodes that have old copies of their directories, and returns all that are known of: who was
// refused for the others has not got any better by going away.
func (b *ageBook) noteOld(img *raftmeta.Image, nodes []base.NodeID) (all []base.NodeID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.old == nil {
		b.old = make(map[base.NodeID]raftmeta.Directory)
	}
	for _, n := range nodes {
		if known := img.Broker(n); known != nil {
			b.old[n] = known.Directory
		}
	}
	for n, directory := range b.old {
		if known := img.Broker(n); known != nil && known.Directory == directory { // else it was rebuilt
			all = append(all, n)
		}
	}
	return all
}

// forgetOld is of a node that starts with another directory, maybe.
func (b *ageBook) forgetOld(node base.NodeID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.old, node)
}

// growSteadily is grow at intervals until the node closes.
func (c *Node) growSteadily() {
	timer := c.clock.NewTimer(ageInterval)
	defer timer.Stop()
	for {
		select {
		case <-timer.C():
		case <-c.failing.Done():
			return
		case <-c.ctx.Done():
			return
		}
		if err := c.grow(c.ctx, false); err != nil && c.ctx.Err() == nil {
			c.logger.Debug("the directory's age was not stored", "err", err) // the disk has failed
		}
		timer.Reset(ageInterval)
	}
}

// meet takes note of a node of this cluster that has reached for this one.
func (c *Node) meet(node base.NodeID, addr string) {
	b := &c.ages
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, known := b.met[node]; b.met == nil || known || len(b.met) == metMax || node == c.self {
		return
	}
	b.met[node] = addr
	b.changed.Fire()
}

// metNodes returns whom meet has noted.
func (b *ageBook) metNodes() map[base.NodeID]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.met)
}

// takePart ends meet.
func (b *ageBook) takePart() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.met = nil
}

// othersNeeded is how many others make, with one node, a majority of the metadata's voters in a cluster of so many
// nodes.
func othersNeeded(nodes int) int {
	voters := min(nodes, raftmeta.MetadataVotersMax)
	if voters == 4 {
		voters = 3
	}
	return voters / 2
}

// nodesKnown is how many nodes the cluster had when this one has last heard, 0 if it never has.
func (c *Node) nodesKnown() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.known) == 0 {
		return 0
	}
	return len(c.known) + 1
}

// checkCurrent returns an error if the node cannot go on with its directory, and replaces one that is an old copy.
// It asks until as many others have answered as make a majority with this node, which it needs anyway. All may ask
// each other at once, since the answers need no Raft.
func (c *Node) checkCurrent(ctx context.Context) error {
	pause := engine.NewBackoff(c.clock, 50*time.Millisecond, time.Second)
	for {
		met := c.ages.changed.Next()
		there, err := c.askOthers(ctx)
		switch {
		case err != nil:
			return err
		case there.outdated:
			return c.rebuild(ctx, there)
		case there.answered >= there.needed:
			return nil
		}
		if pause.First() {
			c.logger.Info("waiting for other nodes, to know whether the directory is an old copy", "answered", there.answered, "needed", there.needed, "missing", slices.Sorted(slices.Values(there.missing)))
		}
		if err := pause.Wait(ctx, met); err != nil {
			return fmt.Errorf("leat: node %d has to hear from %d others that its directory is no old copy, and %d answered: %w", c.self, there.needed, there.answered, err)
		}
	}
}

// rebuild lets this node, whose directory is an old copy, join as one with an empty directory. Nothing is
// changed here before the cluster agrees, which it does not if a shard would lose its majority by that. What
// is in the directory is then removed, as replicas are that have left the node.
func (c *Node) rebuild(ctx context.Context, there present) error {
	c.logger.Warn("the directory is an old copy: the node gets all replicas anew from the others")
	c.outdated.Store(true)
	defer c.outdated.Store(false)
	c.mu.Lock()
	c.identity.Directory = newDirectory()
	of := c.identity.lineage
	c.mu.Unlock()
	pause := engine.NewBackoff(c.clock, 50*time.Millisecond, time.Second)
	for {
		done, waiting, err := c.tryToJoin(ctx, c.otherSeeds(), of, joinRequest{Old: append(there.old, c.self)})
		var refused *joinRefusedError
		switch {
		case errors.As(err, &refused):
			return &engine.DirectoryError{Dir: c.dir, Rule: fmt.Sprintf("it is an old copy, and node %d cannot get all replicas anew: %s. Nothing was changed. Start the node with the newest directory that it had, or see docs/cluster.md under \"Old copies\"", c.self, strings.TrimPrefix(refused.text, "raftmeta: "))}
		case done || err != nil:
			return err
		}
		if err := pause.Wait(ctx, nil); err != nil {
			return fmt.Errorf("leat: node %d, whose directory is an old copy, has not joined anew: %s: %w", c.self, cmp.Or(waiting, "no other node is known"), err)
		}
		if there, err = c.askOthers(ctx); err != nil {
			return err
		}
	}
}

// newDirectory draws what names an empty directory.
func newDirectory() []byte {
	d := make([]byte, len(raftmeta.Directory{}))
	_, _ = rand.Read(d) // never fails, by its documentation
	return d
}
