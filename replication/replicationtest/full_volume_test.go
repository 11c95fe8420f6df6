package replicationtest

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// volumeCluster is three nodes on disks with quotas. Each record of the topic "kept" holds its offset.
type volumeCluster struct {
	*Cluster
	t      *testing.T
	inside sync.Map // node ID to seam.Node
	kept   int64    // acknowledged records of "kept"
}

// newVolumeCluster creates the topics "big" and "kept", in one shard or in two.
func newVolumeCluster(t *testing.T, shards int, capacities ...int64) *volumeCluster {
	v := &volumeCluster{t: t}
	v.Cluster = newMachines(t, 3, WithNodeConfig(func(id int, cfg *leat.Config) {
		cfg.Cluster = &replication.Config{HeartbeatInterval: simcluster.HeartbeatInterval, SessionTimeout: 10 * time.Second, ShardsPerFactor: shards}
		cfg.TailCacheBytes = 1 << 20
		seam.Of(cfg).Opened = func(n seam.Node) { v.inside.Store(id, n) }
	}))
	for i, bytes := range capacities {
		v.sim.Disk(i + 1).SetCapacity(bytes)
	}
	v.Start(1, 2, 3)
	for _, name := range []string{"big", "kept"} {
		_, err := v.Node(1).CreateTopic(t.Context(), name, leat.TopicConfig{})
		require.NoError(t, err)
	}
	return v
}

// produce returns the error of a full disk, or nil; any other error fails the test.
func (v *volumeCluster) produce(node int, topic string, size int) *leat.DiskFullError {
	v.t.Helper()
	// An attempt with an unknown outcome is retried until there is space.
	p, err := v.Node(node).NewProducer(leat.WithDeliveryTimeout(5 * time.Second))
	require.NoError(v.t, err)
	defer p.Close()
	value := make([]byte, size)
	binary.BigEndian.PutUint64(value, uint64(v.kept))
	for range 24 { // two minutes
		_, err = p.ProduceSync(v.t.Context(), leat.Record{Topic: topic, Value: value})
		if full, ok := errors.AsType[*leat.DiskFullError](err); ok {
			require.Equal(v.t, simcluster.Dir, full.Dir)
			return full
		}
		if !errors.Is(err, leat.ErrDeliveryTimeout) {
			break
		}
	}
	require.NoError(v.t, err)
	if topic == "kept" {
		v.kept++
	}
	return nil
}

func (v *volumeCluster) fill(node, size int) *leat.DiskFullError {
	v.t.Helper()
	for i := 0; ; i++ {
		require.Less(v.t, i*size, 256<<20, "no volume fills up")
		topic := "big"
		if i%8 == 0 {
			topic = "kept"
		}
		if full := v.produce(node, topic, size); full != nil {
			return full
		}
	}
}

func (v *volumeCluster) await(what string, cond func() bool) {
	v.t.Helper()
	for deadline := time.Now().Add(time.Minute); !cond(); time.Sleep(time.Second) {
		require.True(v.t, time.Now().Before(deadline), "waiting until %s; used: %d, %d, %d",
			what, v.sim.Disk(1).Used(), v.sim.Disk(2).Used(), v.sim.Disk(3).Used())
	}
}

// awaitIdentical waits until the replicas are identical, and checks that no node has failed.
func (v *volumeCluster) awaitIdentical() {
	v.t.Helper()
	v.await("the replicas are identical", func() bool {
		info, err := v.Node(1).ClusterInfo(v.t.Context())
		require.NoError(v.t, err)
		for _, s := range info.Shards {
			states := make(map[string]bool)
			for id := 1; id <= 3 && s.Kind != "metadata"; id++ {
				require.False(v.t, v.Node(id).Metrics().Storage.Failed, "node %d", id)
				n, _ := v.inside.Load(id)
				sum, applied, err := n.(seam.Node).ShardHash(base.ShardID(s.ID))
				if states[fmt.Sprint(sum, applied)] = true; err != nil || len(states) > 1 {
					return false
				}
			}
		}
		return true
	})
}

// verify checks that records are accepted, no node has failed, the replicas are identical, and every
// acknowledged record of "kept" is there.
func (v *volumeCluster) verify() {
	v.t.Helper()
	v.await("records are accepted", func() bool { return v.produce(1, "kept", 8) == nil })
	v.awaitIdentical()
	c, err := v.Node(3).NewConsumer(leat.Assign("kept"))
	require.NoError(v.t, err)
	defer c.Close()
	ctx, cancel := context.WithTimeout(v.t.Context(), time.Minute)
	defer cancel()
	for next := int64(0); next < v.kept; {
		records, err := c.Poll(ctx, 1000)
		require.NoError(v.t, err)
		for _, r := range records {
			n := int64(binary.BigEndian.Uint64(r.Value))
			require.Contains(v.t, []int64{next - 1, next}, n) // a record that timed out was produced again
			next = n + 1
		}
	}
}

