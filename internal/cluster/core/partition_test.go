package core

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/testenv"
)

// awayPartition returns a partition of a known topic whose shard is not local.
func awayPartition() (*Core, *Partition) {
	topic := &Topic{Name: "t"}
	c := &Core{table: newTopicTable()}
	p := &Partition{c: c, Topic: topic, Shard: 16}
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
	testenv.AwaitLocking(t, "(*Partition).settle")
	came := new(store.Partition)
	p.stored.Store(came)
	c.Shards.Put(16, &Shard{ID: 16})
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
		var err error
		c.Store, err = store.Open(db.Options{Dir: "empty", FS: db.NewMemFS()}) // does not contain the partition
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Store.Close()) }()
		c.Shards.Put(16, &Shard{ID: 16})
		wake := make(chan struct{}, 1)
		p.Watch(wake)
		select {
		case <-wake:
		default:
		}
		c.Shards.Remove(16)
		c.ReplicasChanged(16)
		select {
		case <-wake:
		default:
			t.Error("the Consumer was not woken")
		}
	})
}
