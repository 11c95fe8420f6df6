package multiraft

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// chaosClient is an idempotent producer for its own partition. It appends through the current
// leader and retries appends with an unknown outcome.
type chaosClient struct {
	c         *cluster
	partition base.PartitionID
	acked     int // single-record batches; determines the next sequence and offset
}

// run appends until stop is closed.
func (x *chaosClient) run(stop <-chan struct{}) error {
	for {
		select {
		case <-stop:
			return nil
		default:
		}
		ctx, cancel := context.WithTimeout(x.c.t.Context(), 2*time.Second)
		got, err := x.append(ctx)
		cancel()
		switch {
		case err == nil && got.Offset != base.Offset(x.acked):
			return fmt.Errorf("partition %d: batch %d is at offset %d", x.partition, x.acked, got.Offset)
		case err == nil:
			x.acked++
		case !Retriable(err) && !errors.Is(err, storetype.ErrFailed) && !errors.Is(err, ErrClosed):
			return fmt.Errorf("partition %d: batch %d: %w", x.partition, x.acked, err)
		default:
			time.Sleep(time.Millisecond) // no leader: do not spin
		}
	}
}

func (x *chaosClient) append(ctx context.Context) (AppendResult, error) {
	err := error(&NotLeaderError{Shard: dataShard})
	for _, m := range x.c.nodes {
		x.c.mu.RLock()
		data := m.data
		x.c.mu.RUnlock()
		if data == nil {
			continue
		}
		var p *PendingAppend
		p, err = data.Append(AppendCommand{Partition: x.partition, Epoch: 1, NowMillis: 1, Batch: batchOf(x.c.t, 7, chaosSequence(x.acked), "v")})
		if err == nil {
			return p.Wait(ctx)
		}
	}
	return AppendResult{}, err
}

// chaosSequence returns the sequence of a client's n-th batch. It wraps around early.
func chaosSequence(n int) int32 { return int32((math.MaxInt32 - 20 + int64(n)) & math.MaxInt32) }

// age advances the data shard of a closed member to the given Raft index and term, as if it had run
// for a long time.
func (m *member) age(index base.RaftIndex, term uint64) {
	t := m.c.t
	t.Helper()
	s, err := store.Open(db.Options{Dir: "store", FS: m.disk.FS()})
	if err != nil {
		t.Fatal(err)
	}
	a, err := s.BeginApply(dataShard)
	if err != nil {
		t.Fatal(err)
	}
	members := make(map[uint64]string)
	for id, addr := range m.c.members() {
		members[uint64(id)] = addr
	}
	snapshot := pb.Snapshot{Index: uint64(index), OnDiskIndex: uint64(index), Term: term, ShardID: uint64(dataShard), Dummy: true,
		Type: pb.OnDiskStateMachine, Membership: pb.Membership{ConfigChangeId: uint64(index), Addresses: members}}
	b, err := snapshot.Marshal()
	err = errors.Join(err, a.Commit(index), s.SaveLog([]store.LogUpdate{{
		Shard: dataShard, Replica: base.ReplicaID(m.id), State: encodeRaftState(pb.State{Term: term, Commit: uint64(index)}),
		Snapshot: b, SnapshotIndex: index, SnapshotInstalled: true, Sync: true,
	}}), s.Close())
	if err != nil {
		t.Fatal(err)
	}
}

// Under network faults and single-node failures, no acknowledged batch is lost, duplicated or
// reordered, and the replicas stay equal.
func TestChaos(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(seed, 5))
				c := newDataCluster(t, 3, func(c *Config) { c.SnapshotEntries, c.LogTailEntries = 64, 32 })
				var clients []*chaosClient
				for i := range base.PartitionID(4) {
					c.createPartition(100 + i)
					clients = append(clients, &chaosClient{c: c, partition: 100 + i})
				}
				if seed > 0 { // a long-running shard
					for _, m := range c.nodes {
						if err := m.data.ReadIndex(t.Context()); err != nil { // ensures that it has all partitions
							t.Fatal(err)
						}
					}
					for _, m := range c.nodes {
						m.close()
					}
					old := []base.RaftIndex{math.MaxUint32 - 100, math.MaxInt64 - 100}[seed-1]
					for _, m := range c.nodes {
						m.age(old, math.MaxInt32-5)
						m.open()
					}
					for _, m := range c.nodes {
						m.startData(ShardConfig{Replica: base.ReplicaID(m.id)})
					}
				}
				c.net.SlowAll(faultnet.Conditions{Latency: 5 * time.Millisecond}) // otherwise the load would keep the fake clock from advancing
				stop := make(chan struct{})
				failed := make(chan error, len(clients))
				var wg sync.WaitGroup
				for _, x := range clients {
					wg.Go(func() { failed <- x.run(stop) })
				}
				names := []string{"node1", "node2", "node3"}
				for range 12 {
					victim := c.nodes[rng.IntN(3)]
					switch rng.IntN(6) {
					case 0:
						c.net.Isolate(fmt.Sprintf("node%d", victim.id))
					case 1:
						c.net.CutOneWay(names[rng.IntN(3)], names[rng.IntN(3)])
					case 2:
						c.net.OneWayRing(names...)
					case 3:
						c.net.ResetAll()
					case 4, 5: // the process is killed, or its machine loses power
						c.mu.Lock()
						victim.data = nil
						c.mu.Unlock()
						if rng.IntN(2) == 0 {
							victim.powerOff(50 * rng.IntN(3))
							victim.close()
							victim.powerOn()
						} else {
							victim.close()
						}
						time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
						victim.open()
						s, err := victim.node.StartData(ShardConfig{Shard: dataShard, Replica: base.ReplicaID(victim.id)})
						if err != nil {
							t.Error(err)
							break
						}
						c.mu.Lock()
						victim.data = s
						c.mu.Unlock()
					}
					time.Sleep(time.Duration(100+rng.IntN(400)) * time.Millisecond)
					c.net.Heal()
				}
				close(stop)
				wg.Wait()
				for range clients {
					if err := <-failed; err != nil {
						t.Error(err)
					}
				}
				total := 0
				for _, x := range clients {
					total += x.acked
					for _, m := range c.nodes {
						m.requireAtLeast(x.partition, x.acked)
					}
				}
				c.requireEqual()
				if total == 0 {
					t.Error("nothing was acknowledged")
				}
				t.Logf("%d batches were acknowledged", total)
			})
		})
	}
}

// requireAtLeast checks that a partition has n batches, plus at most one whose outcome the client
// never learned.
func (m *member) requireAtLeast(id base.PartitionID, n int) {
	t := m.c.t
	t.Helper()
	if err := m.data.ReadIndex(t.Context()); err != nil {
		t.Fatalf("node %d: %v", m.id, err)
	}
	p, err := m.store.Replicated(id)
	if err != nil {
		t.Fatalf("node %d: %v", m.id, err)
	}
	hw := int(p.HighWatermark())
	if hw < n || hw > n+1 {
		t.Fatalf("node %d, partition %d: %d batches, of which %d were acknowledged", m.id, id, hw, n)
	}
	var f storetype.Fetch
	for at := base.Offset(0); at < base.Offset(hw); {
		if err := p.Read(&f, at, 1<<20); err != nil {
			t.Fatalf("node %d: read %d: %v", m.id, at, err)
		}
		for _, b := range f.Batches {
			h, err := recordbatch.Verify(b)
			if err != nil || h.BaseOffset != at || h.BaseSequence != chaosSequence(int(at)) {
				t.Fatalf("node %d: offset %d: %+v, %v", m.id, at, h, err)
			}
			at = h.NextOffset()
		}
	}
}
