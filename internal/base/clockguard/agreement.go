package clockguard

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// agreementAgeMax is how long an agreement is used. Run renews it sooner, unless the clock leaps.
const agreementAgeMax = int64(2 * checkInterval / time.Millisecond)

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
	// Ahead and Behind are the node's corrections, for nodes that have missed or lost them.
	Ahead  Corrections `json:"ahead,omitempty"`
	Behind Corrections `json:"behind,omitempty"`
	// Tie is the correction that the earlier clock of an undecided tie needs if the later one proves right.
	Tie *Correction `json:"tie,omitempty"`
	// Standing breaks a tie for a node that has no verified agreement.
	Standing standing `json:"standing,omitempty"`
	// NoSetback is set unless the node's own history suggests that its clock is behind.
	NoSetback bool `json:"no_setback,omitempty"`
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
	// Peers is the number of other nodes. Unsupported counts those that run a release without votes.
	Peers, Unsupported int
}

// agreement is the cluster's time as of one poll. It is immutable.
type agreement struct {
	wall, steady int64 // this node's clock
	offset       int64 // the cluster's time minus wall, or 0 within the tolerance
	lag          int64 // the cluster's time minus its confirmed time
	lagSteps     int64
	resumed      int64
	verified     bool // the cluster's time does not rest on one of several clocks
	partial      bool // the poll had one vote, or a tie
	alert        string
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
	return g.voteLocked()
}

