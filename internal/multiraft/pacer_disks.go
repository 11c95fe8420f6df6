package multiraft

import "time"

// diskSignal is optionally implemented by a Network that knows the disks of the other nodes. Its methods do not block.
type diskSignal interface {
	// SlowQuorum reports whether no quorum has fast disks.
	SlowQuorum() bool
	// Stretch extends a timeout by a factor that follows the disks of the fastest quorum.
	Stretch(time.Duration) time.Duration
}

// fastDisks stands in for a missing diskSignal.
type fastDisks struct{}

func (fastDisks) SlowQuorum() bool                      { return false }
func (fastDisks) Stretch(d time.Duration) time.Duration { return d }

func disksOf(t *Transport) diskSignal {
	if t != nil {
		if disks, ok := t.cfg.Network.(diskSignal); ok {
			return disks
		}
	}
	return fastDisks{}
}

// hangTime returns the duration from which a save counts as a hang. Giving up on a disk helps only if others are faster.
func (p *pacer) hangTime() time.Duration {
	if p.disks.SlowQuorum() {
		return sharedHungSave * p.timeout
	}
	return hungSave * p.timeout
}

// remembers reports whether a slow save at the given time still counts. A candidate saves nothing while it waits for slow voters.
func (p *pacer) remembers(at, now time.Time) bool {
	return now.Sub(at) <= saveMemory*p.timeout || p.disks.SlowQuorum() && now.Sub(at) <= savesPerRound*p.hangTime()
}

// proposeSlack is the factor of diskSignal.Stretch that ProposeTimeout already covers, since a proposal is only one round.
const proposeSlack = 8

// proposeTimeout returns ProposeTimeout, as extended for slow disks.
func (n *Node) proposeTimeout() time.Duration {
	return max(n.cfg.ProposeTimeout, n.pacer.disks.Stretch(n.cfg.ProposeTimeout/proposeSlack))
}
