package multiraft

import (
	"bytes"
	"crypto/md5"
	"errors"
	"path"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// The tests in this file check the assumptions in docs/internals/dependencies.md.

func TestDragonboatErrorTexts(t *testing.T) {
	for name, change := range map[string]func(*raftpb.RaftDataStatus){
		"hostname":     func(s *raftpb.RaftDataStatus) { s.Hostname += "-old" },
		"step workers": func(s *raftpb.RaftDataStatus) { s.StepWorkerCount++ },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newCluster(t, 1, nil).nodes[0]
				m.close()
				file, err := readFile(storeFS{m.fs.fs}, "/raft/"+flagFile)
				require.NoError(t, err)
				var status raftpb.RaftDataStatus
				require.NoError(t, status.Unmarshal(file[md5.Size/2:]))
				require.Zero(t, status.HardHash, "dragonboat now hashes its settings, and reports a change with an error that openHost does not know")
				change(&status)
				message := raftpb.MustMarshal(&status)
				sum := md5.Sum(message)
				m.replaceFile("/raft/"+flagFile, append(sum[md5.Size/2:], message...))
				if err := m.tryOpen(); err != nil {
					t.Fatalf("openHost no longer recognizes the text of dragonboat's error: %v", errors.Join(err, m.transport.Close(), m.store.Close()))
				}
			})
		})
	}
}

// createHookFS calls before with the name of each new file.
type createHookFS struct {
	vfs.FS
	before func(name string) error
}

func (f createHookFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.before(name); err != nil {
		return nil, err
	}
	return f.FS.Create(name, category)
}

// receiveSnapshot starts a replica that needs a Raft snapshot, on a createHookFS.
func receiveSnapshot(t *testing.T, before func(name string) error) *member {
	c := withSnapshots(t, 3, 2)
	m := c.nodes[2]
	m.close()
	c.tune = func(conf *Config) {
		shortRaftLogs(conf)
		conf.FS = &FS{createHookFS{conf.FS.fs, before}}
	}
	m.open()
	m.startMeta(c.members())
	time.Sleep(5 * time.Second)
	return m
}

func TestDragonboatFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var received, generated, pending atomic.Bool
		m := receiveSnapshot(t, func(name string) error {
			received.CompareAndSwap(false, strings.Contains(name, receiving))
			generated.CompareAndSwap(false, strings.Contains(name, generating))
			pending.CompareAndSwap(false, strings.HasSuffix(name, pendingFile))
			return nil
		})
		require.NoError(t, m.node.Err(), "raftFS rejects dragonboat's snapshot: see readSnapshotFile")
		for range 20 {
			m.c.add(1)
			time.Sleep(testTick)
		}
		time.Sleep(time.Second)
		m.close()
		require.True(t, received.Load(), "dragonboat has renamed the directory of an incoming snapshot: update receiving, or a write error ends the process")
		require.True(t, generated.Load(), "dragonboat has renamed the directory of an unfinished snapshot: update generating")
		require.True(t, pending.Load(), "dragonboat has renamed the flag file of a snapshot: update pendingFile")
		require.NotEmpty(t, m.filesIn("/raft", snapshotSuffix), "dragonboat has renamed its snapshot files: update snapshotSuffix")
		name, _ := m.snapshotFile()
		require.True(t, strings.HasPrefix(name, "/raft/"+hostDir+"/"), "raftFS no longer replaces the hostname in %s", name)
		require.True(t, isSnapshotDir(path.Dir(name)), "isSnapshotDir does not recognize the directory of %s", name)
		for _, name := range []string{flagFile, idFile} {
			file, err := readFile(storeFS{m.fs.fs}, "/raft/"+name)
			require.NoError(t, err, "dragonboat has renamed a file that raftFS must write atomically")
			require.True(t, validFlagFile(file), "dragonboat has changed the checksum of %s: update validFlagFile", name)
		}
	})
}

func TestDragonboatSurvivesGoexitInSnapshotHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var onTransport atomic.Bool
		m := receiveSnapshot(t, func(name string) error {
			if !strings.Contains(name, receiving) || !bytes.Contains(debug.Stack(), []byte("multiraft.(*Transport).")) {
				return nil
			}
			onTransport.Store(true)
			return syscall.EIO
		})
		require.True(t, onTransport.Load(), "dragonboat no longer writes an incoming snapshot on the Transport's goroutine, which raftFS.failOnError ends")
		require.ErrorIs(t, m.node.Err(), syscall.EIO)
		m.close() // hangs if dragonboat's handler holds a lock without a deferred release
	})
}

func TestDragonboatLogReaderCompacts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		view, err := withSnapshots(t, 1, 1).nodes[0].node.host.GetLogReader(uint64(metaShard))
		require.NoError(t, err)
		require.Implements(t, (*logReader)(nil), view, "Shard.removeEntries cannot compact Raft logs without this method of dragonboat's private type")
	})
}

func TestDragonboatEntrySliceVariables(t *testing.T) {
	require.EqualValues(t, 32, entrySliceSize, "dragonboat has renamed the variables of entry_slice.go, or changed their defaults")
}

func TestDragonboatStepWorkerOfShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(c *Config) { c.StepWorkers = 3 })
		m := c.nodes[0]
		m.startMeta(c.members())
		c.add(1)
		synctest.Wait()
		p := m.node.pacer
		var saving atomic.Bool
		m.disk.AtSync(1, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			saving.Store(!p.saving[uint64(metaShard)%p.workers+1].IsZero())
		})
		c.add(1)
		require.True(t, saving.Load(), "dragonboat assigns shards to step workers by another rule than pacer_postpone.go")
	})
}
