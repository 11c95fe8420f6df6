package multiraft

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/testenv"
)

// countingNetwork counts the bytes read from accepted connections.
type countingNetwork struct {
	Network
	bytes *atomic.Int64
}

func (n countingNetwork) Listen(addr string) (net.Listener, error) {
	l, err := n.Network.Listen(addr)
	return countingListener{l, n.bytes}, err
}

type countingListener struct {
	net.Listener
	bytes *atomic.Int64
}

func (l countingListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return countingConn{c, l.bytes}, err
}

type countingConn struct {
	net.Conn
	bytes *atomic.Int64
}

func (c countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.bytes.Add(int64(n))
	return n, err
}

// absence is a cluster with short Raft logs, which it retains for a follower that is away.
type absence struct {
	*cluster
	away     *member
	position atomic.Uint64 // of away, as reported by LogReaders
	appended atomic.Int64  // bytes of batches since away left
	random   *rand.ChaCha8
}

func newAbsence(t *testing.T) *absence {
	a := &absence{random: rand.NewChaCha8([32]byte{})}
	a.position.Store(1 << 62)
	a.cluster = newDataCluster(t, 3, func(c *Config) {
		c.SnapshotEntries, c.LogTailEntries = 16, 4
		c.LogReaders = func(context.Context, base.ShardID, base.RaftIndex) []base.RaftIndex {
			return []base.RaftIndex{base.RaftIndex(a.position.Load())}
		}
	})
	a.createPartition(100)
	require.NoError(t, a.append(a.dataLeader().data, 100, 10))
	a.appended.Store(0)
	a.away = a.nodes[a.dataLeader().id%3]
	a.awaitAway()
	at, err := a.away.data.Applied()
	require.NoError(t, err)
	a.position.Store(uint64(at))
	return a
}

