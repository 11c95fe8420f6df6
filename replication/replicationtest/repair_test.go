package replicationtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// valueLogThreshold is the batch size from which these tests write directly to the value log.
const valueLogThreshold = 2000

func large(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "value %d of many. ", i), 200) }

func produceLarge(t *testing.T, l *leat.Log, from, to int) {
	t.Helper()
	p, err := l.NewProducer()
	require.NoError(t, err)
	for i := from; i < to; i++ {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: large(i)})
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
}

// requireLarge reads and checks the first n values through one node.
func requireLarge(t *testing.T, l *leat.Log, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	c, err := l.NewConsumer(leat.Assign("t", 0), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	defer c.Close()
	for i := 0; i < n; {
		rs, err := c.Poll(ctx, 100)
		require.NoError(t, err)
		for _, r := range rs {
			require.Equal(t, string(large(i)), string(r.Value))
			i++
		}
	}
}

// repairs records the events reported by the hooks of a cluster's nodes.
type repairs struct {
	mu      sync.Mutex
	events  []string
	changed chan struct{} // closed on the next event
}

func (r *repairs) record(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, fmt.Sprintf(format, args...))
	close(r.changed)
	r.changed = make(chan struct{})
}

// await blocks until an event has been reported the given number of times.
func (r *repairs) await(t *testing.T, times int, what string) {
	t.Helper()
	timeout := time.After(time.Minute)
	for {
		n, again := r.times(what)
		if n >= times {
			return
		}
		select {
		case <-again:
		case <-timeout:
			r.mu.Lock()
			defer r.mu.Unlock()
			t.Fatalf("%q was reported %d times, want %d: %q", what, n, times, r.events)
		}
	}
}

// times returns how often an event was reported, and a channel that is closed on the next event.
func (r *repairs) times(what string) (n int, again <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, event := range r.events {
		if event == what {
			n++
		}
	}
	return n, r.changed
}

// readUntilDetected reads the first n records through a node until it has detected corruption in
// each of the partitions. One pass may not be enough: a node that has just started reads from other
// nodes while its replicas lag.
func (r *repairs) readUntilDetected(t *testing.T, c *Cluster, id, n int, partitions ...int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	unmet := func(p int) bool {
		times, _ := r.times(fmt.Sprintf("damaged on %d: [t/%d]", id, p))
		return times == 0
	}
	for slices.ContainsFunc(partitions, unmet) {
		consumer, err := c.Node(id).NewConsumer(leat.Assign("t"), leat.StartAt(leat.Earliest))
		require.NoError(t, err)
		for got := 0; got < n; {
			rs, err := consumer.Poll(ctx, 100)
			require.NoError(t, err, "corruption in %v was not detected", partitions)
			got += len(rs)
		}
		require.NoError(t, consumer.Close())
	}
}

func (r *repairs) config(change func(cfg *leat.Config)) leattest.Option {
	r.changed = make(chan struct{})
	return WithNodeConfig(func(_ int, cfg *leat.Config) {
		seam.Of(cfg).ApartBytes = valueLogThreshold
		cfg.Hooks.ReplicaDamaged = func(d leat.DamagedReplica) { r.record("damaged on %d: %v", d.Node, d.Partitions) }
		cfg.Hooks.ReplicaReplaced = func(d leat.DamagedReplica) { r.record("replaced on %d: %v", d.Node, d.Partitions) }
		cfg.Hooks.NodeDead = func(node uint64) { r.record("%d is dead", node) }
		cfg.Hooks.NodeReplaced = func(node uint64) { r.record("%d was replaced", node) }
		if change != nil {
			change(cfg)
		}
	})
}

// awaitFollowers lets the followers apply what was acknowledged, which needed only a quorum. Virtual
// time advances only when all nodes are idle.
func awaitFollowers() { time.Sleep(simcluster.HeartbeatInterval) }

// rot corrupts a node's copy of a value.
func (c *Cluster) rot(t *testing.T, id, value int) {
	t.Helper()
	files, err := c.sim.Disk(id).Rot(simcluster.Dir, large(value))
	require.NoError(t, err)
	require.NotEmpty(t, files, "node %d does not have value %d", id, value)
}

// rotStopped stops a node and corrupts its copies of the values. A running node could serve intact
// copies from memory.
func (c *Cluster) rotStopped(t *testing.T, id int, values ...int) {
	t.Helper()
	awaitFollowers()
	c.Stop(id)
	for _, v := range values {
		c.rot(t, id, v)
	}
	c.Start(id)
}