func (g *Guard) voteLocked() Vote {
	g.observeLocked()
	t := &g.line
	v := Vote{Wall: t.Wall, Lag: t.lag(false), LagFull: t.lag(true), Age: grace, Full: g.store != nil && g.store.Full(), Ahead: t.Ahead, Behind: t.Corrections, Tie: t.Tie}
	v.NoSetback = !t.mayBeBehind()
	for _, gap := range t.Gaps {
		if v.Age = gap.Age; gap.Step {
			v.LagSteps += gap.Size
		}
	}
	switch a := g.agreed.Load(); {
	case a != nil && a.verified && near(t.Wall, a.at(g.steady)):
		v.Standing = backed
	case a != nil && a.verified, t.mayBeBehind():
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

// renew replaces an agreement, unless another goroutine has done so.
func (g *Guard) renew(old *agreement) {
	g.polling <- struct{}{}
	defer func() { <-g.polling }()
	if g.poll == nil || g.agreed.Load() != old {
		return
	}
	_, began := g.source.read()
	p := g.poll(old == nil || old.partial)
	g.mu.Lock()
	own := g.voteLocked()
	steady := g.steady
	g.mu.Unlock()
	for i := range p.Votes { // each was cast at some time during the poll
		p.Votes[i].Wall += max(0, min(own.Wall-p.Votes[i].Wall, steady-began))
	}
	a := agree(own, steady, p, old, g.source.start.UnixMilli()+steady-g.started)
	if a.alert != "" && (old == nil || old.alert == "") {
		g.logger.Warn("clock is not confirmed by the other nodes", "reason", a.alert)
	}
	all, since := append(p.Votes, own), max(steady-cmp.Or(old, a).steady, 0)+agreementAgeMax
	if a.verified {
		g.noteBehind(p.Votes, a.at(steady))
		g.endTie(all, a.at(steady))
	} else {
		g.noteBehind(p.Votes, min(own.Wall, a.at(steady)))
		g.noteTie(all, since)
	}
	if !a.partial {
		g.noteAhead(all, a.at(steady), since, steady-g.decided+agreementAgeMax)
		g.refuteSetback(p)
		g.decided = steady
	}
	g.agreed.Store(a)
	if a.partial && old != nil && !old.partial {
		base.Signal(g.wake)
	}
}

// noteBehind adopts the corrections of clocks that were behind. One vote suffices, because they only keep data. A
// correction that ends in the future is a step ahead, which its node has mistaken for one.
func (g *Guard) noteBehind(votes []Vote, now int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, v := range votes {
		for _, c := range v.Behind {
			if c.End <= now+tolerance {
				g.line.Corrections = g.line.Corrections.with(c)
			}
		}
	}
}

// noteTie remembers the timestamps that the earliest clock may have produced in the last since milliseconds, and
// may produce until the next poll.
func (g *Guard) noteTie(votes []Vote, since int64) {
	byWall := func(a, b Vote) int { return cmp.Compare(a.Wall, b.Wall) }
	early, late := slices.MinFunc(votes, byWall).Wall, slices.MaxFunc(votes, byWall).Wall
	if near(early, late) {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	c := Correction{From: early - since, To: early + agreementAgeMax, By: late - early, End: late}
	g.line.Tie = new(c.merge(*cmp.Or(g.line.Tie, &c)))
}

// endTie adopts the corrections of the ties in which the later clock was right.
func (g *Guard) endTie(votes []Vote, now int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.line.Tie = nil
	for _, v := range votes {
		if v.Tie != nil && v.Tie.End <= now+tolerance {
			c := *v.Tie
			c.End = min(c.To+c.By, now+tolerance)
			g.line.Corrections = g.line.Corrections.with(c)
		}
	}
}

// noteAhead remembers the timestamps that outvoted clocks may have produced and may produce until the next poll, and
// those that a majority of the votes remembers. since reaches back to the last poll, and undecided to the last decisive one.
func (g *Guard) noteAhead(votes []Vote, now, since, undecided int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, v := range votes {
		if from := v.Wall - since; from > now+grace {
			g.line.Ahead = g.line.Ahead.withAhead(Correction{From: from, To: v.Wall + agreementAgeMax, By: now - v.Wall, End: now + agreementAgeMax})
		}
		// The clock's error between those two polls is unknown, so these lifetimes start now.
		if from := v.Wall - undecided; undecided > since && from > now+grace {
			g.line.Ahead = g.line.Ahead.withAhead(Correction{From: from, To: v.Wall - since, End: now})
		}
		for _, c := range v.Ahead.beyond(now) {
			witnesses := 0
			for _, w := range votes {
				if slices.ContainsFunc(w.Ahead, c.continues) {
					witnesses++
				}
			}
			if 2*witnesses > len(votes) {
				g.line.Ahead = g.line.Ahead.withAhead(c)
			}
		}
	}
}

// refuteSetback ends a setback that was the correction of an outvoted clock. The next step ahead would otherwise renew
// all data since. Agreement alone is no proof, because clocks with a common source fall behind together.
func (g *Guard) refuteSetback(p Poll) {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := &g.line
	witnesses := 0
	for _, v := range p.Votes {
		if v.NoSetback && near(v.Wall, t.Wall) {
			witnesses++
		}
	}
	if 2*witnesses > p.Peers+1 {
		t.dropSetbacks(func(s setback) bool {
			return slices.ContainsFunc(t.Ahead, func(c Correction) bool { return c.covers(s.Origin) })
		})
	}
}

// agree evaluates a poll. unstepped is this node's time without the steps since it started.
func agree(own Vote, steady int64, p Poll, old *agreement, unstepped int64) *agreement {
	a := &agreement{wall: own.Wall, steady: steady}
	expected, known := own.Wall, old != nil && old.verified
	if known {
		expected = old.at(steady)
	}
	votes := append(slices.Clone(p.Votes), own)
	slices.SortFunc(votes, func(a, b Vote) int { return cmp.Compare(a.Wall, b.Wall) })
	median := (len(votes) - 1) / 2
	now, upper := votes[median].Wall, votes[len(votes)/2].Wall
	split := !near(now, upper)
	if best, other := votes[median], votes[len(votes)/2]; split && !known && best.Standing != other.Standing {
		if other.Standing > best.Standing {
			best = other
		}
		expected, known = best.Wall, best.Standing == backed
	}
	if abs(upper-expected) < abs(now-expected) { // the previous agreement breaks a tie
		now = upper
	}
	a.partial = split || len(votes) == 1
	a.verified = !split || known && near(now, expected)

	full := slices.ContainsFunc(votes, func(v Vote) bool { return v.Full })
	slices.SortFunc(votes, func(a, b Vote) int { return cmp.Compare(a.Wall-a.lag(full), b.Wall-b.lag(full)) })
	decisive := votes[median]
	confirmed := decisive.Wall - decisive.lag(full)

	switch alone := len(votes) == 1 && p.Peers > 0; {
	case alone && p.Unsupported > 0:
		if a.verified = now <= unstepped+tolerance; !a.verified {
			confirmed = min(confirmed, unstepped)
			a.alert = "clock stepped ahead, and no other node can confirm it; correct the clock, or finish the upgrade"
		}
	case alone && known:
		now, confirmed = expected, min(own.Wall, expected-old.lag)
		decisive.LagSteps = old.lagSteps
	case alone: // the lost quorum has its own alert
		confirmed, a.verified = 0, false
	case split:
		a.alert = "clocks of the nodes disagree; deletion by age follows the earlier time"
	}
	if near(now, own.Wall) {
		now = own.Wall
	} else {
		a.offset = now - own.Wall
		a.alert = fmt.Sprintf("clock differs from the cluster's time by %v; check the system time", duration(-a.offset).Round(time.Minute))
	}
	if now-confirmed > tolerance {
		a.lag = now - confirmed
	}
	a.lagSteps, a.resumed = min(a.lag, decisive.LagSteps), now-decisive.Age
	if !a.verified {
		a.resumed = math.MaxInt64
	}
	return a
}

// at returns the cluster's time at a monotonic time.
func (a *agreement) at(steady int64) int64 { return a.wall + a.offset + max(0, steady-a.steady) }

// stepped reports whether this node's clock has stepped since the poll.
func (a *agreement) stepped(wall, steady int64) bool { return !near(wall+a.offset, a.at(steady)) }

// outdated reports whether a reading of the clock needs a new poll.
func (a *agreement) outdated(wall, steady int64) bool {
	return a.stepped(wall, steady) || steady-a.steady > agreementAgeMax
}

// Stamp returns the timestamp for a reading of the clock: now itself, unless other nodes outvote this node's clock.
// Between a step and a decisive poll it returns the later of the two times, which shortens no lifetime. It does not
// block, and g may be nil.
func (g *Guard) Stamp(now time.Time) time.Time {
	if g == nil || g.agreed.Load() == nil {
		return now
	}
	return g.stamp(now)
}

func (g *Guard) stamp(now time.Time) time.Time {
	a, wall, steady := g.agreed.Load(), now.UnixMilli(), g.source.steadyAt(now)
	if a.outdated(wall, steady) {
		base.Signal(g.wake)
	}
	switch {
	case g.source.trusted && abs(steady-a.steady) > agreementAgeMax: // the leap may have corrected the clock
	case a.stepped(wall, steady), a.partial && a.offset != 0:
		return time.UnixMilli(max(wall, a.at(steady)))
	case a.offset != 0:
		return time.UnixMilli(wall + a.offset)
	}
	return now
}

// Unstepped is Stamp without the steps that the cluster has not confirmed, in Unix milliseconds. It is for Raft
// commands, whose one time both dates and expires state.
func (g *Guard) Unstepped(now time.Time) int64 {
	if g == nil || g.agreed.Load() == nil {
		return now.UnixMilli()
	}
	a := g.agreed.Load()
	return a.at(g.source.steadyAt(now)) - a.lagSteps
}

func near(a, b int64) bool { return abs(a-b) <= tolerance }

func abs(d int64) int64 { return max(d, -d) }
