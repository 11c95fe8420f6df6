package raftmeta

import (
	"cmp"
	"slices"
	"time"
)

// DefaultSessionTimeout is how long a broker may go without a heartbeat before it is fenced
// (broker.session.timeout.ms).
const DefaultSessionTimeout = 9 * time.Second

// A Liveness tracks broker heartbeats and decides which brokers are alive. The controller creates a
// new Liveness each time it becomes the metadata leader, which gives every broker a full session to
// send a heartbeat.
//
// A Liveness reads no clock, and is not safe for concurrent use.
type Liveness struct {
	timeout time.Duration
	started time.Time
	heard   map[NodeID]heartbeat
	seen    map[NodeID]time.Time // when Decide first saw each node in an image
	back    map[NodeID]time.Time // since when each replaced node has been live again
}

// heartbeat is the latest heartbeat from a broker.
type heartbeat struct {
	incarnation Incarnation
	at          time.Time
	ready       bool
}

// NewLiveness returns a tracker that fences brokers after timeout without a heartbeat, counting
// from now. A timeout of 0 selects DefaultSessionTimeout.
func NewLiveness(timeout time.Duration, now time.Time) *Liveness {
	if timeout <= 0 {
		timeout = DefaultSessionTimeout
	}
	return &Liveness{timeout: timeout, started: now, heard: make(map[NodeID]heartbeat), seen: make(map[NodeID]time.Time), back: make(map[NodeID]time.Time)}
}

// Heartbeat records a heartbeat from an incarnation of the node. ready means that the node has
// caught up with the metadata and may be unfenced. A node that is shutting down reports that it is
// not ready, and is fenced immediately. Decide ignores heartbeats from any incarnation but the
// registered one.
func (l *Liveness) Heartbeat(node NodeID, incarnation Incarnation, ready bool, now time.Time) {
	l.heard[node] = heartbeat{incarnation, now, ready}
}

// Decide returns the commands, in node order, that fence or unfence brokers according to their
// heartbeats. It also returns when to call Decide again if no heartbeat arrives first, or the zero
// time for never. It keeps returning the same commands until the image reflects them.
func (l *Liveness) Decide(img *Image, now time.Time) (commands []Command, next time.Time) {
	for node := range l.heard {
		if b := img.Broker(node); b == nil || b.Removed {
			delete(l.heard, node) // bounds the map by the number of brokers
		}
	}
	for b := range img.Brokers() {
		if _, known := l.seen[b.ID]; !known {
			l.seen[b.ID] = now
		}
		epoch := BrokerEpoch{Node: b.ID, Epoch: b.Epoch}
		h, heard := l.heard[b.ID]
		if !heard || h.incarnation != b.Incarnation {
			h = heartbeat{at: l.started, ready: !b.Fenced}
			heard = false
		}
		until := h.at.Add(l.timeout)
		alive := h.ready && now.Before(until)
		switch {
		case alive && b.Fenced && heard:
			commands = append(commands, &UnfenceBroker{epoch})
		case !alive && !b.Fenced:
			commands = append(commands, &FenceBroker{epoch})
		}
		if alive && (next.IsZero() || until.Before(next)) {
			next = until
		}
	}
	return commands, next
}

// Silence is the time since a broker's last heartbeat.
type Silence struct {
	Node NodeID
	For  time.Duration
}

// Silent returns the time since each broker's last heartbeat, longest first. A heartbeat from any
// incarnation counts, because a restarted node registers before it sends its first heartbeat. For a
// broker that has sent none, the time counts from when Decide first saw it, or else from the
// creation of the Liveness.
func (l *Liveness) Silent(img *Image, now time.Time) []Silence {
	var silent []Silence
	for b := range img.Brokers() {
		at := cmp.Or(l.seen[b.ID], l.started)
		if h, ok := l.heard[b.ID]; ok {
			at = h.at
		}
		silent = append(silent, Silence{b.ID, now.Sub(at)})
	}
	slices.SortFunc(silent, func(a, b Silence) int { return cmp.Or(cmp.Compare(b.For, a.For), cmp.Compare(a.Node, b.Node)) })
	return silent
}

// Dead returns the fenced nodes that have sent no heartbeat for at least after, longest first. The
// result is the input to [PlanReplaceDead].
func (l *Liveness) Dead(img *Image, after time.Duration, now time.Time) (nodes []NodeID) {
	for _, s := range l.Silent(img, now) {
		if s.For >= after && img.Broker(s.Node).Fenced {
			nodes = append(nodes, s.Node)
		}
	}
	return nodes
}

// Back returns the commands that cancel the replacement of nodes that have been continuously live
// for at least after. Call it frequently: it notices an interruption only if it is called during
// one.
func (l *Liveness) Back(img *Image, after time.Duration, now time.Time) (commands []Command) {
	for b := range img.Brokers() {
		if !b.Replaced || !b.Live() {
			delete(l.back, b.ID)
			continue
		}
		since, known := l.back[b.ID]
		if !known {
			l.back[b.ID], since = now, now
		}
		if now.Sub(since) >= after {
			commands = append(commands, &ReplaceBroker{BrokerEpoch: BrokerEpoch{b.ID, b.Epoch}, Cancel: true})
		}
	}
	return commands
}