func TestClusterFullVolume(t *testing.T) {
	t.Parallel()
	for name, occupied := range map[string]func(leader int) []int{
		"follower":  func(leader int) []int { return []int{leader%3 + 1} },
		"leader":    func(leader int) []int { return []int{leader} },
		"followers": func(leader int) []int { return []int{leader%3 + 1, (leader+1)%3 + 1} },
		"all":       func(int) []int { return []int{1, 2, 3} },
	} {
		t.Run(name, func(t *testing.T) {
			if name == "leader" || name == "all" {
				testenv.SoakOnly(t, "takes seconds")
			}
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				v := newVolumeCluster(t, 1, 32<<20, 32<<20, 32<<20)
				leader := v.Leader("big", 0)
				other := (leader+1)%3 + 1
				for i := range 60 {
					require.Nil(t, v.produce(other, []string{"big", "big", "big", "big", "big", "kept"}[i%6], 130<<10))
				}
				nodes := occupied(leader)
				for _, id := range nodes {
					v.sim.Disk(id).Occupy()
				}
				update := func() error {
					return v.Node(other).Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "big"}) })
				}
				if len(nodes) == 1 { // the quorum continues and writes more than the full node can hold
					for i := range 40 {
						require.Nil(t, v.produce(1+i%3, []string{"big", "big", "big", "kept"}[i%4], 130<<10))
					}
					v.await("the node is full", func() bool { return v.Node(nodes[0]).Metrics().Storage.DiskFull })
					require.NoError(t, update())
					v.await("the leader reports the full disk and under-replicated partitions", func() bool {
						l := v.Node(v.Leader("big", 0))
						info, err := l.ClusterInfo(t.Context())
						require.NoError(t, err)
						return l.Metrics().Cluster.UnderReplicatedPartitions >= 2 &&
							strings.Contains(fmt.Sprint(info.Alerts), fmt.Sprintf("disk full: %s on node %d", simcluster.Dir, nodes[0]))
					})
				} else {
					require.Contains(t, nodes, int(v.fill(other, 10<<10).Node))
					require.NotNil(t, v.produce(leader, "big", 8))
					require.ErrorIs(t, update(), leat.ErrDiskFull)
				}
				require.NoError(t, v.Node(other).SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "kept"}: {Offset: 1}}))

				v.Kill(nodes[0])
				v.Start(nodes[0])
				require.NoError(t, v.Node(other).DeleteTopic(t.Context(), "big"))
				if len(nodes) == 1 {
					v.sim.Disk(nodes[0]).Vacate() // the node has no space for the records it missed
				}
				v.verify()
			})
		})
	}
}

// TestClusterFillsItself fills all volumes with records, in topics that share files but no shard.
func TestClusterFillsItself(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newVolumeCluster(t, 4, 24<<20, 24<<20, 24<<20)
		v.fill(1, 130<<10)
		require.NoError(t, v.Node(1).DeleteTopic(t.Context(), "big"))
		v.await("the space is free", func() bool {
			return max(v.sim.Disk(1).Used(), v.sim.Disk(2).Used(), v.sim.Disk(3).Used()) < 9<<20
		})
		v.verify()
	})
}

// TestFollowerCatchesUpOnFullVolume restarts a node that has missed more data than its volume can
// hold.
func TestFollowerCatchesUpOnFullVolume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newVolumeCluster(t, 1, 128<<20, 128<<20, 12<<20)
		require.Nil(t, v.produce(1, "kept", 8))
		v.verify()
		v.Stop(3)
		for range 110 {
			require.Nil(t, v.produce(1, "big", 130<<10))
		}
		v.Start(3)
		v.await("node 3 is full", func() bool { return v.Node(3).Metrics().Storage.DiskFull })
		require.Nil(t, v.produce(1, "kept", 8))
		require.NoError(t, v.Node(1).DeleteTopic(t.Context(), "big"))
		v.verify()
	})
}