// append appends n batches with an incompressible value of the given size, several at a time.
func (a *absence) append(leader *DataShard, n, size int) error {
	value := make([]byte, size)
	// Each group costs an fsync, which copies the whole WAL file on a simulated disk.
	group := min(max(16, n/64), 512)
	for ; n > 0; n -= group {
		var pending []*PendingAppend
		for range min(n, group) {
			_, _ = a.random.Read(value) // never fails
			now := 1_700_000_000_000 + a.appended.Load()
			batch := batchtest.OfValues(a.t, recordbatch.FinishOptions{ProducerID: -1, BaseSequence: -1}, now, string(value))
			p, err := leader.Append(AppendCommand{Partition: 100, Epoch: 1, NowMillis: now, Batch: batch})
			if err != nil {
				return err
			}
			a.appended.Add(int64(len(batch)))
			pending = append(pending, p)
		}
		for _, p := range pending {
			if _, err := p.Wait(a.t.Context()); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *member) restartData() {
	m.close()
	m.open()
	m.startData(ShardConfig{Replica: base.ReplicaID(m.id)})
}

// awaitAway waits until the follower has applied what the leader has now.
func (a *absence) awaitAway() {
	want, err := a.dataLeader().data.Applied()
	require.NoError(a.t, err)
	waitFor(a.t, "the follower to catch up", func() bool {
		at, err := a.away.data.Applied()
		return err == nil && at >= want
	})
}

// A follower that was away receives what it missed once, over a slow link, while appends continue
// without delay.
func TestCatchUpCostsWhatWasMissed(t *testing.T) {
	t.Parallel()
	const raftBytes = 60 // of each entry, besides its batch
	for _, tt := range []struct {
		name          string
		batches, size int
		isolated      bool // the follower keeps running
		restart       bool // the other nodes restart meanwhile
	}{
		{name: "large", batches: testenv.Size(36, 100), size: 256 << 10},
		{name: "large after restarts", batches: testenv.Size(20, 300), size: 64 << 10, restart: true},
		{name: "small", batches: testenv.Size(400, 40_000), size: 400, restart: true},
		{name: "small after isolation", batches: testenv.Size(400, 40_000), size: 400, isolated: true},
		{name: "tiny", batches: testenv.Size(600, 80_000), size: 1},
		{name: "short", batches: testenv.Size(300, 50_000), size: 130},
	} {
		t.Run(tt.name, func(t *testing.T) { // one at a time, because the disks are in memory
			synctest.Test(t, func(t *testing.T) {
				a := newAbsence(t)
				name := fmt.Sprintf("node%d", a.away.id)
				if tt.isolated {
					a.net.Isolate(name)
				} else {
					a.away.close()
				}
				require.NoError(t, a.append(a.dataLeader().data, tt.batches, tt.size))
				for _, m := range a.nodes {
					if m != a.away {
						if tt.restart {
							m.restartData()
						}
						a.net.Slow(name, fmt.Sprintf("node%d", m.id), faultnet.Conditions{Latency: 5 * time.Millisecond, BytesPerSecond: 32 << 20})
					}
				}
				require.NoError(t, a.lead(func(ctx context.Context, s *DataShard) error { return s.Barrier(ctx) }))
				leader := a.dataLeader().data

				a.away.received.Store(0)
				if tt.isolated {
					a.net.Rejoin(name)
				} else {
					a.away.restartData()
				}
				var stop atomic.Bool
				var live sync.WaitGroup
				uncompressed := 0 // batches; grows with the reconnect delay, which is random
				live.Go(func() {
					for ; !stop.Load(); time.Sleep(20 * time.Millisecond) {
						began := time.Now()
						if err := a.append(leader, 1, min(tt.size, 32<<10)); err != nil || time.Since(began) > 2*testTick {
							t.Errorf("an append took %v: %v", time.Since(began), err)
							return
						}
						uncompressed++
					}
				})
				func() {
					defer live.Wait()
					defer stop.Store(true)
					a.awaitAway()
				}()
				a.awaitAway()
				received, missed := a.away.received.Load(), a.appended.Load()
				t.Logf("received %d bytes for %d: %.3f times", received, missed, float64(received)/float64(missed))
				limit := missed * 6 / 5
				if tt.size < 4*raftBytes {
					limit = missed + int64(uncompressed)*raftBytes
				}
				require.LessOrEqual(t, received, limit)
				require.Empty(t, a.away.node.Transfers())
				a.requireEqual()

				// The follower counts for the quorum again.
				a.nodes[6-a.away.id-base.NodeID(leader.Replica())-1].close()
				require.NoError(t, a.append(leader, 1, 10))
			})
		})
	}
}

// The log has all the entries that the follower lacks, but not the one before them, whose term the first message needs.
func TestCatchUpFromStartOfLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t)
		time.Sleep(catchUpMin + time.Second) // the log is retained this long if a follower has already needed a snapshot
		a.away.close()
		at := base.RaftIndex(a.position.Load())
		leader := a.nodes[6-a.away.id-a.dataLeader().id-1]
		require.NoError(t, leader.data.CompactLogTo(t.Context(), at))
		require.NoError(t, a.dataLeader().data.Transfer(t.Context(), leader.data.Replica(), nil)) // starts another term
		waitFor(t, "the new leader to know", leader.data.IsLeader)
		require.NoError(t, a.append(leader.data, 36, 256<<10))
		first, _, err := leader.data.RetainedLog()
		require.NoError(t, err)
		require.Equal(t, at+1, first)

		synctest.Wait() // until the entries for the follower are dropped
		a.net.Slow(fmt.Sprint("node", leader.id), fmt.Sprint("node", a.away.id), faultnet.Conditions{Latency: 5 * time.Millisecond, BytesPerSecond: 32 << 20})
		a.away.received.Store(0)
		a.away.restartData()
		waitFor(t, "the first entries", func() bool { return a.away.received.Load() > 256<<10 })
		require.True(t, a.inCatchUp(), "dragonboat sends the backlog")
		a.awaitAway()
		require.LessOrEqual(t, a.away.received.Load(), a.appended.Load()*6/5)
		require.Empty(t, a.away.node.Transfers())
		a.requireEqual()
	})
}

func (a *absence) inCatchUp() bool {
	f := a.dataLeader().node.followers
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.shards[uint64(dataShard)].followers[uint64(a.away.id)].catchUp != nil
}

