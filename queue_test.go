package leat

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/faultdisk"
	"github.com/leatlog/leat/internal/faultnet"
	"github.com/leatlog/leat/internal/seam"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// queueTest is a Log in a bubble, with the topic "t" and the queue "q".
type queueTest struct {
	*testing.T
	ctx context.Context
	fs  *vfs.MemFS
	l   *Log
	// change, if not nil, changes the Config of each Open.
	change func(*Config)

	cluster *queueCluster // nil for a standalone Log
}

func inQueueTest(t *testing.T, alter func(*QueueConfig), fn func(x *queueTest)) {
	runQueueTest(t, (*queueTest).open, alter, fn)
}

func runQueueTest(t *testing.T, open func(*queueTest), alter func(*QueueConfig), fn func(x *queueTest)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
		defer cancel()
		x := &queueTest{T: t, ctx: ctx, fs: vfs.NewCrashableMem()}
		open(x)
		if x.cluster == nil {
			mustTopic(t, x.l, "t", TopicConfig{})
		}
		if alter != nil {
			require.NoError(t, x.l.AlterQueue(ctx, "q", alter))
		}
		fn(x)
	})
}

func (x *queueTest) open() {
	cfg := Config{Machine: seam.Machine{FS: x.fs}, Logger: slog.New(slog.DiscardHandler), Groups: GroupsConfig{OffsetsPartitions: 1}}
	if x.change != nil {
		x.change(&cfg)
	}
	x.l = openTest(x, cfg)
}

func (x *queueTest) restart() {
	require.NoError(x, x.l.Close())
	x.open()
}

// crash continues with what is durable.
func (x *queueTest) crash() {
	if x.cluster != nil {
		x.crashNode()
		return
	}
	x.fs = x.fs.CrashClone(vfs.CrashCloneCfg{})
	require.NoError(x, x.l.Close())
	x.open()
}

func (x *queueTest) produce(rs ...Record) {
	x.Helper()
	if x.cluster != nil {
		x.produceWithoutMarkers(rs)
		return
	}
	require.NoError(x, x.l.Update(x.ctx, func(tx *Tx) error { return tx.Produce(rs...) }))
}

func jobRecord(value string, headers ...Header) Record {
	return Record{Topic: "t", Value: []byte(value), Headers: headers}
}

func (x *queueTest) worker(group, topic string, opts ...WorkOption) *Worker {
	x.Helper()
	w, err := x.l.NewWorker(x.ctx, group, []string{topic}, opts...)
	require.NoError(x, err)
	return w
}

func (x *queueTest) take(w *Worker, values ...string) (jobs []*Job) {
	x.Helper()
	var got []string
	for len(jobs) < len(values) {
		more, err := w.Take(x.ctx, len(values)-len(jobs))
		require.NoError(x, err)
		for _, j := range more {
			jobs, got = append(jobs, j), append(got, string(j.Value))
		}
	}
	require.Equal(x, values, got)
	return jobs
}

func (x *queueTest) takeNothing(w *Worker, d time.Duration) {
	x.Helper()
	ctx, cancel := context.WithTimeout(x.ctx, d)
	defer cancel()
	_, err := w.Take(ctx, 1)
	require.ErrorIs(x, err, context.DeadlineExceeded)
}

func (x *queueTest) counts() QueueCounts {
	x.Helper()
	x.settle()
	info, err := x.l.DescribeQueue(x.ctx, "q")
	require.NoError(x, err)
	info.Oldest = time.Time{}
	return info.QueueCounts
}

func (x *queueTest) partition(topic string) *Partition {
	return topicPartition(x, x.l, topic, 0)
}

// end returns the end offset of a topic, as if transactions had no markers.
func (x *queueTest) end(topic string) Offset {
	if x.cluster != nil {
		return x.countRecords(topic)
	}
	info, err := x.partition(topic).Info(x.ctx)
	require.NoError(x, err)
	return info.HighWatermark
}

