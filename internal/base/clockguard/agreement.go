package clockguard

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// agreementAgeMax is how long an agreement is used. Run renews it sooner, unless the clock jumps.
const agreementAgeMax = int64(2 * checkInterval / time.Millisecond)

// agreement is the cluster's time as of one poll. It is immutable.
type agreement struct {
	wall, steady int64 // this node's clock
	median       int64 // the cluster's time, as the history follows it
	highest      int64 // the latest of the votes
	offset       int64 // the cluster's time minus wall, or 0 within the tolerance
	lag          int64 // the cluster's time minus its confirmed time
	lagSteps     int64
	resumed      int64
	// verified is set if the cluster's time can be trusted: the middle votes agree, or one of them continues a verified time.
	verified bool
	// partial is set if the poll had only one vote, or a tie. It is then repeated soon.
	partial bool
	// guessed is set if no other node has voted, and this node's clock cannot stand in for them. The history then waits.
	guessed bool
	alert   string
}

// agree evaluates a poll.
func agree(own Vote, steady int64, p Poll, old *agreement) *agreement {
	votes := append(slices.Clone(p.Votes), own)
	slices.SortFunc(votes, func(a, b Vote) int { return cmp.Compare(a.Wall, b.Wall) })
	lower, upper := votes[(len(votes)-1)/2], votes[len(votes)/2]
	tie := !near(lower.Wall, upper.Wall)

	// Two of three nodes respond, and their clocks differ. The one closer to the expected time sets the timestamps.
	// Deletions follow the earlier of the two in any case; see the confirmed time below.
	expected, known := own.Wall, false
	switch {
	case old != nil && old.verified:
		expected, known = old.at(steady), true
	case tie && lower.Standing != upper.Standing:
		// This node has just started, so it relies on what each of the two knows about its own clock.
		best := lower
		if upper.Standing > lower.Standing {
			best = upper
		}
		expected, known = best.Wall, best.Standing == backed
	}
	now := lower.Wall
	if abs(upper.Wall-expected) < abs(lower.Wall-expected) {
		now = upper.Wall
	}
	a := &agreement{wall: own.Wall, steady: steady, highest: votes[len(votes)-1].Wall}
	a.partial = tie || len(votes) == 1
	a.verified = !tie || known && near(now, expected)

	// The confirmed time has its own median. One node that was down for a day thus delays no deletion.
	full := slices.ContainsFunc(votes, func(v Vote) bool { return v.Full })
	slices.SortFunc(votes, func(a, b Vote) int { return cmp.Compare(a.Wall-a.lag(full), b.Wall-b.lag(full)) })
	decisive := votes[(len(votes)-1)/2]
	confirmed := decisive.Wall - decisive.lag(full)

	alone := len(votes) == 1 && p.Peers > 0
	switch {
	case alone && known:
		// The node is cut off, and continues the last agreement by monotonic time.
		now, confirmed = expected, min(own.Wall, expected-old.lag)
		decisive.LagSteps = old.lagSteps
		a.guessed = true
	case alone:
		// The node has reached no other since it started. The lost quorum has its own alert.
		confirmed, a.verified, a.guessed = 0, false, true
	case tie:
		a.alert = "clocks of the nodes disagree; deletion by age follows the earlier time"
	}
	a.median = now
	if !a.verified {
		// In an undecided tie, each node may prefer its own clock. They share one history, which would step at each poll.
		a.median = lower.Wall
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

// overrule converts a Reading of this node's clock, taken at a monotonic time, to the cluster's time.
func (a *agreement) overrule(r Reading, steady int64) Reading {
	if a.outdated(r.Wall, steady) { // the clock has stepped again since the poll
		r.Wall = a.wall
	}
	r.Wall += a.offset
	if a.offset != 0 || r.Reached < r.Wall { // the dip of an outvoted clock means nothing
		r.Reached = r.Wall
	}
	r.Confirmed, r.Resumed = r.Wall-a.lag, a.resumed
	return r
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
	jumped := g.source.trusted && abs(steady-a.steady) > agreementAgeMax
	undecided := a.stepped(wall, steady) || a.partial && a.offset != 0
	switch {
	case jumped: // the jump may have corrected the clock, and then the offset is wrong
		return now
	case undecided:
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
