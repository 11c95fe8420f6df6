package faultnet

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Network limits.
const (
	bufferBytes = 256 << 10 // buffer size per connection direction
	pieceBytes  = 16 << 10  // maximum bytes that arrive at once
	backlog     = 128       // maximum unaccepted connections per listener
)

// Conditions describe the quality of a link. The zero value is a perfect link.
type Conditions struct {
	// Latency is the one-way delay. Connecting takes one round trip.
	Latency time.Duration
	// Jitter is the maximum uniformly distributed delay added to each write. It never reorders
	// bytes.
	Jitter time.Duration
	// BytesPerSecond limits the bandwidth shared by all connections on the link. Zero means no
	// limit.
	BytesPerSecond int
	// BreakChance is the probability, from 0 to 1, that a write breaks its connection instead of
	// being sent.
	BreakChance float64
}

// Network is a set of named Nodes and the links between them.
type Network struct {
	// mu guards the fields below. Lock order: pair.mu before mu.
	mu        sync.Mutex
	rng       *rand.Rand
	nodes     map[string]*Node
	listeners map[string]*listener // by address
	pairs     map[*pair]struct{}   // connections with at least one open end
	links     map[route]*link
	defaults  Conditions      // default for links not configured by Slow
	isolated  map[string]bool // nodes with all links cut
	// changed is closed and replaced to wake blocked Dials when a link heals or a listener opens or
	// accepts.
	changed chan struct{}
}

// route identifies a one-way link between two nodes.
type route struct{ from, to string }

type link struct {
	cut        bool
	rejects    bool        // refuses new connections
	conditions *Conditions // nil means the network's default
	freeAt     time.Time   // when the queued data has been transmitted at the bandwidth limit
}

// New returns a Network without faults. Its random behavior is derived from seed.
func New(seed uint64) *Network {
	return &Network{
		rng:       rand.New(rand.NewPCG(seed, 0x6661756c746e6574)),
		nodes:     make(map[string]*Node),
		listeners: make(map[string]*listener),
		pairs:     make(map[*pair]struct{}),
		links:     make(map[route]*link),
		isolated:  make(map[string]bool),
		changed:   make(chan struct{}),
	}
}

// Node returns the node with the given name, creating it on first use. The name is the host part of
// the node's addresses.
func (n *Network) Node(name string) *Node {
	n.mu.Lock()
	defer n.mu.Unlock()
	node := n.nodes[name]
	if node == nil {
		node = &Node{net: n, name: name, nextPort: firstPort}
		n.nodes[name] = node
	}
	return node
}

// Open returns the number of connections with at least one open end.
func (n *Network) Open() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.pairs)
}

// Cut cuts both directions between two nodes.
func (n *Network) Cut(a, b string) {
	n.change(func() { n.cutLocked(a, b, true); n.cutLocked(b, a, true) })
}

// CutOneWay cuts the link between two nodes in one direction only.
func (n *Network) CutOneWay(from, to string) { n.change(func() { n.cutLocked(from, to, true) }) }

// Join undoes Cut and CutOneWay between two nodes.
func (n *Network) Join(a, b string) {
	n.change(func() { n.cutLocked(a, b, false); n.cutLocked(b, a, false) })
}

// Reject refuses new connections from one node to another until Heal, like a firewall that rejects.
// Open connections are unaffected.
func (n *Network) Reject(from, to string) { n.change(func() { n.linkLocked(from, to).rejects = true }) }

// Isolate cuts a node off from all other nodes, including nodes created later.
func (n *Network) Isolate(node string) { n.change(func() { n.isolated[node] = true }) }

// Rejoin undoes Isolate.
func (n *Network) Rejoin(node string) { n.change(func() { delete(n.isolated, node) }) }

// Partition cuts all links between nodes in different groups. Nodes that are in no group are
// unaffected.
func (n *Network) Partition(groups ...[]string) {
	n.change(func() {
		for i, group := range groups {
			for j, other := range groups {
				if i == j {
					continue
				}
				for _, a := range group {
					for _, b := range other {
						n.cutLocked(a, b, true)
					}
				}
			}
		}
	})
}

// Chain cuts the links among the given nodes, except those between neighbors in the given order.
// With three nodes, the first and the last can reach only the middle node.
func (n *Network) Chain(nodes ...string) {
	n.keep(nodes, func(from, to int) bool { return from-to == 1 || to-from == 1 })
}

// Ring cuts the links among the given nodes, except those between neighbors in a ring. With fewer
// than four nodes, it cuts nothing.
func (n *Network) Ring(nodes ...string) {
	n.keep(nodes, func(from, to int) bool {
		distance := (to - from + len(nodes)) % len(nodes)
		return distance == 1 || distance == len(nodes)-1
	})
}

// OneWayRing cuts the links among the given nodes, except the one-way link from each node to the
// next in a ring.
func (n *Network) OneWayRing(nodes ...string) {
	n.keep(nodes, func(from, to int) bool { return (from+1)%len(nodes) == to })
}

