package replication

import (
	"os"
	"slices"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/leatlog/leat/internal/store"
)

// dropUnstorable cuts each message before the first batch for which the store has no space, and drops
// a message of which nothing remains. To Raft that is a lost message: the replica lags, and the leader
// sends the entries again. An entry that is in the log is always applied.
func (r *raftTransport) dropUnstorable(messages []pb.Message) []pb.Message {
	if r.hasPartitions == nil {
		return messages
	}
	kept := messages[:0]
	for _, m := range messages {
		if m.Type == pb.Replicate && len(m.Entries) > 0 && r.hasPartitions(m.ShardID) {
			n := slices.IndexFunc(m.Entries, func(e pb.Entry) bool {
				head, _, err := headOf(partitionShard, &e)
				return err == nil && head < len(e.Cmd) && r.store.AdmitInternal(len(e.Cmd)) != nil
			})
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

// hasPartitions reports whether a data shard of that id was started.
func (n *Node) hasPartitions(shard uint64) bool {
	kind, err := n.logs.kind(shard)
	return err == nil && kind == partitionShard
}

// reserveFS lies below raftFS and lets dragonboat's files use the store's reserve.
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
