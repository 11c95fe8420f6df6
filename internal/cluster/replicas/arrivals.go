package replicas

import (
	"maps"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
)

// arrivals is the set of local shards that gained or lost partitions since the last take. Its size
// is bounded by the number of shards.
type arrivals struct {
	signal chan struct{} // capacity 1

	mu     sync.Mutex
	shards map[base.ShardID]bool
}

func newArrivals() *arrivals {
	return &arrivals{signal: make(chan struct{}, 1), shards: make(map[base.ShardID]bool)}
}

// note is called by replication. It does not block.
func (a *arrivals) note(shard base.ShardID) {
	a.mu.Lock()
	a.shards[shard] = true
	a.mu.Unlock()
	base.Signal(a.signal)
}

// take returns the shards, unordered, and clears the set.
func (a *arrivals) take() []base.ShardID {
	a.mu.Lock()
	defer a.mu.Unlock()
	all := slices.Collect(maps.Keys(a.shards))
	clear(a.shards)
	return all
}