func (n *Network) keep(nodes []string, kept func(from, to int) bool) {
	nodes = slices.Clone(nodes)
	n.change(func() {
		for i, from := range nodes {
			for j, to := range nodes {
				if i != j && !kept(i, j) {
					n.cutLocked(from, to, true)
				}
			}
		}
	})
}

// Heal undoes all cuts, and Reject. It does not change link conditions.
func (n *Network) Heal() {
	n.change(func() {
		clear(n.isolated)
		for _, l := range n.links {
			l.cut, l.rejects = false, false
		}
	})
}

// Slow sets the conditions of both directions between two nodes. Data already in flight is
// unaffected.
func (n *Network) Slow(a, b string, c Conditions) {
	n.change(func() { n.linkLocked(a, b).conditions = &c; n.linkLocked(b, a).conditions = &c })
}

// SlowOneWay sets the conditions of one direction between two nodes.
func (n *Network) SlowOneWay(from, to string, c Conditions) {
	n.change(func() { n.linkLocked(from, to).conditions = &c })
}

// SlowAll sets the conditions of all links between different nodes, overriding earlier calls to
// Slow. Later calls to Slow take precedence.
func (n *Network) SlowAll(c Conditions) {
	n.change(func() {
		n.defaults = c
		for _, l := range n.links {
			l.conditions = nil
		}
	})
}

// Fast undoes Slow, SlowOneWay and SlowAll.
func (n *Network) Fast() { n.SlowAll(Conditions{}) }

// Reset breaks every connection between two nodes. An end behind a cut link observes the reset when
// the link heals.
func (n *Network) Reset(a, b string) {
	n.breakWhere(func(p *pair) bool {
		x, y := p.ends[0].node.name, p.ends[1].node.name
		return (x == a && y == b) || (x == b && y == a)
	})
}

// ResetAll breaks every connection.
func (n *Network) ResetAll() { n.breakWhere(func(*pair) bool { return true }) }

func (n *Network) breakWhere(chosen func(*pair) bool) {
	for _, p := range n.snapshot() {
		if chosen(p) {
			p.breakBoth()
		}
	}
}

func (n *Network) snapshot() []*pair {
	n.mu.Lock()
	defer n.mu.Unlock()
	pairs := make([]*pair, 0, len(n.pairs))
	for p := range n.pairs {
		pairs = append(pairs, p)
	}
	return pairs
}

// change runs f with mu held, then wakes all blocked calls.
func (n *Network) change(f func()) {
	n.mu.Lock()
	f()
	n.wakeDialsLocked()
	n.mu.Unlock()
	for _, p := range n.snapshot() {
		p.wake()
	}
}

func (n *Network) wakeDialsLocked() {
	close(n.changed)
	n.changed = make(chan struct{})
}

func (n *Network) cutLocked(from, to string, cut bool) { n.linkLocked(from, to).cut = cut }

func (n *Network) linkLocked(from, to string) *link {
	r := route{from, to}
	l := n.links[r]
	if l == nil {
		l = &link{}
		n.links[r] = l
	}
	return l
}

// cut reports whether the link from one node to another is cut.
func (n *Network) cut(from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.isCutLocked(from, to)
}

func (n *Network) isCutLocked(from, to string) bool {
	if from == to {
		return false
	}
	l := n.links[route{from, to}]
	return n.isolated[from] || n.isolated[to] || (l != nil && l.cut)
}

func (n *Network) conditionsLocked(from, to string) Conditions {
	l := n.links[route{from, to}]
	switch {
	case l != nil && l.conditions != nil:
		return *l.conditions
	case from == to:
		return Conditions{}
	}
	return n.defaults
}

// send returns when bytes written now will arrive, or reports that the write breaks the connection.
// Zero bytes stand for an EOF or reset and never break it.
func (n *Network) send(from, to string, bytes int) (arrives time.Time, broken bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	c := n.conditionsLocked(from, to)
	if bytes > 0 && c.BreakChance > 0 && n.rng.Float64() < c.BreakChance {
		return time.Time{}, true
	}
	if c == (Conditions{}) {
		return time.Time{}, false // arrives immediately; no need to read the clock
	}
	now := time.Now()
	arrives = now
	if c.BytesPerSecond > 0 {
		l := n.linkLocked(from, to)
		if l.freeAt.Before(now) {
			l.freeAt = now
		}
		l.freeAt = l.freeAt.Add(time.Duration(float64(bytes) / float64(c.BytesPerSecond) * float64(time.Second)))
		arrives = l.freeAt
	}
	arrives = arrives.Add(c.Latency)
	if c.Jitter > 0 {
		arrives = arrives.Add(time.Duration(n.rng.Int64N(int64(c.Jitter) + 1)))
	}
	return arrives, false
}
