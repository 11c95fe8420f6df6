package health

import (
	"context"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
)

// clockPollTimeout limits a poll, for which deletions may wait.
const clockPollTimeout = time.Second

// Clocks compares this node's clock with those of the other nodes; see package clockguard.
type Clocks struct{ core *core.Core }

// NewClocks returns the node's Clocks, and registers the call that it serves.
func NewClocks(c *core.Core) *Clocks {
	c.Handle(rpc.KindClock, rpc.ToMembers, rpc.JSONHandler(func(context.Context, struct{}) (clockguard.Vote, error) {
		return c.Guard.Vote(), nil
	}))
	return &Clocks{core: c}
}

// Start returns after the first poll. The Log's Guard runs the later ones.
func (cl *Clocks) Start() { cl.core.Guard.Join(cl.poll) }

func (cl *Clocks) poll(all bool) (p clockguard.Poll) {
	ctx, cancel := context.WithTimeout(cl.core.Changing, clockPollTimeout)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	for b := range cl.core.Machine.Image().Brokers() {
		if b.ID == cl.core.Self {
			continue
		}
		p.Peers++
		if !all && !b.Live() {
			continue
		}
		calls.Go(func() {
			vote, err := rpc.Ask[clockguard.Vote](ctx, cl.core.Transport, cl.core.RaftAddr(b.ID), rpc.KindClock, struct{}{})
			if err != nil {
				cl.core.Logger.Debug("clock poll failed", "peer", b.ID, "err", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			p.Votes = append(p.Votes, vote)
		})
	}
	calls.Wait()
	return p
}
