package multiraft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

func shortRaftLogs(c *Config) { c.SnapshotEntries, c.LogTailEntries = 16, 2 }

// filesIn returns the paths of the files below dir that have a suffix.
func (m *member) filesIn(dir, suffix string) (paths []string) {
	names, err := m.fs.fs.List(dir)
	require.NoError(m.c.t, err)
	for _, name := range names {
		name = path.Join(dir, name)
		if info, err := m.fs.fs.Stat(name); err == nil && info.IsDir() {
			paths = append(paths, m.filesIn(name, suffix)...)
		} else if strings.HasSuffix(name, suffix) {
			paths = append(paths, name)
		}
	}
	return paths
}

func (m *member) snapshotFile() (name string, file []byte) {
	name = slices.Max(m.filesIn("/raft", snapshotSuffix))
	file, err := readFile(storeFS{m.fs.fs}, name)
	require.NoError(m.c.t, err)
	return name, file
}

// replaceFile writes a file, or removes it if data is nil.
func (m *member) replaceFile(name string, data []byte) {
	require.NoError(m.c.t, m.fs.fs.RemoveAll(name))
	if data != nil {
		f, err := m.fs.fs.Create(name, diskCategory)
		require.NoError(m.c.t, err)
		_, err = f.Write(bytes.Clone(data))
		require.NoError(m.c.t, errors.Join(err, f.Close()))
	}
}

func flipBit(b []byte, at int) []byte {
	b = bytes.Clone(b)
	b[at] ^= 1 << (at % 8)
	return b
}

// withSnapshots returns a cluster whose first nodes run the metadata shard, and have a snapshot and the sum 20.
func withSnapshots(t *testing.T, nodes, started int) *cluster {
	c := newCluster(t, nodes, shortRaftLogs)
	for _, m := range c.nodes[:started] {
		m.startMeta(c.members())
	}
	for range 20 {
		c.add(1)
		time.Sleep(testTick)
	}
	time.Sleep(time.Second)
	return c
}

func TestCorruptSnapshotFailsStartingNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := withSnapshots(t, 1, 1).nodes[0]
		name, file := m.snapshotFile()
		for at := range file {
			_, err := decodeSnapshotFile(file[:at])
			require.ErrorIs(t, err, storetype.ErrCorrupt)
			// dragonboat ignores the padding, and the header's checksum covers its fields, not their encoding.
			if _, err = decodeSnapshotFile(flipBit(file, at)); err != nil || at >= metaHeaderBytes {
				require.ErrorIs(t, err, storetype.ErrCorrupt, "byte %d", at)
			}
		}
		for _, damaged := range [][]byte{nil, {}, file[:len(file)-1], flipBit(file, 2), flipBit(file, 8+int(file[0])), flipBit(file, len(file)-24)} {
			m.close()
			m.replaceFile(name, damaged)
			m.open()
			_, _ = m.node.StartMeta(ShardConfig{Shard: metaShard, Replica: 1}, &register{}) // may fail already
			time.Sleep(time.Second)
			require.ErrorIs(t, m.node.Err(), storetype.ErrCorrupt)
			require.ErrorContains(t, m.node.Err(), name)
		}
		m.close()
		m.replaceFile(name, file)
		m.open()
		m.startMeta(nil)
		require.EqualValues(t, 21, m.c.add(1))
	})
}

func TestCorruptSnapshotFailsOnlyItsSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withSnapshots(t, 3, 2)
		leader, late := c.metaLeader(), c.nodes[2]
		name, file := leader.snapshotFile()
		leader.replaceFile(name, file[:100])
		late.startMeta(c.members())
		waitFor(t, "the other node's snapshot", func() bool { sum, _ := late.register.state(); return sum == 20 })
		require.ErrorIs(t, leader.node.Err(), storetype.ErrCorrupt)
	})
}

func TestCorruptFlagFilesAreReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := withSnapshots(t, 1, 1).nodes[0]
		for i, damaged := range [][]byte{nil, []byte("short"), []byte("has the wrong checksum")} {
			m.close()
			snapshot, _ := m.snapshotFile()
			for _, name := range append(m.filesIn("/raft", ""), path.Join(path.Dir(snapshot), pendingFile)) {
				if name != snapshot {
					m.replaceFile(name, damaged)
				}
			}
			m.open()
			m.startMeta(nil)
			require.EqualValues(t, 21+i, m.c.add(1))
		}
	})
}

func TestInstalledSnapshotNeedsNoFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, shortRaftLogs)
		c.createPartition(1)
		m := c.nodes[int(c.dataLeader().id)%3]
		m.close()
		for i := range 30 {
			c.produce(1, i, 1, 10)
			time.Sleep(testTick)
		}
		for range 2 {
			m.open()
			m.startData(ShardConfig{Shard: dataShard, Replica: base.ReplicaID(m.id)})
			time.Sleep(3 * time.Second)
			m.requireBatches(1, 30)
			log, err := readReplicaLog(m.store, storetype.LogReplica{Shard: dataShard, Replica: base.ReplicaID(m.id)})
			require.NoError(t, errors.Join(err, m.node.Err()))
			require.False(t, log.snapshot.Dummy, "the snapshot is a received one")
			m.close()
			name, _ := m.snapshotFile()
			m.replaceFile(name, []byte("corrupt"))
		}
	})
}

func TestDeletedRaftFilesFailNode(t *testing.T) {
	for _, c := range []struct {
		all    bool
		writes int
	}{{true, 20}, {true, 0}, {false, 0}} {
		synctest.Test(t, func(t *testing.T) {
			m, name := withSnapshots(t, 1, 1).nodes[0], "/raft"
			if !c.all {
				name, _ = m.snapshotFile()
			}
			m.replaceFile(name, nil)
			for range c.writes { // until a snapshot fails the node
				_, _ = m.meta.Propose(t.Context(), make([]byte, 8))
			}
			time.Sleep(2 * fileCheckInterval)
			require.ErrorIs(t, m.node.Err(), storetype.ErrFailed)
			_, err := m.fs.fs.Stat(name)
			require.Error(t, err)
		})
	}
}

func FuzzSnapshotFile(f *testing.F) {
	f.Add([]byte{0x40, 2}, make([]byte, metaSessionsBytes))
	f.Fuzz(func(t *testing.T, header, block []byte) {
		summed := func(b []byte) []byte { return binary.BigEndian.AppendUint32(bytes.Clone(b), crc32.ChecksumIEEE(b)) }
		file := binary.LittleEndian.AppendUint64(make([]byte, 0, metaHeaderBytes), uint64(len(header)))
		file = append(append(file, summed(header)...)[:metaHeaderBytes], summed(block)...)
		file = append(binary.LittleEndian.AppendUint64(file, uint64(len(block)+crc32.Size)), snapshotMagic...)
		if data, err := decodeSnapshotFile(file); err == nil {
			require.Equal(t, block[metaSessionsBytes:], data)
		} else if !errors.Is(err, storetype.ErrNewerFormat) {
			require.ErrorIs(t, err, storetype.ErrCorrupt)
		}
	})
}
