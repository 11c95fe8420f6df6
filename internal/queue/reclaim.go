package queue

import "slices"

// Presence is what a request says about a member in another process. It applies to all locks of the member, and is stored
// with them.
type Presence struct {
	// Reclaims means that the member sends a request every second while it has locks; see RequireReclaim.
	Reclaims bool `json:",omitempty"`
	// Excused means that the member's server is shutting down, so a lock that ends without an outcome counts no delivery.
	Excused bool `json:",omitempty"`
}

// The stored flags of a lock. Versions up to 0.5.0 read any flag as storedEmbedded, which accompanies the others.
const (
	storedEmbedded = 1 << iota
	storedReclaims
	storedExcused
)

func encodeHolder(m Member, p Presence) int64 {
	if !m.Embedded {
		return 0
	}
	return storedEmbedded | storedReclaims*boolNumber(p.Reclaims) | storedExcused*boolNumber(p.Excused)
}

func decodePresence(flags int64) Presence {
	return Presence{Reclaims: flags&storedReclaims != 0, Excused: flags&storedExcused != 0}
}

// Reclaim records a request of a member, which thus keeps its locks.
func (q *Queue) Reclaim(m Member, p Presence) {
	for _, l := range q.locks {
		if l.member == m {
			l.changed = l.changed || l.presence != p
			l.presence, l.reclaimBy = p, Never
		}
	}
}

// RequireReclaim limits the locks of the members that match, and that have Presence.Reclaims, to the given time. Reclaim
// removes the limit. With order by key the locks must run out instead, in case a member is running after all.
func (q *Queue) RequireReclaim(match func(Member) bool, millis int64) {
	for _, l := range q.locks {
		if l.presence.Reclaims && !q.config.OrderByKey && match(l.member) {
			l.reclaimBy = min(l.reclaimBy, q.now.Steady+millis)
		}
	}
}

// EndUnclaimed ends the locks that were not reclaimed in time, like EndLocks. Call it in each step, after the calls of
// Reclaim, whose requests may have waited for a slow disk.
func (q *Queue) EndUnclaimed() {
	unclaimed := func(l *lock) bool { return l.reclaimBy <= q.now.Steady }
	if !slices.ContainsFunc(q.locks, unclaimed) {
		return
	}
	for _, l := range q.locks {
		if unclaimed(l) {
			l.deadline, l.reclaimBy = q.now.Steady, Never
		}
	}
	q.expire()
}

// outcome returns the type that is applied to the items of l at its deadline.
func (l *lock) outcome() AckType {
	if l.endsAs == Lose && l.presence.Excused {
		return Return
	}
	return l.endsAs
}
