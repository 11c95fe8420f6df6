package multiraft

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// fullFS injects faults. If full is set, the disk is full. If failDirSync is set, syncing a
// directory after a removal fails; if failDirOpen is set too, opening it fails.
type fullFS struct {
	vfs.FS
	full, failDirSync, failDirOpen, removed atomic.Bool
}

func (f *fullFS) RemoveAll(name string) error {
	if f.failDirSync.Load() {
		f.removed.Store(true)
	}
	return f.FS.RemoveAll(name)
}

func (f *fullFS) OpenDir(name string) (vfs.File, error) {
	if f.removed.Load() && f.failDirOpen.Load() {
		return nil, syscall.EIO
	}
	dir, err := f.FS.OpenDir(name)
	if err == nil && f.removed.Load() {
		dir = unsyncedDir{dir}
	}
	return dir, err
}

type unsyncedDir struct{ vfs.File }

func (unsyncedDir) Sync() error { return syscall.EIO }

func (f *fullFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if f.full.Load() {
		return nil, fmt.Errorf("create %s: %w", name, syscall.ENOSPC)
	}
	return f.FS.Create(name, category)
}

// A disk failure does not terminate the process. The node leaves the cluster and reports the cause,
// and the other nodes continue.
func TestDiskFailureFailsOnlyItsNode(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(m *member, files *fullFS){
		"fsync fails":               func(m *member, _ *fullFS) { m.disk.FailSync() },
		"disk is full":              func(m *member, _ *fullFS) { m.disk.Fill() },
		"dragonboat's disk is full": func(_ *member, files *fullFS) { files.full.Store(true) },
		"an old Raft snapshot's removal is not synced": func(_ *member, files *fullFS) { files.failDirSync.Store(true) },
		"an old Raft snapshot's directory cannot be opened": func(_ *member, files *fullFS) {
			files.failDirOpen.Store(true)
			files.failDirSync.Store(true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				told := make(chan error, 10)
				var files []*fullFS
				c := newDataCluster(t, 3, func(c *Config) {
					c.SnapshotEntries = 16
					c.OnFail = func(err error) { told <- err }
					f := &fullFS{FS: c.FS.fs}
					files = append(files, f)
					c.FS = &FS{f}
				})
				c.createPartition(100)
				c.produce(100, 0, 10, 10)
				broken := c.dataLeader()
				shard := broken.data
				fail(broken, files[broken.id-1])
				broken.data = nil // no longer usable
				// Its remaining responses must be correct, and it must end with an error.
				n := 10
				for ; ; time.Sleep(time.Millisecond) {
					p, err := shard.Append(AppendCommand{Partition: 100, Epoch: 1, NowMillis: 1, Batch: batchOf(t, 7, int32(n), "x")})
					if err == nil {
						_, err = p.Wait(t.Context())
					}
					if err != nil {
						if !errors.Is(err, storetype.ErrFailed) {
							t.Fatalf("an append to a failed node: %v", err)
						}
						break
					}
					n++
				}
				if err := <-told; !errors.Is(err, storetype.ErrFailed) {
					t.Fatalf("OnFail was told %v", err)
				}
				if err := broken.node.Err(); !errors.Is(err, storetype.ErrFailed) {
					t.Fatalf("Err is %v", err)
				}
				for what, err := range map[string]error{
					"ReadIndex":  shard.ReadIndex(t.Context()),
					"Barrier":    shard.Barrier(t.Context()),
					"CompactLog": shard.CompactLog(t.Context()),
					"StopShard":  broken.node.StopShard(dataShard),
				} {
					if !errors.Is(err, storetype.ErrFailed) {
						t.Errorf("%s on a failed node: %v", what, err)
					}
				}
				c.produce(100, n, 30, 10)
				broken.close()
				if len(told) > 0 {
					t.Errorf("OnFail was told again: %v", <-told)
				}
				// After a restart on a healthy disk, the node catches up.
				broken.disk.Repair()
				files[broken.id-1].full.Store(false)
				files[broken.id-1].failDirSync.Store(false)
				files[broken.id-1].removed.Store(false)
				broken.disk.Crash(0)
				broken.open()
				broken.startData(ShardConfig{Replica: base.ReplicaID(broken.id)})
				for _, m := range c.nodes {
					m.requireBatches(100, n+30)
				}
				c.requireEqual()
			})
		})
	}
}

