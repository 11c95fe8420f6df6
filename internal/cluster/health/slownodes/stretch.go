package slownodes

import "time"

// hungMin is the fsync time from which a disk counts as hung. It rises up to hungMax while a quorum needs such disks.
const (
	hungMin = 4 * time.Second
	hungMax = 10 * time.Second
)

// HangTime returns the fsync time from which a disk counts as hung. It stays above that of the fastest quorum.
func (v *Verdicts) HangTime() time.Duration {
	return min(max(hungMin, 2*slowDiskMin<<v.Doublings), hungMax)
}

// slowQuorum reports whether no quorum has fast disks right now. Unlike doublings, it needs no lasting condition, because
// the first slow fsync would already depose the leaders. stalled is this node's Status.Stalled.
func (j *judge) slowQuorum(stalled bool, now time.Time) bool {
	own := j.status(now)
	own.Stalled = stalled
	return j.everyQuorumHas(own, now, func(s Status) bool { return s.Stalled || s.Delay >= slowDiskMin })
}

// doublings returns how often to double the timeouts of writes: twice once the fastest quorum needs 250 ms for an fsync, and
// once more at 500 ms, 2 s and 4 s. It has few values, because a transactional id must be initialized again for each.
func (j *judge) doublings(now time.Time) (doublings int) {
	own := j.status(now)
	for i, least := range []time.Duration{slowDiskMin, 2 * slowDiskMin, hungMin / 2, hungMin} {
		isSlow := func(s Status) bool {
			// The running fsync takes far longer than the one before. To wait longer for such a disk does not help.
			hung := s.Delay >= min(max(hungMin, 2*s.LastSync), hungMax)
			return s.SlowDir != "" && max(s.Delay, s.LastSync) >= least && !hung
		}
		if !j.everyQuorumHas(own, now, isSlow) {
			break
		}
		doublings = i + 2
	}
	return doublings
}

// everyQuorumHas reports whether no majority is left without the nodes that match. A peer that has sent no status is
// presumed not to match.
func (j *judge) everyQuorumHas(own Status, now time.Time, match func(Status) bool) bool {
	others := j.count(func(p *peer) bool { return !p.current(now) || !match(p.status) })
	if !match(own) {
		others++
	}
	// One node has a slow disk, and another restarts. Every commit now needs the slow disk, including the one that would
	// fence the absent node. But if a majority is silent, this node is isolated, and longer timeouts would not help it.
	silent := j.count(func(p *peer) bool { return !p.current(now) && now.Sub(p.missed) < statusLifetime })
	if j.isMajority(len(j.live) + 1 - silent) {
		others -= silent
	}
	return !j.isMajority(others)
}
