package multiraft

import (
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

// stallPause is how long a follower with a full disk keeps its leader from resending entries.
const stallPause = 3 * time.Second

// stallPeriod is the time within which a leader resends dropped entries.
const stallPeriod = 3 * stallPause

// stalls records when each shard last dropped entries for lack of disk space.
type stalls struct {
	last    atomic.Pointer[time.Time] // across all shards
	byShard sync.Map                  // shard id to time.Time; cleared once none is recent
}

func (s *stalls) note(shard uint64) {
	now := time.Now()
	s.byShard.Store(shard, now)
	s.last.Store(&now)
}

// recent reports whether a shard dropped entries so recently that its leader may not have retried
// yet.
func (s *stalls) recent() bool {
	last := s.last.Load()
	return last != nil && time.Since(*last) < stallPeriod
}

// quiet replaces the heartbeat responses of stalled shards. A leader resends all missing entries on
// each heartbeat response, whereas a replication response that acknowledges nothing only marks the
// follower as alive.
func (s *stalls) quiet(messages []pb.Message) {
	last := s.last.Load()
	if last == nil {
		return
	}
	if !s.recent() && s.last.CompareAndSwap(last, nil) {
		s.byShard.Clear()
		return
	}
	for i := range messages {
		m := &messages[i]
		if m.Type != pb.HeartbeatResp {
			continue
		}
		if at, ok := s.byShard.Load(m.ShardID); ok && time.Since(at.(time.Time)) < stallPause {
			*m = aliveResponse(m)
		}
	}
}

// Stalled reports whether replicas on this node lag because their entries do not fit on its disk.
func (t *Transport) Stalled() bool {
	r := t.raft.Load()
	return r != nil && r.stalls.recent()
}

// ShardStalled is Stalled for one shard.
func (t *Transport) ShardStalled(shard base.ShardID) bool {
	r := t.raft.Load()
	if r == nil {
		return false
	}
	at, ok := r.stalls.byShard.Load(uint64(shard))
	return ok && time.Since(at.(time.Time)) < stallPeriod
}

// dropUnstorable truncates each message before the first entry for which the store has no space,
// and drops messages that become empty. Raft sees a lost message: the replica lags, and the leader
// resends the entries. An entry that reaches the log is always applied.
func (r *raftTransport) dropUnstorable(messages []pb.Message) []pb.Message {
	if r.hasPartitions == nil {
		return messages
	}
	kept := messages[:0]
	for _, m := range messages {
		if m.Type == pb.Replicate && len(m.Entries) > 0 && r.hasPartitions(m.ShardID) {
			n := slices.IndexFunc(m.Entries, func(e pb.Entry) bool { return !r.fits(&e, e.Index <= m.Commit) })
			if n >= 0 {
				r.stalls.note(m.ShardID)
			}
			if n == 0 {
				continue
			}
			if n > 0 {
				m.Entries = m.Entries[:n]
			}
		}
		kept = append(kept, m)
	}
	return kept
}

// fits admits an entry that stores batches or changes a queue. All other entries are small, and may delete data.
func (r *raftTransport) fits(e *pb.Entry, committed bool) bool {
	out, err := payloadOf(partitionShard, e)
	switch {
	case err != nil:
		return true // saving the entry reports the error
	case len(out.Payload) > 0:
		return r.store.AdmitEntry(&out, len(e.Cmd)-len(out.Payload), committed) == nil
	case e.Type == pb.EncodedEntry && len(e.Cmd) > 1 && commandKind(e.Cmd[1]) == kindShare:
		return r.store.AdmitEntry(&out, store.ReplicatedStepCost(len(e.Cmd)), committed) == nil
	}
	return true
}

// hasPartitions reports whether shard was started as a data shard.
func (n *Node) hasPartitions(shard uint64) bool {
	kind, err := n.logs.kind(shard)
	return err == nil && kind == partitionShard
}

// reserveFS sits below raftFS and lets dragonboat's files use the store's disk reserve.
type reserveFS struct {
	vfs.FS
	store *store.Store
}

func (r reserveFS) open(try func() (vfs.File, error)) (f vfs.File, err error) {
	if err := r.store.WithReserve(func() (err error) { f, err = try(); return err }); err != nil {
		return nil, err
	}
	return reserveFile{f, r.store}, nil
}

func (r reserveFS) Create(name string) (vfs.File, error) {
	return r.open(func() (vfs.File, error) { return r.FS.Create(name) })
}

func (r reserveFS) OpenForAppend(name string) (vfs.File, error) {
	return r.open(func() (vfs.File, error) { return r.FS.OpenForAppend(name) })
}

func (r reserveFS) MkdirAll(dir string, perm os.FileMode) error {
	return r.store.WithReserve(func() error { return r.FS.MkdirAll(dir, perm) })
}

func (r reserveFS) Rename(oldname, newname string) error {
	return r.store.WithReserve(func() error { return r.FS.Rename(oldname, newname) })
}

type reserveFile struct {
	vfs.File
	store *store.Store
}

func (f reserveFile) Write(p []byte) (n int, err error) {
	err = f.store.WithReserve(func() error {
		m, err := f.File.Write(p[n:])
		n += m
		return err
	})
	return n, err
}

func (f reserveFile) WriteAt(p []byte, at int64) (n int, err error) {
	err = f.store.WithReserve(func() error {
		m, err := f.File.WriteAt(p[n:], at+int64(n))
		n += m
		return err
	})
	return n, err
}