// All nodes lose power at once, along with some unsynced data. Acknowledged data survives.
func TestPowerLoss(t *testing.T) {
	t.Parallel()
	for _, unsynced := range []int{0, 50, 100} {
		t.Run(fmt.Sprintf("%d%% survives", unsynced), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newDataCluster(t, 3, func(c *Config) { c.SnapshotEntries, c.LogTailEntries = 16, 8 })
				for _, m := range c.nodes {
					m.startMeta(c.members())
				}
				c.createPartition(100)
				var sum uint64
				n := 0
				for range 6 {
					c.produce(100, n, 25, 200)
					n += 25
					sum += uint64(n)
					if got := c.add(uint64(n)); got != sum {
						t.Fatalf("got the sum %d, want %d", got, sum)
					}
					for _, m := range c.nodes {
						m.powerOff(unsynced)
					}
					for _, m := range c.nodes {
						m.close()
						m.powerOn()
					}
					for _, m := range c.nodes {
						m.open()
						m.startData(ShardConfig{Replica: base.ReplicaID(m.id)})
						m.startMeta(nil)
					}
					for _, m := range c.nodes {
						m.requireBatches(100, n)
					}
					c.requireEqual()
					c.requireSum(sum)
				}
			})
		})
	}
}

// Memory is bounded: proposals that cannot be replicated are rejected, not buffered.
func TestAppendReturnsErrBusyOnOverload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// The leader must not detect the lost quorum during the test.
		c := newDataCluster(t, 3, func(c *Config) { c.MaxUnappliedBytes, c.Tick, c.ElectionTicks = DefaultMaxFrameBytes, DefaultTick, 20 })
		c.createPartition(100)
		leader := c.dataLeader()
		defer func() {
			for _, m := range c.nodes {
				m.disk.Repair()
			}
		}()
		for _, m := range c.nodes {
			if m != leader {
				m.disk.HangSync()
			}
		}
		b := batchOf(t, -1, 0, string(make([]byte, 1<<20)))
		_, term, _ := leader.data.leader()
		var waiting []*PendingAppend
		fill := func(n int) error {
			for len(waiting) < n {
				p, err := leader.data.Append(AppendCommand{Partition: 100, NowMillis: 1, Batch: b})
				if err != nil {
					return err
				}
				waiting = append(waiting, p)
			}
			return nil
		}
		if err := fill(16); !errors.Is(err, ErrBusy) || len(waiting) != 15 {
			t.Fatalf("%d MiB are waiting where 16 MiB may, and the next gets %v", len(waiting), err)
		}
		for _, m := range c.nodes {
			m.disk.Repair()
		}
		if err := c.lead(func(ctx context.Context, s *DataShard) error { return s.Barrier(ctx) }); err != nil {
			t.Fatal(err)
		}
		// Abandoned proposals free their capacity once dragonboat has released them too. Proposals
		// lost in a leader change hold it until they time out.
		waitFor(t, "room for more", func() bool {
			_, now, _ := leader.data.leader()
			return now != term || fill(30) == nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		for _, p := range waiting {
			if _, err := p.Wait(ctx); err != nil && !Retriable(err) {
				t.Fatal(err)
			}
		}
	})
}