// A follower must lag, and not fail, if the entries fit on its volume but their rows do not.
func TestFollowerCatchesUpOnTableWithoutSpace(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		codec             leat.Compression
		restart, occupied bool
	}{
		"occupied":   {codec: leat.Uncompressed, occupied: true},
		"restarted":  {codec: leat.Uncompressed, occupied: true, restart: true},
		"compressed": {codec: leat.Snappy},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.GateRuns(t, "restarted")
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				v := newVolumeCluster(t, 1, 128<<20, 128<<20, 8<<20)
				_, err := v.Node(1).CreateTopic(t.Context(), "table", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
				require.NoError(t, err)
				p, err := v.Node(1).NewProducer(leat.WithCompression(c.codec))
				require.NoError(t, err)
				defer p.Close()
				put := func(from, to int) {
					for i := from; i < to; i++ {
						value := make([]byte, 4<<10) // the rows of a batch compress well together, but not alone
						_, _ = rand.Read(value)      // documented never to fail
						var rows []leat.Record
						for k := range 8 {
							rows = append(rows, leat.Record{Topic: "table", Key: fmt.Append(nil, k, i), Value: value})
						}
						_, err := p.ProduceSync(t.Context(), rows...)
						require.NoError(t, err)
					}
				}
				put(0, 20)
				v.verify()
				leave, rejoin := v.Isolate, v.Rejoin
				if c.restart {
					leave, rejoin = v.Stop, func(id int) { v.Start(id) }
				}
				leave(3)
				if c.occupied {
					put(20, 80)
					v.sim.Disk(3).Occupy()
				} else {
					put(20, 300)
				}
				rejoin(3)
				v.await("node 3 is full", func() bool { return v.Node(3).Metrics().Storage.DiskFull })
				time.Sleep(10 * time.Second)
				require.False(t, v.Node(3).Metrics().Storage.Failed)
				if c.occupied {
					v.sim.Disk(3).SetCapacity(128 << 20)
				} else { // the node has left space for a Raft snapshot
					require.NoError(t, v.Node(1).DeleteTopic(t.Context(), "table"))
				}
				v.verify()
			})
		})
	}
}

// Full followers must accept the tombstones that a full leader accepts, up to the most that it accepts.
func TestFullClusterCommitsManyTombstones(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newVolumeCluster(t, 1, 32<<20, 32<<20, 32<<20)
		_, err := v.Node(1).CreateTopic(t.Context(), "table", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
		require.NoError(t, err)
		for range 40 { // grows the reserve to its full size
			require.Nil(t, v.produce(1, "big", 30<<10))
		}
		v.verify()
		v.Isolate(3)
		time.Sleep(time.Minute) // its connections close, so that it will receive the entry as a committed one
		for id := 1; id <= 3; id++ {
			v.sim.Disk(id).Occupy()
		}
		time.Sleep(3 * time.Second)
		tombstones := make([]leat.Record, 15_000)
		for i := range tombstones {
			tombstones[i] = leat.Record{Topic: "table", Key: fmt.Append(nil, i)}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		update := func() error {
			return v.Node(1).Update(ctx, func(tx *leat.Tx) error { return tx.Produce(tombstones...) })
		}
		err = update()
		require.ErrorIs(t, err, leat.ErrDiskFull, "the batch fits, but its rows do not")
		for errors.Is(err, leat.ErrDiskFull) && len(tombstones) > 5000 {
			tombstones = tombstones[:len(tombstones)-500]
			err = update()
		}
		require.NoError(t, err)
		v.Rejoin(3)
		v.awaitIdentical()
	})
}

// TestKafkaOnFullVolume checks the response to Produce, and that an open transaction can commit.
func TestKafkaOnFullVolume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		v := newVolumeCluster(t, 1, 32<<20, 32<<20, 32<<20)
		client, err := kgo.NewClient(kgo.SeedBrokers(v.ClientAddrs()...), kgo.Dialer(v.Dial), kafkatest.AwaitPartitions(), kgo.TransactionalID("t"))
		require.NoError(t, err)
		defer client.Close()
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "big"}).FirstErr())
		for id := 1; id <= 3; id++ {
			v.sim.Disk(id).Occupy()
		}
		v.fill(1, 10<<10)
		require.NoError(t, client.EndTransaction(t.Context(), kgo.TryCommit))

		topic, err := v.Node(1).Topic(t.Context(), "big")
		require.NoError(t, err)
		plain, err := kgo.NewClient(kgo.SeedBrokers(v.ClientAddrs()...), kgo.Dialer(v.Dial))
		require.NoError(t, err)
		defer plain.Close()
		var p kmsg.ProduceResponseTopicPartition
		v.await("the leader responds", func() bool {
			req := kmsg.NewPtrProduceRequest()
			req.Acks, req.TimeoutMillis = -1, 10_000
			req.Topics = []kmsg.ProduceRequestTopic{{Topic: "big", TopicID: topic.ID(),
				Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1}, time.Now().UnixMilli(), "v")}}}}
			resp, err := req.RequestWith(t.Context(), plain.Broker(v.Leader("big", 0)))
			require.NoError(t, err)
			p = resp.Topics[0].Partitions[0]
			return p.ErrorCode != kerr.NotLeaderForPartition.Code
		})
		require.Equal(t, kerr.KafkaStorageError.Code, p.ErrorCode)
		require.Contains(t, *p.ErrorMessage, "disk full: "+simcluster.Dir+" on node ")
	})
}
