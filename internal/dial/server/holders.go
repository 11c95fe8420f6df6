package server

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"unique"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// holdersMax limits the members and the workers of a session. One that is displaced returns with its next request.
const holdersMax = 8 << 10

// holders are the group members and the workers of a session. When its connection ends, their coordinators and leaders are
// told why, so that partitions and jobs need not wait for a timeout.
type holders struct {
	mu      sync.Mutex
	members map[groupMember]struct{}
	workers map[lockHolder]queue.Presence
}

// groupMember is a member of a consumer group that may own partitions.
type groupMember struct{ group, id string }

// lockHolder is a worker that may have locks in a partition.
type lockHolder struct {
	in     *catalog.Partition
	group  unique.Handle[string]
	member queue.Member
}

// noteHeartbeat follows a member's successful heartbeats. The first one may already assign partitions.
func (h *holders) noteHeartbeat(q *coordinator.HeartbeatRequest) {
	if !coordinator.IsDialedMember(q.Member) {
		return
	}
	member, leaves := groupMember{q.Group, q.Member}, q.Epoch < 0
	h.mu.Lock()
	defer h.mu.Unlock()
	if leaves {
		delete(h.members, member)
	} else {
		setHolder(h.members, member, struct{}{})
	}
}

// noteExchange follows a worker's successful requests.
func (h *holders) noteExchange(p *catalog.Partition, group string, r *sharetype.Request, res *sharetype.Result) {
	holder := lockHolder{p, unique.Make(group), r.Member}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch _, known := h.workers[holder]; {
	case r.Leave != 0:
		delete(h.workers, holder)
	case !known && len(res.Deliveries)+len(res.Unreceived)+len(r.Acks) > 0:
		setHolder(h.workers, holder, r.Presence)
	}
}

// setHolder stores a holder, and displaces another one if there are more than holdersMax.
func setHolder[K comparable, V any](all map[K]V, holder K, v V) {
	all[holder] = v
	for other := range all {
		if len(all) <= holdersMax {
			return
		}
		if other != holder {
			delete(all, other)
		}
	}
}

// RequireReclaim implements session.Peer.
func (p *peer) RequireReclaim(ctx context.Context) {
	var members sync.WaitGroup
	defer members.Wait()
	members.Go(func() { p.tellCoordinators(ctx) })
	p.tellLeaders(ctx, func(r *queue.Request) { r.ReclaimMillis = p.Engine.Stretch(base.ReclaimTimeout).Milliseconds() })
}

// Excuse implements session.Peer.
func (p *peer) Excuse(ctx context.Context) {
	// If all nodes close at once, this node may lead a queue and lose its quorum during the write. ctx cannot end that
	// write, but Log.Close does, once the listeners have closed. So the listener must not wait for it.
	told := make(chan struct{})
	p.Calls.Go(func() {
		defer close(told)
		p.tellLeaders(ctx, func(r *queue.Request) { r.Presence.Excused = true })
	})
	select {
	case <-told:
	case <-ctx.Done():
	}
}

func (p *peer) tellCoordinators(ctx context.Context) {
	p.holders.mu.Lock()
	members := slices.Collect(maps.Keys(p.holders.members))
	p.holders.mu.Unlock()
	fanout.Each(len(members), func(i int) {
		m := members[i]
		g, err := p.Groups.Service(ctx, true)
		if err == nil {
			_, err = g.Heartbeat(ctx, coordinator.HeartbeatRequest{Group: m.group, Member: m.id, Epoch: coordinator.DisconnectedEpoch})
		}
		if !errors.Is(err, coordinator.ErrUnknownMember) {
			p.reportUntold(m.group, err)
		}
	})
}

// tellLeaders sends a request for no jobs on behalf of each worker.
func (p *peer) tellLeaders(ctx context.Context, complete func(*queue.Request)) {
	p.holders.mu.Lock()
	workers := maps.Clone(p.holders.workers)
	p.holders.mu.Unlock()
	list := slices.Collect(maps.Keys(workers))
	fanout.Each(len(list), func(i int) {
		w := list[i]
		r := queue.Request{Member: w.member, Presence: workers[w]}
		complete(&r)
		leader, err := p.Engine.Share(w.in.At, w.group.Value())
		if err == nil {
			_, err = leader.Exchange(ctx, sharetype.Request{Request: r})
		}
		if !queueadmin.IsGone(queueadmin.ShareError(w.in, w.group.Value(), err)) {
			p.reportUntold(w.group.Value(), err)
		}
	})
}

// reportUntold logs the failure of a request that only shortens a timeout, or saves an attempt. A canceled one was not needed.
func (p *peer) reportUntold(group string, err error) {
	if err != nil && !errors.Is(err, context.Canceled) {
		p.Logger.Info("reporting the disconnection of a dialed Log failed; its timeouts apply", "group", group, "err", err)
	}
}
