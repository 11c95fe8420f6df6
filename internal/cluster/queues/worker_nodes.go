package queues

import (
	"context"
	"errors"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/queue"
)

// NewWorkerID implements engine.Queues.
func (q *Router) NewWorkerID() string { return coordinator.NodeMemberID(q.core.Self, q.core.Epoch()) }

// Sickness implements engine.Queues.
func (q *Router) Sickness() (sick, hung bool, changed <-chan struct{}) {
	changed = q.core.Eligibility.Next()
	sick = !q.core.May(q.core.Self, eligibility.TakeWork)
	hung = !q.core.May(q.core.Self, eligibility.TrustItsMetadata) // which is denied only to a sick node whose disk hangs
	return sick, hung, changed
}

// followNodes ends the locks of the workers whose process has ended, until the node closes.
func (q *Router) followNodes() {
	w := q.core.Machine.Watch(nil)
	defer w.Close()
	var known map[base.NodeID]base.RaftIndex
	for {
		select {
		case <-w.News():
		case <-q.core.Ctx.Done():
			return
		}
		if d, _ := w.Take(); len(slices.Collect(d.Brokers())) == 0 {
			continue
		}
		if oldest := q.runningEpochs(); !maps.Equal(oldest, known) {
			known = oldest
			q.shares.manager.SetGone(func(m queue.Member) bool {
				node, epoch := coordinator.NodeOfMember(m.ID)
				return m.Embedded && epoch != 0 && epoch < oldest[node]
			})
		}
	}
}

// runningEpochs returns, for each node, the oldest broker epoch that may still be running. Fencing alone ends none:
// the workers of a node that is cut off rely on the duration of their locks.
func (q *Router) runningEpochs() map[base.NodeID]base.RaftIndex {
	brokers := slices.Collect(q.core.Machine.Image().Brokers())
	exited := make([]bool, len(brokers))
	fanout.Each(len(brokers), func(i int) { exited[i] = brokers[i].Fenced && q.refuses(brokers[i].ID) })
	oldest := make(map[base.NodeID]base.RaftIndex)
	for i, b := range brokers {
		oldest[b.ID] = b.Epoch
		if exited[i] {
			oldest[b.ID]++
		}
	}
	return oldest
}

// refuses reports whether a peer's host responds that nothing listens at its address.
func (q *Router) refuses(node base.NodeID) bool {
	const timeout, refusedOnWindows = 3 * time.Second, syscall.Errno(10061)
	if node == q.core.Self {
		return false
	}
	ctx, cancel := context.WithTimeout(q.core.Ctx, timeout)
	defer cancel()
	_, err := rpc.Call[core.AwaitReply](ctx, q.core.Transport, q.core.RaftAddr(node), rpc.KindAwait, core.AwaitRequest{})
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, refusedOnWindows)
}