// TestCorruptReplicas corrupts a partition's replicas on two of three nodes, at different
// positions, while the partition is being written. A consumer on each node gets every record, and
// all replicas are eventually repaired.
func TestCorruptReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r repairs
		c := NewCluster(t, 3, r.config(nil))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		produceLarge(t, c.Node(1), 0, 30)
		lead := c.Leader("t", 0)
		other := 1 + lead%3
		c.rotStopped(t, other, 7)
		c.rotStopped(t, lead, 20)
		var load sync.WaitGroup
		load.Go(func() { produceLarge(t, c.Node(other), 30, 60) })
		requireLarge(t, c.Node(other), 30)
		requireLarge(t, c.Node(lead), 30)
		for _, id := range []int{other, lead} {
			r.readUntilDetected(t, c, id, 30, 0)
			r.await(t, 1, fmt.Sprintf("replaced on %d: [t/0]", id))
		}
		load.Wait()
		awaitFollowers()
		for id := 1; id <= 3; id++ {
			requireLarge(t, c.Node(id), 60)
			info, err := c.Node(id).ClusterInfo(t.Context())
			require.NoError(t, err)
			require.Empty(t, info.Alerts)
		}
		require.EqualValues(t, 1, c.Node(other).Metrics().Cluster.ReplicasReplaced)
		c.Stop(1 + (lead+1)%3) // the only node that was never corrupted
		for _, id := range []int{other, lead} {
			requireLarge(t, c.Node(id), 60)
		}
	})
}

// TestCorruptSSTable corrupts an sstable that holds several partitions. Only the affected replicas
// are rebuilt.
func TestCorruptSSTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r repairs
		c := NewCluster(t, 3, r.config(func(cfg *leat.Config) { seam.Of(cfg).ApartBytes = 0 }))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 3})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for i := range 60 {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Partition: int32(i % 3), Value: large(i)})
			require.NoError(t, err)
		}
		require.NoError(t, p.Close())
		c.rotStopped(t, 2, 31)
		r.readUntilDetected(t, c, 2, 60, 1)
		r.await(t, 1, "replaced on 2: [t/1]")
		require.EqualValues(t, 1, c.Node(2).Metrics().Cluster.ReplicasReplaced)
	})
}

// TestHoleInAnUnappliedEntry corrupts a batch that only a former leader has. The read of that entry stops the node once.
func TestHoleInAnUnappliedEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r repairs
		c := NewCluster(t, 3, r.config(nil))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		produceLarge(t, c.Node(1), 0, 1)
		time.Sleep(5 * time.Second) // the preferred node leads
		lead := c.Leader("t", 0)
		p, err := c.Node(lead).NewProducer()
		require.NoError(t, err)
		c.Isolate(lead)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "t", Value: large(1)})
		require.Error(t, err)
		c.Kill(lead)
		c.rot(t, lead, 1)
		c.sim.Rejoin(lead)
		if err := c.sim.TryStart(lead); err != nil {
			require.ErrorIs(t, err, leat.ErrCorrupt)
		}
		time.Sleep(time.Second)
		c.Restart(lead)
		time.Sleep(30 * time.Second) // no hook reports a replacement that began before the restart
		require.Empty(t, c.Node(lead).Alerts())
		c.Stop(lead%3 + 1) // the quorum then needs the new replica
		produceLarge(t, c.Node(lead), 1, 2)
		requireLarge(t, c.Node(lead), 2)
	})
}

// TestScrubRebuildsReplica checks that a scrub repairs corruption that no reader has hit.
func TestScrubRebuildsReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r repairs
		c := NewCluster(t, 3, r.config(func(cfg *leat.Config) { seam.Of(cfg).ScrubDelay = 10 * time.Second }))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		produceLarge(t, c.Node(1), 0, 10)
		awaitFollowers()
		c.rot(t, 2, 5)
		r.await(t, 1, "replaced on 2: [t/0]")
		requireLarge(t, c.Node(2), 10)
	})
}

// awaitAlert waits until l's ClusterInfo.Alerts has an entry with the given prefix, and returns
// that ClusterInfo.
func awaitAlert(t *testing.T, l *leat.Log, begin string) leat.ClusterInfo {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		info, err := l.ClusterInfo(ctx)
		require.NoError(t, err)
		if slices.ContainsFunc(info.Alerts, func(s string) bool { return strings.HasPrefix(s, begin) }) {
			return info
		}
		select {
		case <-ctx.Done():
			t.Fatalf("no alert begins with %q: %q", begin, info.Alerts)
		case <-time.After(10 * time.Millisecond): // a newer metadata image may be in flight
		}
	}
}