// respondInCatchUp opens the follower's node, waits for a catch-up, and passes m to the leader in the
// follower's name. The replica does not run, and so sends nothing itself.
func (a *absence) respondInCatchUp(m pb.Message) {
	leader := a.dataLeader()
	a.away.open()
	waitFor(a.t, "a catch-up", func() bool {
		require.NoError(a.t, a.append(leader.data, 1, 10))
		return a.inCatchUp()
	})
	a.respond(m)
}

// respond passes m to the leader in the follower's name.
func (a *absence) respond(m pb.Message) {
	leader := a.dataLeader()
	m.ShardID, m.From, m.To = uint64(dataShard), uint64(a.away.id), uint64(leader.id)
	_, m.Term, _ = leader.data.Leader()
	r := leader.transport.raft.Load()
	require.NoError(a.t, r.deliver(func() { r.receive("", []pb.Message{m}) }))
}

// A follower that loses entries which only its catch-up knows to be acknowledged fails its node, like
// any other replica with a lost log.
func TestCatchUpDetectsLostLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t)
		a.away.close()
		require.NoError(t, a.append(a.dataLeader().data, 200, 400))
		a.respondInCatchUp(pb.Message{Type: pb.ReplicateResp, LogIndex: a.position.Load() + 100})
		// The node may fail before the replica has fully started.
		if _, err := a.away.node.StartData(ShardConfig{Shard: dataShard, Replica: base.ReplicaID(a.away.id)}); err != nil {
			require.ErrorIs(t, err, ErrLogLost)
		}
		waitFor(t, "the node to fail", func() bool { return a.away.node.Err() != nil })
		require.ErrorIs(t, a.away.node.Err(), ErrLogLost)
		a.away.close()
	})
}

// A follower that applies slowly pauses its own catch-up, and not the leader's appends.
func TestCatchUpWaitsForBackloggedFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t)
		leader := a.dataLeader()
		a.away.close()
		require.NoError(t, a.append(leader.data, 200, 400))
		a.respondInCatchUp(pb.Message{Type: pb.RateLimit, Hint: 2 * DefaultMaxUnappliedBytes})
		require.NoError(t, a.append(leader.data, 1, 10))
		a.away.startData(ShardConfig{Replica: base.ReplicaID(a.away.id)})
		time.Sleep(5 * testTick) // two heartbeats, and less than the time until its first report
		at, err := a.away.data.Applied()
		require.NoError(t, err)
		require.EqualValues(t, a.position.Load(), at)
		a.awaitAway()
	})
}

// A follower that responds only to heartbeats leaves the lane to the other shards.
func TestCatchUpProbesWithoutLane(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t)
		f := a.dataLeader().node.followers
		a.away.close()
		require.NoError(t, a.append(a.dataLeader().data, 50, 400))
		before := f.barriersSent()
		a.respondInCatchUp(pb.Message{Type: pb.HeartbeatResp})
		waitFor(t, "a probe", func() bool { return f.barriersSent() > before })
		l := f.laneTo(a.away.addr())
		ctx, cancel := context.WithTimeout(t.Context(), 2*testTick)
		defer cancel()
		require.NoError(t, l.acquire(ctx))
		l.release()
	})
}

// A follower with a slow disk responds to a barrier only after the next one has timed out too.
func TestCatchUpWaitsLongerAfterALateResponse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t)
		f := a.dataLeader().node.followers
		a.away.close()
		require.NoError(t, a.append(a.dataLeader().data, 50, 400))
		first := f.barriersSent() + 1
		a.respondInCatchUp(pb.Message{Type: pb.HeartbeatResp})
		waitFor(t, "two timeouts", func() bool {
			a.respond(pb.Message{Type: pb.HeartbeatResp})
			return f.barriersSent() >= first+2
		})
		a.respond(pb.Message{Type: pb.ReplicateResp, Reject: true, LogIndex: barrierIndex + uint64(first)})
		f.mu.Lock()
		defer f.mu.Unlock()
		require.Equal(t, 1, f.shards[uint64(dataShard)].followers[uint64(a.away.id)].catchUp.late)
	})
}

func (f *followers) barriersSent() uint32 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.barriers
}

