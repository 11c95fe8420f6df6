// Package routing tracks where a cluster node sends requests: the known leader of each shard, the
// shards that are offline, and the nodes that have just become unreachable. It does no I/O, and is safe
// for concurrent use.
package routing

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
)

// Leadership is a shard's leader in one Raft term, which is also the leader epoch of its
// partitions. Node is 0 if no leader is known.
type Leadership struct {
	Shard base.ShardID `json:"shard"`
	Node  base.NodeID  `json:"node"`
	Term  uint64       `json:"term"`
}

// Epoch returns the term as a leader epoch.
func (l Leadership) Epoch() base.LeaderEpoch { return base.LeaderEpoch(l.Term) }

// Leaders holds the known leader of each shard: from Raft for local shards, and from other
// nodes for the rest.
type Leaders struct {
	changed engine.Broadcast
	// Gone reports whether a shard was permanently deleted; nil means none was. It must be set
	// before first use.
	Gone func(base.ShardID) bool
	// Changed, if set before first use, is called at each change. It must not block or use the table.
	Changed func()

	mu sync.Mutex
	by map[base.ShardID]Leadership
	// last holds each shard's latest leadership with a nonzero Node, which by may have cleared.
	last map[base.ShardID]Leadership
	// since is when the node in last was first seen in its uninterrupted run as leader.
	since map[base.ShardID]time.Time
	// lost is when each shard whose Node is 0 in by became leaderless.
	lost    map[base.ShardID]time.Time
	waiters map[*leaderWaiter]struct{}
}

// leaderWaiter is a request waiting for a leader's response.
type leaderWaiter struct {
	at    Leadership
	gone  func()
	timer *time.Timer // runs gone; nil until another node leads
}

// leaderGrace is how long to wait for a former leader's response. A node that transferred its
// leadership responds at once; a dead or hung node never does.
const leaderGrace = 200 * time.Millisecond

// OnLeaderChange calls gone once, leaderGrace after another node becomes the known leader, unless
// release is called first.
func (t *Leaders) OnLeaderChange(at Leadership, gone func()) (release func()) {
	w := &leaderWaiter{at: at, gone: gone}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waiters == nil {
		t.waiters = make(map[*leaderWaiter]struct{})
	}
	t.waiters[w] = struct{}{}
	w.notifyLocked(t.by[at.Shard])
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.waiters, w)
		if w.timer != nil {
			w.timer.Stop()
		}
	}
}

func (w *leaderWaiter) notifyLocked(l Leadership) {
	if l.Shard == w.at.Shard && l.Node != 0 && l.Node != w.at.Node && w.timer == nil {
		w.timer = time.AfterFunc(leaderGrace, w.gone)
	}
}

// Learn records a leadership unless a later one is known, and reports whether the table changed.
// Within a term, a leader is found and lost once.
func (t *Leaders) Learn(l Leadership) (changed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.Gone != nil && t.Gone(l.Shard) {
		return false // from a node that has not seen the deletion yet
	}
	old := t.by[l.Shard]
	if l.Term < old.Term || l == old || l.Term == old.Term && l.Node == 0 {
		return false
	}
	t.setLocked(l)
	if l.Node != 0 {
		if t.last == nil {
			t.last, t.since = make(map[base.ShardID]Leadership), make(map[base.ShardID]time.Time)
		}
		if was := t.last[l.Shard]; was.Node != l.Node || l.Term > was.Term+1 {
			t.since[l.Shard] = time.Now()
		}
		t.last[l.Shard] = l
	}
	for w := range t.waiters {
		w.notifyLocked(l)
	}
	t.announceLocked()
	return true
}

// Lost records that a leader is unreachable or deposed, and its successor unknown.
func (t *Leaders) Lost(l Leadership) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.by[l.Shard] == l {
		t.setLocked(Leadership{Shard: l.Shard, Term: l.Term})
		t.announceLocked()
	}
}

func (t *Leaders) setLocked(l Leadership) {
	if t.by == nil {
		t.by, t.lost = make(map[base.ShardID]Leadership), make(map[base.ShardID]time.Time)
	}
	t.by[l.Shard] = l
	if l.Node != 0 {
		delete(t.lost, l.Shard)
	} else if t.lost[l.Shard].IsZero() {
		t.lost[l.Shard] = time.Now()
	}
}

// LeaderlessFor returns how long a shard has been known to have no leader, or 0.
func (t *Leaders) LeaderlessFor(shard base.ShardID) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if since, ok := t.lost[shard]; ok {
		return time.Since(since)
	}
	return 0
}

func (t *Leaders) announceLocked() {
	t.changed.Fire()
	if t.Changed != nil {
		t.Changed()
	}
}

// Forget removes deleted shards.
func (t *Leaders) Forget() {
	t.mu.Lock()
	defer t.mu.Unlock()
	gone := func(shard base.ShardID, _ Leadership) bool { return t.Gone(shard) }
	maps.DeleteFunc(t.by, gone)
	maps.DeleteFunc(t.last, gone)
	for _, times := range []map[base.ShardID]time.Time{t.since, t.lost} {
		maps.DeleteFunc(times, func(shard base.ShardID, _ time.Time) bool { return t.Gone(shard) })
	}
}

// Get returns the known leadership of a shard.
func (t *Leaders) Get(shard base.ShardID) Leadership {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l, ok := t.by[shard]; ok {
		return l
	}
	return Leadership{Shard: shard}
}

// Newest returns the last known leadership that had a leader, even if it has ended. Node is 0 if
// there was none.
func (t *Leaders) Newest(shard base.ShardID) Leadership {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l, ok := t.last[shard]; ok {
		return l
	}
	return Leadership{Shard: shard}
}

// LedSince returns since when at.Node has led the shard, across consecutive terms.
func (t *Leaders) LedSince(at Leadership) time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.last[at.Shard] != at {
		return time.Now() // Raft reported the leader before the table was updated
	}
	return t.since[at.Shard]
}

// Led returns a node's leaderships, unordered.
func (t *Leaders) Led(by base.NodeID) []Leadership {
	t.mu.Lock()
	defer t.mu.Unlock()
	var all []Leadership
	for _, l := range t.by {
		if l.Node == by {
			all = append(all, l)
		}
	}
	return all
}

// All returns all known leaderships, unordered.
func (t *Leaders) All() []Leadership {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.by))
}

// Next returns a channel that is closed at the next change.
func (t *Leaders) Next() <-chan struct{} { return t.changed.Next() }