// A replica that restarts without its log must not vote. It fails its node, not the process.
func TestWipedReplicaFailsNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		told := make(chan error, 10)
		c := newDataCluster(t, 3, func(c *Config) { c.OnFail = func(err error) { told <- err } })
		c.createPartition(100)
		c.produce(100, 0, 20, 10)
		wiped := c.nodes[0]
		if wiped == c.dataLeader() {
			wiped = c.nodes[1]
		}
		wiped.requireBatches(100, 20) // the quorum need not have included it
		wiped.close()
		wiped.disk, wiped.fs = faultdisk.New(9), NewMemFS()
		wiped.open()
		// The leader's message may arrive before the replica has fully started.
		_, err := wiped.node.StartData(ShardConfig{Shard: dataShard, Replica: base.ReplicaID(wiped.id), Members: c.members()})
		if err != nil && !errors.Is(err, ErrLogLost) {
			t.Fatal(err)
		}
		if err := <-told; !errors.Is(err, ErrLogLost) || !errors.Is(err, storetype.ErrFailed) {
			t.Fatalf("failed with %v", err)
		}
		c.produce(100, 20, 20, 10)
		wiped.close()
	})
}

// A directory works with any number of step workers.
func TestStepWorkersMayChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		workers := 1
		c := newDataCluster(t, 1, func(c *Config) { c.StepWorkers = workers })
		c.createPartition(100)
		for workers = range 4 {
			c.produce(100, 3*workers, 3, 10)
			m := c.nodes[0]
			m.close()
			m.open()
			m.startData(ShardConfig{Replica: 1})
		}
		c.produce(100, 12, 1, 10)
	})
}

// A lost log is detected from the first message, which may arrive while dragonboat is still
// starting the replica.
func TestLostLogIsDetectedDuringStartup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		m := c.nodes[0]
		heartbeat := &pb.Message{Type: pb.Heartbeat, ShardID: uint64(dataShard), To: 1, Commit: 10}
		if err := m.node.checkMessage(heartbeat); err != nil {
			t.Fatalf("it does not run here: %v", err)
		}
		_, err := m.node.start(ShardConfig{Shard: dataShard, Replica: 1, Members: c.members()}, partitionShard, func(map[uint64]dragonboat.Target, config.Config) error {
			if err := m.node.checkMessage(heartbeat); !errors.Is(err, ErrLogLost) {
				t.Errorf("got %v", err)
			}
			return nil
		})
		if !errors.Is(err, ErrLogLost) {
			t.Fatalf("started with %v", err)
		}
		m.close()
	})
}

// A directory belongs to one Raft address.
func TestOpenRejectsDirectoryOfAnotherNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, nil)
		a, b := c.nodes[0], c.nodes[1]
		a.close()
		b.close()
		b.fs = a.fs
		if err := b.tryOpen(); err == nil {
			t.Fatal("a node was opened on the directory of another")
		} else if err := b.transport.Close(); err != nil {
			t.Fatal(err)
		}
		if err := b.store.Close(); err != nil {
			t.Fatal(err)
		}
		a.open()
	})
}

// A dragonboat step that is running when a node fails and closes keeps reading. It panics on its
// own goroutine if it gets only part of the requested entries.
func TestIterateEntriesOnClosedNodeReturnsFullRange(t *testing.T) {
	t.Parallel()
	s, err := store.Open(db.Options{Dir: "store", FS: faultdisk.New(1).FS()})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	f := newFault(func() {})
	f.release()
	l := newLogDB(s, f, "/dir/")
	entries, _, err := l.IterateEntries(nil, 0, 16, 1, 1, 1355, math.MaxUint64)
	if err != nil || len(entries) != 1354 {
		t.Fatalf("%d entries, %v", len(entries), err)
	}
	for i, e := range entries {
		if e.Index != uint64(i+1) {
			t.Fatalf("entry %d has index %d", i, e.Index)
		}
	}
}

// A store can stop for damage that a reader has found, while Raft writes nothing.
func TestStoppedStoreFailsAnIdleNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, nil)
		c.createPartition(100)
		leader := c.dataLeader()
		time.Sleep(time.Second)
		leader.store.Stop(db.ErrSalvageDue)
		synctest.Wait()
		if err := leader.node.Err(); !errors.Is(err, db.ErrSalvageDue) {
			t.Fatalf("Err is %v", err)
		}
		leader.data = nil // no longer usable
		c.produce(100, 0, 1, 10)
	})
}