// TestDeadNode checks that a dead node's replicas are rebuilt on other nodes across a controller
// change, and that the node gets replicas again when it returns.
func TestDeadNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r repairs
		c := NewCluster(t, 4, r.config(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: simcluster.SessionTimeout, ReplaceAfter: 2 * simcluster.SessionTimeout, ReplicationFactor: 3}
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 4})
		require.NoError(t, err)
		_, err = c.Node(1).CreateTopic(t.Context(), "u", leat.TopicConfig{Partitions: 4})
		require.NoError(t, err)
		c.Kill(2)
		r.await(t, 3, "2 is dead")
		info, err := c.Node(1).ClusterInfo(t.Context())
		require.NoError(t, err)
		c.Restart(max(1, int(info.Controller))) // nothing is rebuilt while it is down, because half of the nodes are then down
		r.await(t, 2, "2 was replaced")
		info = awaitAlert(t, c.Node(1), "node 2 has been down for a long time and its replicas were rebuilt")
		for _, s := range info.Shards {
			for _, r := range s.Replicas {
				require.True(t, s.Kind == "metadata" || r.Node != 2, "%+v", s)
			}
		}
		c.Start(2)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for {
			info, err := c.Node(2).ClusterInfo(ctx)
			require.NoError(t, err)
			i := slices.IndexFunc(info.Nodes, func(n leat.NodeInfo) bool { return n.ID == 2 })
			if len(info.Alerts) == 0 && info.Nodes[i].Replicas > 0 && !slices.ContainsFunc(info.Shards, func(s leat.ShardInfo) bool { return s.Moving }) {
				break
			}
			select {
			case <-ctx.Done():
				t.Fatalf("node 2 gets no replicas: %+v, %q", info.Nodes, info.Alerts)
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
}

// produceTo appends value i to partition i.
func produceTo(t *testing.T, l *leat.Log, i int) {
	t.Helper()
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Partition: int32(i), Value: large(i)})
	require.NoError(t, err)
	require.NoError(t, p.Close())
}

// TestOneDamagedFileIsOneRepair finds the holes of four shards in one file, one after another.
func TestOneDamagedFileIsOneRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r repairs
		c := NewCluster(t, 3, r.config(nil))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 4})
		require.NoError(t, err)
		for i := range 4 {
			produceTo(t, c.Node(1), i)
		}
		awaitFollowers() // a batch that arrives after the restart would be read from memory
		c.Restart(2)
		for i := range 4 {
			time.Sleep(time.Second)
			c.rot(t, 2, i)
			r.readUntilDetected(t, c, 2, 4, i)
			r.await(t, 1, fmt.Sprintf("replaced on 2: [t/%d]", i))
		}
		require.False(t, c.Node(2).Metrics().Cluster.DiskAlarm)
		require.Empty(t, c.Node(2).Alerts())
	})
}

func TestOneFailedReadRepairsAllHolesOfItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r repairs
		c := NewCluster(t, 3, r.config(nil))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 4})
		require.NoError(t, err)
		for i := range 4 {
			produceTo(t, c.Node(1), i)
		}
		c.rotStopped(t, 2, 0, 1, 2, 3)
		time.Sleep(time.Second)
		consumer, err := c.Node(2).NewConsumer(leat.Assign("t", 0), leat.StartAt(leat.Earliest))
		require.NoError(t, err)
		_, err = consumer.Poll(t.Context(), 1)
		require.NoError(t, errors.Join(err, consumer.Close()))
		for i := range 4 {
			r.await(t, 1, fmt.Sprintf("replaced on 2: [t/%d]", i))
		}
	})
}

// TestFailingDisk damages four files of a node within an hour. The node stops, and completes the repair once it is
// opened again.
func TestFailingDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r repairs
		c := NewCluster(t, 3, r.config(func(cfg *leat.Config) {
			cfg.Hooks.StorageFailed = func(err error) { r.record("stopped: %t", errors.Is(err, leat.ErrStorageFailed)) }
		}))
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 4})
		require.NoError(t, err)
		for i := range 4 {
			require.False(t, c.Node(2).Metrics().Cluster.DiskAlarm)
			produceTo(t, c.Node(1), i)
			awaitFollowers()
			c.Restart(2) // which starts another file
			time.Sleep(time.Second)
			c.rot(t, 2, i)
			if i < 3 {
				r.readUntilDetected(t, c, 2, i+1, i)
				r.await(t, 1, fmt.Sprintf("replaced on 2: [t/%d]", i))
			}
		}
		consumer, err := c.Node(2).NewConsumer(leat.Assign("t", 3), leat.StartAt(leat.Earliest))
		require.NoError(t, err)
		if _, err := consumer.Poll(t.Context(), 1); err != nil { // the node may stop before another one has responded
			require.ErrorIs(t, err, leat.ErrStorageFailed)
		}
		r.await(t, 1, "stopped: true")
		require.True(t, c.Node(2).Metrics().Cluster.DiskAlarm)
		require.Contains(t, fmt.Sprint(c.Node(2).Alerts()), "disk of node 2 is failing")

		c.Restart(2)
		time.Sleep(30 * time.Second)
		require.True(t, c.Node(2).Metrics().Cluster.DiskAlarm)
		require.Len(t, awaitAlert(t, c.Node(2), "disk of node 2 is failing").Alerts, 1)
		c.Stop(3)
		produceTo(t, c.Node(2), 3)
	})
}
