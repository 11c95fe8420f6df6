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

// A replica may be behind what the leader told before the node had it: what is said of a
// partition never goes back.
func TestInfoNeverGoesBack(t *testing.T) {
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

// awaitLocking waits until a function waits for a mutex, of which only the stacks of the
// goroutines tell.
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

// awayPartition is one of a topic that the node knows, whose shard is not here.
func awayPartition() (*Node, *Partition) {
	topic := &Topic{name: "t"}
	c := &Node{table: topicTable{byID: map[engine.TopicID]*Topic{{1}: topic}}}
	p := &Partition{c: c, topic: topic, shard: 16}
	topic.state.Store(&topicState{partitions: []*Partition{p}})
	return c, p
}

// A Consumer begins to watch a partition just when it comes to this node: it looked before,
// and goes on when the arrival has been noticed. It must stay where the partition is.
func TestWatchersStayWithAPartitionThatComes(t *testing.T) {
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
	came.Watch(wake) // what another settle does meanwhile
	p.watched = came
	p.mu.Unlock()
	<-done
	p.mu.Lock()
	defer p.mu.Unlock()
	require.Same(t, came, p.watched)
}

// A Consumer waits for a partition that is to come to this node, but its shard moves away
// before: it has to look again, and read elsewhere.
func TestWatchersLookAgainWhenAPartitionDoesNotCome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, p := awayPartition()
		c.store = openNode(t).store // which has nothing of it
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
			t.Error("nobody told the Consumer")
		}
	})
}
