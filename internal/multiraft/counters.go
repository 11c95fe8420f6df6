package multiraft

import (
	"errors"
	"sync/atomic"
)

// Counters counts the outcomes of proposals to a Node's shards since the Node was opened.
type Counters struct {
	// Proposals counts proposals submitted to Raft. Busy counts those rejected with ErrBusy.
	Proposals int64
	Busy      int64
	// Dropped counts proposals that Raft dropped, for example on a leader change. TimedOut counts
	// those that timed out.
	Dropped  int64
	TimedOut int64
}

// Counters returns the current values of the counters.
func (n *Node) Counters() Counters {
	return Counters{
		Proposals: n.counters.proposals.Load(),
		Busy:      n.counters.busy.Load(),
		Dropped:   n.counters.dropped.Load(),
		TimedOut:  n.counters.timedOut.Load(),
	}
}

type counters struct {
	proposals, busy, dropped, timedOut atomic.Int64
}

// proposed counts the result of submitting a proposal.
func (c *counters) proposed(err error) {
	switch {
	case err == nil:
		c.proposals.Add(1)
	case errors.Is(err, ErrBusy):
		c.busy.Add(1)
	}
}

// settled counts the outcome of a proposal.
func (c *counters) settled(err error) {
	switch {
	case errors.Is(err, ErrDropped):
		c.dropped.Add(1)
	case errors.Is(err, ErrTimeout):
		c.timedOut.Add(1)
	}
}
