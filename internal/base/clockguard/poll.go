package clockguard

import (
	"slices"

	"github.com/leatlog/leat/internal/base"
)

// Vote is the state of one node's own clock, in milliseconds. Nodes exchange it as JSON.
type Vote struct {
	Wall int64 `json:"wall"`
	// Lag is how far the confirmed time is behind Wall. LagFull applies if a disk is full, and LagSteps is due to steps.
	Lag      int64 `json:"lag,omitempty"`
	LagFull  int64 `json:"lag_full,omitempty"`
	LagSteps int64 `json:"lag_steps,omitempty"`
	// Age is the time since the newest gap, at most Grace.
	Age  int64 `json:"age"`
	Full bool  `json:"full,omitempty"`
	// Standing breaks a tie for a node that has no verified agreement.
	Standing standing `json:"standing,omitempty"`
	// Unverified is set while the node has no verified agreement, and may therefore stamp data with its own time.
	Unverified bool `json:"unverified,omitempty"`
	// History is the node's history of the cluster's time.
	History *history `json:"history,omitempty"`
}

// standing is what a node knows about its own clock. A higher value is better, and 0 is no knowledge.
type standing int

const (
	doubted standing = -1 // the clock is outvoted, or below a time that was confirmed
	backed  standing = 1  // the clock agrees with a verified agreement
)

// Poll is the result of asking the other nodes for their votes.
type Poll struct {
	Votes []Vote
	// Peers is the number of other nodes.
	Peers int
}

// Join makes the Guard follow the clocks of a cluster, and polls them. poll must return within about a second. Unless
// all is set, it may skip the nodes that are known to be down.
func (g *Guard) Join(poll func(all bool) Poll) {
	g.polling <- struct{}{}
	g.poll = poll
	<-g.polling
	g.renew(nil)
}

// Vote returns the state of this node's clock. It does not block.
func (g *Guard) Vote() Vote {
	g.mu.Lock()
	defer g.mu.Unlock()
	v := g.voteLocked()
	a, h := g.agreed.Load(), g.history
	if a == nil { // see apply
		h = g.opened
	}
	v.History = &h
	return v
}

// voteLocked reads the clock, and returns a Vote without the history.
func (g *Guard) voteLocked() Vote {
	g.observeLocked()
	w, a := &g.window, g.agreed.Load()
	v := Vote{Wall: w.Wall, Lag: w.lag(), LagFull: w.lagDiskFull(), LagSteps: w.lagSteps(), Age: grace}
	if len(w.Gaps) > 0 {
		v.Age = w.Gaps[len(w.Gaps)-1].Age
	}
	v.Full = g.store != nil && g.store.Full()
	verified := a != nil && a.verified
	v.Unverified = !verified
	switch {
	case verified && near(w.Wall, a.at(g.steady)):
		v.Standing = backed
	case verified, w.Dip.Depth > 0:
		v.Standing = doubted
	}
	return v
}

func (v Vote) lag(diskFull bool) int64 {
	if diskFull {
		return v.LagFull
	}
	return v.Lag
}

// renew polls the other nodes and replaces an agreement, unless another goroutine has done so.
func (g *Guard) renew(old *agreement) {
	g.polling <- struct{}{}
	defer func() { <-g.polling }()
	if g.poll == nil || g.agreed.Load() != old {
		return
	}
	_, began := g.source.read()
	p := g.poll(old == nil || old.partial)
	a := g.apply(p, began, old)
	newAlert := a.alert != "" && (old == nil || old.alert == "")
	if newAlert {
		g.logger.Warn("clock is not confirmed by the other nodes", "reason", a.alert)
	}
	becamePartial := a.partial && old != nil && !old.partial
	if becamePartial { // Run then polls more often
		base.Signal(g.wake)
	}
}

// apply updates the agreement and the history with a poll that began at a monotonic time.
func (g *Guard) apply(p Poll, began int64, old *agreement) *agreement {
	g.mu.Lock()
	defer g.mu.Unlock()
	own := g.voteLocked()
	// A vote is older than this moment by up to the duration of the poll, which is hours if the machine was paused.
	// Each vote therefore moves toward the expected time, by at most that duration. The last verified agreement
	// predicts that time better than this node's clock, which may be wrong.
	expected := own.Wall
	if old != nil && old.verified {
		expected = old.at(g.steady)
	}
	for i := range p.Votes {
		p.Votes[i].Wall += max(0, min(expected-p.Votes[i].Wall, g.steady-began))
	}
	a := agree(own, g.steady, p, old)

	unseen := g.steady - g.started
	if old != nil {
		unseen = g.steady - old.steady
	} else {
		// This node may have booted with a wrong clock. Load took that for a jump, but the cluster's time had none.
		g.history = g.opened
		g.uncounted.size = 0
	}
	if !g.source.trusted {
		g.followClusterLocked(p, own, a, unseen+agreementAgeMax)
	}
	g.agreed.Store(a)
	return a
}

// followClusterLocked brings the history up to the cluster's time. Timestamps of the last unseen milliseconds may
// come from the clocks as this poll shows them.
func (g *Guard) followClusterLocked(p Poll, own Vote, a *agreement, unseen int64) {
	h, now := &g.history, a.median
	steps := h.Steps
	for _, v := range p.Votes {
		if v.History != nil && v.History.valid() {
			h.adopt(*v.History, now)
		}
	}
	if len(p.Votes) > 0 {
		h.New = false
	}
	if !a.guessed {
		h.To = max(h.To, h.Wall+agreementAgeMax) // other nodes use the time from before a step until their next poll
		uncounted := h.observe(now, unseen)
		g.noteUncountedLocked(uncounted)
	}
	for _, v := range append(slices.Clip(p.Votes), own) {
		// An outvoted node normally stamps data with the cluster's time. It uses its own between a step ahead and its
		// next poll, and after its start until a poll succeeds. See Stamp.
		farAhead := v.Wall-unseen > now+grace
		startedBehind := v.Unverified && v.Wall < now-tolerance
		if !h.Closed && (farAhead || startedBehind) {
			h.include(Correction{From: v.Wall - unseen, To: v.Wall + agreementAgeMax, By: now - v.Wall, End: now + agreementAgeMax})
		}
	}
	if h.Steps != steps {
		g.noteStepLocked()
	}
}

// adopt replaces h by the history of another node, if that node has seen more. now is the cluster's time.
func (h *history) adopt(other history, now int64) {
	var better bool
	switch {
	case other.Steps != h.Steps:
		// One of the two was down while the clocks stepped.
		better = other.Steps > h.Steps
	case other.New != h.New:
		// One of the two has just joined, or was wiped, and knows nothing about the time before.
		better = h.New
	case !near(h.Wall, now):
		// This node was down or suspended. If the other ran meanwhile, the cluster had no downtime.
		better = near(other.Wall, now) || h.Closed && !other.Closed
	}
	inherited := h.Inherited.with(other.Inherited...)
	if better {
		*h = other
	}
	h.Inherited = inherited
}