// Large pipelined entries start no catch-up, even if a follower acknowledges them only after several
// heartbeats.
func TestCatchUpLeavesHealthyFollowerAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t)
		leader := a.dataLeader()
		a.net.Slow(fmt.Sprintf("node%d", leader.id), fmt.Sprintf("node%d", a.away.id), faultnet.Conditions{Latency: 3 * testTick})
		before := leader.node.followers.barriersSent()
		// The link carries only 256 KiB in three ticks. A backlog of seconds would not be healthy.
		for range testenv.Size(1, 8) {
			for range 8 {
				require.NoError(t, a.append(leader.data, testenv.Size(2, 1), testenv.Size(128<<10, 512<<10)))
				time.Sleep(testTick)
			}
			a.awaitAway()
		}
		require.Equal(t, before, leader.node.followers.barriersSent())
	})
}

// dragonboat repeats its probe for every heartbeat response of a follower that has yet to acknowledge it.
func TestSlowFollowerReceivesFewRepeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 8 << 10
		a := newAbsence(t)
		a.away.close()
		a.away.open() // without its replica, so that nothing is acknowledged
		a.away.received.Store(0)
		waitFor(t, "a connection", func() bool { return a.away.received.Load() > 1000 })
		a.respond(pb.Message{Type: pb.Unreachable})
		require.NoError(t, a.append(a.dataLeader().data, 1, size))
		for range 50 {
			a.respond(pb.Message{Type: pb.HeartbeatResp})
			time.Sleep(testTick / 5)
		}
		require.InDelta(t, 2, a.away.received.Load()/size, 1, "times sent")
		a.away.startData(ShardConfig{Replica: base.ReplicaID(a.away.id)})
		a.awaitAway()
		a.requireEqual()
	})
}

// Occasional repeats do not add up to a catch-up while the follower makes progress.
func TestProgressResetsRepeats(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t)
		leader := a.dataLeader()
		before := leader.node.followers.barriersSent()
		a.net.Slow(fmt.Sprintf("node%d", leader.id), fmt.Sprintf("node%d", a.away.id), faultnet.Conditions{Latency: testTick / 10})
		for range 8 {
			require.NoError(t, a.append(leader.data, 1, 4<<10))
			a.respond(pb.Message{Type: pb.Unreachable})
			a.respond(pb.Message{Type: pb.HeartbeatResp})
			time.Sleep(3 * testTick)
		}
		require.Greater(t, a.away.received.Load(), a.appended.Load()+resendBytesMax)
		require.Equal(t, before, leader.node.followers.barriersSent())
	})
}

func TestReleaseLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t)
		a.away.close()
		require.NoError(t, a.append(a.dataLeader().data, 400, 10))
		left := base.RaftIndex(a.position.Load())
		running := slices.DeleteFunc(slices.Clone(a.nodes), func(m *member) bool { return m == a.away })
		first := func(m *member, force bool) base.RaftIndex {
			require.NoError(t, m.data.ReadIndex(t.Context()))
			require.NoError(t, m.data.CompactLog(t.Context()))
			require.NoError(t, m.data.ReleaseLog(t.Context(), force))
			first, _, err := m.data.RetainedLog()
			require.NoError(t, err)
			return first
		}
		for _, m := range running {
			require.LessOrEqual(t, first(m, false), left)
		}
		a.position.Store(uint64(left + 200))
		for _, m := range running {
			require.Equal(t, left+200-compactedTail+1, first(m, false))
			require.Greater(t, first(m, true), left+300)
		}
		// The log is of no use to the follower, which receives a snapshot.
		a.away.restartData()
		a.awaitAway()
		require.NotEmpty(t, a.away.node.Transfers())
		a.requireEqual()
	})
}

// The follower's responses take longer than a catchUp waits at first.
func TestCatchUpOfSlowFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newAbsence(t)
		a.away.close()
		leader := a.dataLeader()
		require.NoError(t, a.append(leader.data, 100, 1000))
		latency := leader.data.node.pacer.timeout * 5 / 4
		a.net.Slow(fmt.Sprint("node", leader.id), fmt.Sprint("node", a.away.id), faultnet.Conditions{Latency: latency})
		a.away.open()
		a.away.startData(ShardConfig{Replica: base.ReplicaID(a.away.id)})
		time.Sleep(50 * latency)
		a.awaitAway()
	})
}
