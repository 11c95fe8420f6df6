package raftmeta

import (
	"testing"
	"time"
)

// TestLiveness follows three brokers over several minutes of simulated time.
func TestLiveness(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	start := time.Unix(1_000_000, 0)
	at := func(seconds float64) time.Time { return start.Add(time.Duration(seconds * float64(time.Second))) }
	l := NewLiveness(0, start)
	life := func(node NodeID) Incarnation { return c.img().Broker(node).Incarnation }
	// decide applies the commands from Decide, and checks which nodes are fenced.
	decide := func(seconds, next float64, want ...NodeID) {
		t.Helper()
		commands, again := l.Decide(c.img(), at(seconds))
		if same, _ := l.Decide(c.img(), at(seconds)); len(same) != len(commands) {
			t.Errorf("at %v s: decided %v, then %v", seconds, commands, same)
		}
		propose(c, commands)
		fenced := make(map[NodeID]bool)
		for b := range c.img().Brokers() {
			if b.Fenced {
				fenced[b.ID] = true
			}
		}
		if len(fenced) != len(want) {
			t.Errorf("at %v s: fenced %v, want %v", seconds, fenced, want)
		}
		for _, n := range want {
			if !fenced[n] {
				t.Errorf("at %v s: fenced %v, want %v", seconds, fenced, want)
			}
		}
		if next == 0 != again.IsZero() || next != 0 && !again.Equal(at(next)) {
			t.Errorf("at %v s: again at %v, want %v s", seconds, again.Sub(start), next)
		}
		if rest, _ := l.Decide(c.img(), at(seconds)); len(rest) != 0 {
			t.Errorf("at %v s: still %v", seconds, rest)
		}
	}
	decide(8.9, 9) // a new leader waits for a full session
	l.Heartbeat(1, life(1), true, at(8.9))
	l.Heartbeat(2, life(2), true, at(8.9))
	l.Heartbeat(3, Incarnation{9}, true, at(8.9)) // not the registered incarnation
	l.Heartbeat(9, Incarnation{9}, true, at(8.9)) // unknown node
	decide(9, 17.9, 3)
	if len(l.heard) != 3 {
		t.Errorf("it keeps %v", l.heard)
	}
	l.Heartbeat(3, life(3), true, at(10))
	decide(10, 17.9)
	l.Heartbeat(1, life(1), true, at(12))
	decide(17.9, 19, 2)
	l.Heartbeat(1, life(1), false, at(18)) // shuts down
	decide(18, 19, 1, 2)
	r := c.must(register(1, "", 2, 1)) // restarted
	decide(18.5, 19, 1, 2)
	l.Heartbeat(1, life(1), false, at(18.6)) // not caught up yet
	decide(18.7, 19, 1, 2)
	l.Heartbeat(1, life(1), true, at(18.8))
	decide(18.9, 19, 2)
	if b := c.img().Broker(1); b.Epoch != r.Epoch {
		t.Errorf("epoch %d, registered with %d", b.Epoch, r.Epoch)
	}
	if got := l.Silent(c.img(), at(20)); len(got) != 3 || got[0] != (Silence{2, 11100 * time.Millisecond}) || got[2].Node != 1 {
		t.Errorf("silent: %v", got)
	}
	decide(60, 0, 1, 2, 3)
}

// A new or restarted node that has registered, but not yet sent a heartbeat, does not count as
// silent since the controller's election.
func TestLivenessNewlyRegisteredNodeIsNotDead(t *testing.T) {
	t.Parallel()
	const after = 30 * time.Minute
	c, now := newCluster(t, 3), time.UnixMilli(0)
	l := NewLiveness(0, now)
	dead := func(later time.Duration) []NodeID {
		now = now.Add(later)
		l.Decide(c.img(), now)
		return l.Dead(c.img(), after, now)
	}
	dead(24 * time.Hour)
	l.Heartbeat(1, c.img().Broker(1).Incarnation, false, now)
	c.fence(1)
	c.must(register(1, "", 2, 1))
	c.must(register(4, "", 1, 4))
	if got := dead(time.Second); len(got) > 0 {
		t.Errorf("after a second nodes %v are dead", got)
	}
	if got := dead(after); len(got) != 2 {
		t.Errorf("after %v without a heartbeat nodes %v are dead, want 1 and 4", after, got)
	}
}
