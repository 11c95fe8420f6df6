package replicas

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/raftmeta"
)

const (
	// lagMax is the maximum lag of a preferred read replica. Clients wait there for records that it
	// lacks, 500 ms by default.
	lagMax = 300 * time.Millisecond
	// lagInterval is the time between probes of a shard's followers. lagKnown is how long a result
	// stays valid, which is longer than a client's fetch wait.
	lagInterval = time.Second
	lagKnown    = 10 * time.Second
)

// followerLag tracks which followers keep up with a shard that this node leads. Followers are
// probed only while clients ask for a read replica.
type followerLag struct {
	mu      sync.Mutex
	looking bool
	looked  time.Time // when the last probe ended
	keepUp  map[base.NodeID]bool
}

// Readable returns the nodes from which clients may read a shard that this node leads; none before
// the first probe. A follower that lacks a client's offset would block the fetch, and some clients
// stay there until it catches up.
func (mgr *Manager) Readable(shard base.ShardID) []int32 {
	sh := mgr.shards.Get(shard)
	if sh == nil {
		return nil
	}
	lag := &sh.lag
	lag.mu.Lock()
	defer lag.mu.Unlock()
	age := mgr.core.Clock.Now().Sub(lag.looked)
	if !lag.looking && age >= lagInterval {
		lag.looking = true
		mgr.tasks.Go(sh.probeFollowers)
	}
	if age >= lagKnown {
		return nil
	}
	return slices.DeleteFunc(mgr.health.Placement(mgr.core.Machine.Image(), shard).InSync, func(n int32) bool { return !lag.keepUp[base.NodeID(n)] })
}

// probeFollowers determines which followers reach the leader's current applied index within lagMax.
func (s *managedShard) probeFollowers() {
	ctx, cancel := context.WithTimeout(s.ctx, lagMax)
	defer cancel()
	keepUp := make(map[base.NodeID]bool)
	var mu sync.Mutex
	var asked sync.WaitGroup
	own, err := s.core.Applied(s.ID)
	if meta := s.core.Machine.Image().Shard(s.ID); meta != nil && err == nil {
		for _, r := range meta.Replicas {
			if r.State != raftmeta.ReplicaVoter || r.Node == s.core.Self {
				continue
			}
			asked.Go(func() {
				if s.manager.reaches(ctx, s.ID, r, own) {
					mu.Lock()
					defer mu.Unlock()
					keepUp[r.Node] = true
				}
			})
		}
	}
	asked.Wait()
	s.lag.mu.Lock()
	defer s.lag.mu.Unlock()
	s.lag.looking, s.lag.looked, s.lag.keepUp = false, s.core.Clock.Now(), keepUp
}

// reaches waits until a replica has applied index. It returns false if ctx ends first.
func (mgr *Manager) reaches(ctx context.Context, shard base.ShardID, r raftmeta.Replica, index base.RaftIndex) bool {
	for range mgr.core.Attempts(ctx) {
		reply, err := rpc.Call[progressReply](ctx, mgr.core.Transport, mgr.core.RaftAddr(r.Node), rpc.KindProgress, progressRequest{Shard: shard, Replica: r.ID})
		if err == nil && reply.Applied >= index {
			return true
		}
	}
	return false
}