// Every read of a closed store fails, as does that of a store that has stopped during a compaction. Here that happens at
// many points of writing, applying, compacting the log and catching up from a snapshot. No node may panic or hang.
func TestFailedReadsFailOnlyTheirNode(t *testing.T) {
	t.Parallel()
	for step := range 3 {
		for _, isLeader := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				c := newDataCluster(t, 3, func(c *Config) { c.SnapshotEntries, c.LogTailEntries = 16, 2 })
				c.createPartition(100)
				leader := c.dataLeader()
				behind := c.nodes[int(leader.id)%3]
				behind.close()
				c.produce(100, 0, 60, 10)
				behind.open()
				behind.startData(ShardConfig{Replica: base.ReplicaID(behind.id)})
				broken := behind
				if isLeader {
					broken = leader
				}
				time.Sleep(time.Duration(step) * 20 * time.Millisecond)
				if err := broken.store.Close(); err != nil {
					t.Fatal(err)
				}
				leading := leader.data
				broken.data = nil // no longer usable
				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				_ = leading.Barrier(ctx) // gives the node work, and may fail with it
				<-ctx.Done()
				broken.store.Stop(storetype.ErrCorrupt)
				synctest.Wait()
				if err := broken.node.Err(); !errors.Is(err, storetype.ErrFailed) {
					t.Fatalf("Err is %v", err)
				}
				broken.close()
				c.produce(100, 60, 5, 10)
			})
		}
	}
}

// dragonboat reads the record of the latest snapshot before it removes the previous file, and panics if that fails.
func TestFailedNodeReportsASnapshotAndKeepsItsFiles(t *testing.T) {
	t.Parallel()
	s, err := store.Open(db.Options{Dir: "store", FS: faultdisk.New(1).FS()})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	f := newFault(func() {})
	files, err := newRaftFS(storeFS{vfs.NewMem()}, "/dir", f)
	if err == nil {
		err = files.MkdirAll("/dir/snapshot-1", 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	l := newLogDB(s, f, "/dir/")
	if got, err := l.GetSnapshot(16, 1); err != nil || got.Index < math.MaxInt64 || !got.Dummy || f.err() == nil {
		t.Fatalf("got %+v, %v; the node's error is %v", got, err, f.err())
	}
	if _, err := l.ReadRaftState(16, 1, math.MaxInt64); !errors.Is(err, storetype.ErrFailed) {
		t.Fatalf("a replica would start from that snapshot: %v", err)
	}
	if err := files.RemoveAll("/dir/snapshot-1"); err != nil {
		t.Fatal(err)
	}
	if _, err := files.Stat("/dir/snapshot-1"); err != nil {
		t.Fatal(err)
	}
}

// dragonboat reads the log while it starts a replica, under a lock that Close needs.
func TestFailedReadDuringStartDoesNotBlock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1, nil)
		c.createPartition(100)
		m := c.nodes[0]
		m.close()
		m.open()
		_, err := m.node.start(ShardConfig{Shard: dataShard, Replica: 1}, partitionShard, func(map[uint64]dragonboat.Target, config.Config) error {
			_, last, err := m.store.LogBounds(dataShard, 1)
			if err := errors.Join(err, m.store.Close()); err != nil {
				t.Fatal(err)
			}
			if entries, _, err := m.node.logs.IterateEntries(nil, 0, uint64(dataShard), 1, uint64(last), uint64(last)+1, 0); err != nil || entries[0].Term == 0 {
				t.Errorf("got %v, %v", entries, err)
			}
			return storetype.ErrClosed
		})
		if !errors.Is(err, storetype.ErrClosed) {
			t.Fatalf("started with %v", err)
		}
	})
}
