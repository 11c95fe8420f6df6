package vitals

import (
	"slices"
	"time"
)

// everyQuorumHas reports whether no majority is left without the nodes that match.
func (j *judge) everyQuorumHas(own Status, now time.Time, match func(Status) bool) bool {
	others := j.count(func(p *peer) bool { return !p.current(now) || !match(p.status) })
	if !match(own) {
		others++
	}
	// Fencing a dead node takes a commit, which may itself need longer timeouts. They do not help a minority.
	if silent := j.silent(now); j.isMajority(len(j.live) + 1 - silent) {
		others -= silent
	}
	return !j.isMajority(others)
}

// silent counts the live peers that do not respond to polls. One behind a cut link can still be part of a quorum.
func (j *judge) silent(now time.Time) (n int) {
	for _, id := range j.live {
		if p := j.peer(id); !p.current(now) && now.Sub(p.missed) < statusLifetime && !slices.Contains(j.last.cutOff, id) {
			n++
		}
	}
	return n
}

// slowQuorum reports whether no quorum has fast disks right now. Unlike stretch, it needs no lasting condition, because
// the first slow fsync would already depose the leaders. stalled is this node's Status.Stalled.
func (j *judge) slowQuorum(stalled bool, now time.Time) bool {
	own := j.status(now)
	own.Stalled = stalled
	return j.everyQuorumHas(own, now, func(s Status) bool { return s.Stalled || s.Delay >= alertMin })
}

// stretch returns how often to double the timeouts of writes. It has few values, because a transactional id must be
// initialized again for each. Hung disks do not count, since waiting longer for them does not help.
func (j *judge) stretch(now time.Time) (doublings int64) {
	own := j.status(now)
	for i, least := range []time.Duration{alertMin, 2 * alertMin, hungMin / 2, hungMin} {
		if !j.everyQuorumHas(own, now, func(s Status) bool {
			hung := s.Delay >= min(max(hungMin, 2*s.LastSync), hungMax)
			return s.SlowDir != "" && max(s.Delay, s.LastSync) >= least && !hung
		}) {
			break
		}
		doublings = int64(i) + 2
	}
	return doublings
}
