package coordinators

import (
	"context"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/coordinator"
)

// remotePollInterval is how often a member polls a remote coordinator, in case a call of rpc.KindWake is lost.
const remotePollInterval = time.Second

// Watch implements engine.Groups. It watches the local coordinator, to which a remote one passes its signals.
func (g *Groups) Watch(group, member string) (changes <-chan struct{}, stop func()) {
	out := make(chan struct{}, 1)
	ctx, cancel := context.WithCancel(g.core.Ctx)
	done := make(chan struct{})
	g.tasks.Go(func() {
		defer close(done)
		g.watch(ctx, group, member, out)
	})
	var once sync.Once
	return out, func() {
		once.Do(func() {
			cancel()
			<-done
		})
	}
}

func (g *Groups) watch(ctx context.Context, group, member string, out chan<- struct{}) {
	notify := func() { base.Signal(out) }
	timer := g.core.Clock.NewTimer(remotePollInterval)
	defer timer.Stop()
	var local <-chan struct{}
	unwatch := func() {}
	defer func() { unwatch() }()
	for {
		changed := g.core.Leaders.Next()
		p, err := g.GroupPartition(ctx, group)
		here := err == nil && p.Leader().Node == g.core.Self
		if coord := g.core.Host.ExistingCoordinator(); coord != nil && local == nil {
			local, unwatch = coord.Watch(group, member)
			notify() // for changes before the Watch
		}
		select {
		case <-local:
			notify()
		case <-changed:
			// The group may have a new coordinator, which must hear from the member before its session expires.
			notify()
		case <-timer.C():
			if !here {
				notify()
			}
			timer.Reset(remotePollInterval)
		case <-ctx.Done():
			return
		}
	}
}

// wakeRequest names a member. The names need not be UTF-8.
type wakeRequest struct {
	Group  []byte `json:"group"`
	Member []byte `json:"member"`
}

// pendingWakes has the groups and members to be woken, for each node to which a goroutine is sending.
type pendingWakes struct {
	mu sync.Mutex
	by map[base.NodeID]map[[2]string]bool
}

// WakeMember implements engine.GroupBackend. Any node may be the server of a dialed member.
func (g *Groups) WakeMember(group, member string) {
	own, _ := coordinator.NodeOfMember(member)
	dialed := coordinator.IsDialedMember(member)
	g.wakes.mu.Lock()
	defer g.wakes.mu.Unlock()
	for b := range g.core.Machine.Image().Brokers() {
		if b.ID == g.core.Self || !b.Live() || b.ID != own && !dialed {
			continue
		}
		if g.wakes.by[b.ID] == nil {
			g.wakes.by[b.ID] = make(map[[2]string]bool)
			g.tasks.Go(func() { g.sendWakes(b.ID) })
		}
		g.wakes.by[b.ID][[2]string{group, member}] = true
	}
}

// sendWakes wakes a node's members until none is pending.
func (g *Groups) sendWakes(node base.NodeID) {
	for {
		g.wakes.mu.Lock()
		pending := g.wakes.by[node]
		var reqs []wakeRequest
		for name := range pending {
			reqs = append(reqs, wakeRequest{[]byte(name[0]), []byte(name[1])})
		}
		clear(pending)
		if len(reqs) == 0 {
			delete(g.wakes.by, node)
		}
		g.wakes.mu.Unlock()
		if len(reqs) == 0 {
			return
		}
		ctx, cancel := context.WithTimeout(g.core.Ctx, remotePollInterval)
		_, _ = rpc.Ask[struct{}](ctx, g.core.Transport, g.core.RaftAddr(node), rpc.KindWake, reqs) // the members also poll
		cancel()
	}
}

func (g *Groups) serveWake(_ context.Context, reqs []wakeRequest) (struct{}, error) {
	if coord := g.core.Host.ExistingCoordinator(); coord != nil {
		for _, r := range reqs {
			coord.Wake(string(r.Group), string(r.Member))
		}
	}
	return struct{}{}, nil
}
