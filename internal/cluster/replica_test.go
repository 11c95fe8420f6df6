package cluster

import (
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

// A new local replica may lag behind bounds that the leader reported earlier. The reported bounds
// never decrease.
func TestPartitionInfoIsMonotonic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := createTopic(t, openNode(t), engine.NewTopic{Name: "t", Number: 1}).partition(0)
		require.NotNil(t, p.here())
		p.learn(3, 9)
		info, err := p.Info(t.Context())
		require.NoError(t, err)
		require.Equal(t, [2]base.Offset{3, 9}, [2]base.Offset{info.LogStart, info.HighWatermark})
	})
}

// awaitLocking waits until a function is blocked on a mutex, which only the goroutine stacks
// reveal.
func awaitLocking(t *testing.T, function string) {
	t.Helper()
	stacks := make([]byte, 4<<20)
	require.Eventually(t, func() bool {
		for _, one := range strings.Split(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
			if strings.Contains(one, function) && strings.Contains(one, "sync.(*Mutex).Lock") {
				return true
			}
		}
		return false
	}, 20*time.Second, time.Millisecond)
}

// awayPartition returns a partition of a known topic whose shard is not local.
func awayPartition() (*Node, *Partition) {
	topic := &Topic{name: "t"}
	c := &Node{table: newTopicTable()}
	p := &Partition{c: c, topic: topic, shard: 16}
	topic.state.Store(&topicState{partitions: []*Partition{p}})
	c.table.put(topic, []*Partition{p})
	return c, p
}

// A Consumer starts watching a partition just as it arrives on this node: it looks up the replica
// before the arrival and continues after the arrival was handled. It must end up watching the local
// replica.
func TestWatchersBindToArrivingPartition(t *testing.T) {
	t.Parallel()
	c, p := awayPartition()
	wake := make(chan struct{}, 1)
	p.Watch(wake)

	p.mu.Lock()
	done := make(chan struct{})
	go func() {
		defer close(done)
		p.settle()
	}()
	awaitLocking(t, "(*Partition).settle")
	came := new(store.Partition)
	p.stored.Store(came)
	c.shards.put(&shard{id: 16})
	came.Watch(wake) // what a concurrent settle does
	p.watched = came
	p.mu.Unlock()
	<-done
	p.mu.Lock()
	defer p.mu.Unlock()
	require.Same(t, came, p.watched)
}

// A Consumer waits for a partition assigned to this node, but the shard moves away first. The
// Consumer must be woken, to read remotely.
func TestWatchersWakeWhenPartitionMovesAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, p := awayPartition()
		c.store = openNode(t).store // does not contain the partition
		c.shards.put(&shard{id: 16})
		wake := make(chan struct{}, 1)
		p.Watch(wake)
		select {
		case <-wake:
		default:
		}
		c.shards.remove(16)
		c.replicasChanged(16)
		select {
		case <-wake:
		default:
			t.Error("the Consumer was not woken")
		}
	})
}