// work runs Work until the returned function is called.
func (x *queueTest) work(fn func(context.Context, *Job) error, opts ...WorkOption) (stop func()) {
	ctx, cancel := context.WithCancel(x.ctx)
	done := make(chan error, 1)
	go func() { done <- x.l.Work(ctx, "q", []string{"t"}, fn, opts...) }()
	return func() {
		cancel()
		require.Equal(x, context.Canceled, <-done)
	}
}

// onBothEngines is inQueueTest, and repeats the test on a cluster node that forwards every request.
// Package cluster tests replication and failover.
func onBothEngines(t *testing.T, alter func(*QueueConfig), fn func(x *queueTest)) {
	t.Run("standalone", func(t *testing.T) { inQueueTest(t, alter, fn) })
	t.Run("cluster", func(t *testing.T) { runQueueTest(t, (*queueTest).openCluster, alter, fn) })
}

// onBothEnginesInSoak is onBothEngines for a test that lasts minutes, in which Raft keeps ticking.
func onBothEnginesInSoak(t *testing.T, alter func(*QueueConfig), fn func(x *queueTest)) {
	if testenv.Soak() {
		onBothEngines(t, alter, fn)
	} else {
		inQueueTest(t, alter, fn)
	}
}

// queueCluster has two nodes and one data shard, with one replica.
type queueCluster struct {
	net   *faultnet.Network
	disks [2]*faultdisk.Disk
	logs  [2]*Log
	used  int // the index of the node without the replica
}

func queueNodeName(i int) string { return fmt.Sprint("node", i+1) }

// openCluster starts the cluster and creates the topic "t".
func (x *queueTest) openCluster() {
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
	infos, err := mustTopic(x, c.logs[0], "t", TopicConfig{}).PartitionInfos(x.ctx)
	require.NoError(x, err)
	if infos[0].Replicas[0] == 1 {
		c.used = 1
	}
	x.l = c.logs[c.used]
}

func (x *queueTest) openNode(i int) (err error) {
	c, name := x.cluster, queueNodeName(i)
	fs := c.disks[i].FS()
	c.logs[i], err = Open(x.ctx, Config{Dir: "/leat", Logger: slog.New(slog.DiscardHandler), Groups: GroupsConfig{OffsetsPartitions: 1},
		Machine: seam.Machine{FS: fs, RaftFS: replication.NewFS(fs), Network: c.net.Node(name).Process()},
		Cluster: &ClusterConfig{NodeID: uint64(i + 1), RaftAddr: name + ":7001", ClientAddr: name + ":9092", Insecure: true,
			Seeds: map[uint64]string{1: "node1:7001", 2: "node2:7001"}, ReplicationFactor: 1, ShardsPerFactor: 1, DisableBalancing: true}})
	return err
}

// crashNode restarts the test's node after a power loss, and waits until its locks have expired.
func (x *queueTest) crashNode() {
	c, name := x.cluster, queueNodeName(x.cluster.used)
	before, err := x.l.DescribeQueue(x.ctx, "q")
	require.NoError(x, err)
	c.net.Isolate(name)
	c.net.Node(name).Crash()
	c.disks[c.used].Crash(0)
	_ = x.l.Close() // its disk and network are gone
	c.net.Rejoin(name)
	require.NoError(x, x.openNode(c.used))
	x.l = c.logs[c.used]
	time.Sleep(before.Config.LockDuration)
}

// settle waits for the work in the background. In a cluster, some of it waits for timers.
func (x *queueTest) settle() {
	if x.cluster != nil {
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

func (x *queueTest) produceWithoutMarkers(rs []Record) {
	x.Helper()
	p, err := x.l.NewProducer()
	require.NoError(x, err)
	_, err = p.ProduceSync(x.ctx, rs...)
	require.NoError(x, errors.Join(err, p.Close()))
}

func (x *queueTest) countRecords(topic string) (n Offset) {
	x.Helper()
	c, err := x.l.NewConsumer(Assign(topic))
	require.NoError(x, err)
	for _, err := range c.RecordsToEnd(x.ctx) {
		require.NoError(x, err)
		n++
	}
	require.NoError(x, c.Close())
	return n
}
