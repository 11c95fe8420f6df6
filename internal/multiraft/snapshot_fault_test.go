package multiraft

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/testenv"
)

// testShard starts, extends and checks a shard of either kind.
type testShard struct {
	id    base.ShardID
	start func(m *member)
	write func(c *cluster, nth int)
	has   func(m *member, writes int)
}

var testShards = map[string]testShard{
	"metadata": {
		id:    metaShard,
		start: func(m *member) { m.startMeta(m.c.members()) },
		write: func(c *cluster, _ int) { c.add(1) },
		has: func(m *member, writes int) {
			waitFor(m.c.t, "all commands", func() bool { sum, _ := m.register.state(); return sum == uint64(writes) })
		},
	},
	"data": {
		id:    dataShard,
		start: func(m *member) { m.startData(ShardConfig{Replica: base.ReplicaID(m.id), Members: m.c.members()}) },
		write: func(c *cluster, nth int) {
			if nth == 0 {
				c.createPartition(1)
			}
			c.produce(1, nth, 1, 10)
		},
		has: func(m *member, writes int) { m.requireBatches(1, writes) },
	},
}

// outgrowLog makes enough writes for a snapshot and the compaction of shortRaftLogs, and returns the new total.
func (s testShard) outgrowLog(c *cluster, writes int) int {
	for range 30 {
		s.write(c, writes)
		writes++
		time.Sleep(testTick)
	}
	time.Sleep(time.Second)
	return writes
}

func TestReplicaStartsWithSnapshotAheadOfCommitIndex(t *testing.T) {
	t.Parallel()
	for name, shard := range testShards {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, shortRaftLogs)
				for _, m := range c.nodes {
					shard.start(m)
				}
				writes := shard.outgrowLog(c, 0)
				for _, m := range c.nodes {
					m.close()
					m.open()
					replica := storetype.LogReplica{Shard: shard.id, Replica: base.ReplicaID(m.id)}
					log, err := readReplicaLog(m.store, replica)
					require.NoError(t, err)
					require.NotZero(t, log.snapshot.Index)
					log.state.Commit = log.snapshot.Index - 1
					require.NoError(t, m.store.SaveLog([]store.LogUpdate{{Shard: replica.Shard, Replica: replica.Replica, State: encodeRaftState(log.state), Sync: true}}))
					shard.start(m)
					shard.write(c, writes)
					writes++
					shard.has(m, writes)
				}
			})
		})
	}
}

// fileFaults fails one file operation of each sort. A sort is a kind of operation and a path without its numbers.
type fileFaults struct {
	mu      sync.Mutex
	pending map[string]bool // the sorts that have occurred, and whether they have yet to fail
	armed   string
}

var numbers = regexp.MustCompile(`[0-9A-F]{16}|\d+`)

func (f *fileFaults) inject(op errorfs.Op) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	sort := fmt.Sprintf("operation %d on %s", op.Kind, numbers.ReplaceAllString(op.Path, "N"))
	if _, known := f.pending[sort]; !known {
		// The gate fails only Stat in the replica's directory; TestDiskFailureFailsOnlyItsNode fails writes.
		f.pending[sort] = testenv.Soak() || op.Kind == errorfs.OpStat && strings.Contains(op.Path, "snapshot")
	}
	if sort != f.armed {
		return nil
	}
	f.armed = ""
	return syscall.EIO
}

// armNext arms a sort that has not been armed before, and returns it. It returns "" if there is none.
func (f *fileFaults) armNext() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, sort := range slices.Sorted(maps.Keys(f.pending)) {
		if f.pending[sort] {
			f.pending[sort], f.armed = false, sort
			return sort
		}
	}
	return ""
}

// A node receives a Raft snapshot, installs it, and replaces it by one of its own, while one file operation fails.
// A panic of dragonboat would end the test's process.
func TestFailedFileOperationOfSnapshotFailsAtMostItsNode(t *testing.T) {
	t.Parallel()
	for name, shard := range testShards {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				faults := &fileFaults{pending: make(map[string]bool)}
				var toggle errorfs.Toggle
				toggle.Injector = errorfs.InjectorFunc(faults.inject)
				c := newCluster(t, 3, shortRaftLogs)
				shard.start(c.nodes[0])
				shard.start(c.nodes[1])
				m, writes := c.nodes[2], 0
				m.fs = &FS{errorfs.Wrap(m.fs.fs, &toggle)}
				for sort := "nothing"; sort != ""; sort = faults.armNext() {
					t.Log("failing", sort)
					m.close()
					writes = shard.outgrowLog(c, writes)
					m.open()
					c.net.Isolate("node3")
					shard.start(m)
					toggle.On()
					c.net.Rejoin("node3")
					time.Sleep(2 * time.Second)
					writes = shard.outgrowLog(c, writes)
					toggle.Off()
					if err := m.node.Err(); err != nil {
						require.ErrorIs(t, err, storetype.ErrFailed)
						m.close()
						m.open()
						shard.start(m)
					}
					shard.has(m, writes)
				}
				require.Contains(t, fmt.Sprint(faults.pending), removedFile, "dragonboat has renamed the mark of a removed replica: update removedFile")
				require.Contains(t, fmt.Sprint(faults.pending), receiving)
				require.Contains(t, fmt.Sprint(faults.pending), generating)
			})
		})
	}
}
