package queue

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// onBothEngines is inQueueTest, and repeats the test on a cluster node that forwards every request.
// Package cluster tests replication and failover.
func onBothEngines(t *testing.T, alter func(*leat.QueueConfig), fn func(x *queueTest)) {
	t.Run("standalone", func(t *testing.T) { inQueueTest(t, alter, fn) })
	t.Run("cluster", func(t *testing.T) { runQueueTest(t, (*queueTest).openCluster, alter, fn) })
}

// onBothEnginesInSoak is onBothEngines for a test that lasts minutes, in which Raft keeps ticking.
func onBothEnginesInSoak(t *testing.T, alter func(*leat.QueueConfig), fn func(x *queueTest)) {
	if testenv.Soak() {
		onBothEngines(t, alter, fn)
	} else {
		inQueueTest(t, alter, fn)
	}
}

// queueCluster has two nodes and one data shard, with one replica.
type queueCluster struct {
	net     *faultnet.Network
	disks   [2]*faultdisk.Disk
	logs    [2]*leat.Log
	engines [2]*engineSpy
	used    int // the index of the node without the replica
}

func queueNodeName(i int) string { return fmt.Sprint("node", i+1) }

// openCluster starts the cluster and creates the topic "t".
func (x *queueTest) openCluster() {
	testenv.NeedsCluster(x)
	c := &queueCluster{net: faultnet.New(1), disks: [2]*faultdisk.Disk{faultdisk.New(1), faultdisk.New(2)}}
	x.cluster = c
	var errs [2]error
	var both sync.WaitGroup
	for i := range errs {
		both.Go(func() { errs[i] = x.openNode(i) })
	}
	both.Wait()
	require.NoError(x, errors.Join(errs[:]...))
	x.Cleanup(func() { require.NoError(x, errors.Join(c.logs[c.used].Close(), c.logs[1-c.used].Close())) })
	infos, err := fixture.CreateTopic(x, c.logs[0], "t", leat.TopicConfig{}).PartitionInfos(x.ctx)
	require.NoError(x, err)
	if infos[0].Replicas[0] == 1 {
		c.used = 1
	}
	x.l, x.engine = fixture.Client(x, c.logs[c.used], leat.Config{}), c.engines[c.used]
}

func (x *queueTest) openNode(i int) (err error) {
	x.cluster.engines[i] = new(engineSpy)
	x.cluster.logs[i], err = leat.Open(x.ctx, x.nodeConfig(i))
	return err
}

func (x *queueTest) nodeConfig(i int) leat.Config {
	c, name := x.cluster, queueNodeName(i)
	return seam.With(leat.Config{Dir: "/leat", Logger: slog.New(slog.DiscardHandler), Groups: leat.GroupsConfig{OffsetsPartitions: 1},
		Cluster: &replication.Config{NodeID: uint64(i + 1), RaftAddr: name + ":7001", ClientAddr: name + ":9092", Insecure: true,
			Seeds: map[uint64]string{1: "node1:7001", 2: "node2:7001"}, ReplicationFactor: 1, ShardsPerFactor: 1, DisableBalancing: true}}, seam.Machine{FS: c.disks[i].FS(), Network: c.net.Node(name).Process(), WrapEngine: c.engines[i].observe})
}

// crashNode restarts the test's node after a power loss, and waits until its locks have expired.
func (x *queueTest) crashNode() {
	c, name := x.cluster, queueNodeName(x.cluster.used)
	before, err := x.l.DescribeQueue(x.ctx, "q")
	require.NoError(x, err)
	c.net.Isolate(name)
	c.net.Node(name).Crash()
	c.disks[c.used].Crash(0)
	_ = errors.Join(c.logs[c.used].Close(), x.l.Close()) // its disk and network are gone
	c.net.Rejoin(name)
	require.NoError(x, x.openNode(c.used))
	x.l, x.engine = fixture.Client(x, c.logs[c.used], leat.Config{}), c.engines[c.used]
	time.Sleep(before.Config.LockDuration)
}

// settle waits for the work in the background. In a cluster, some of it waits for timers.
func (x *queueTest) settle() {
	if x.cluster != nil {
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

func (x *queueTest) produceWithoutMarkers(rs []leat.Record) {
	x.Helper()
	p, err := x.l.NewProducer()
	require.NoError(x, err)
	_, err = p.ProduceSync(x.ctx, rs...)
	require.NoError(x, errors.Join(err, p.Close()))
}

func (x *queueTest) countRecords(topic string) (n leat.Offset) {
	x.Helper()
	c, err := x.l.NewConsumer(leat.Assign(topic))
	require.NoError(x, err)
	for _, err := range c.RecordsToEnd(x.ctx) {
		require.NoError(x, err)
		n++
	}
	require.NoError(x, c.Close())
	return n
}

// otherLog returns the node that the test does not use, or the standalone Log.
func (x *queueTest) otherLog() *leat.Log {
	if x.cluster == nil {
		return x.l
	}
	return x.cluster.logs[1-x.cluster.used]
}
