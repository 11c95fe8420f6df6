package multiraft

import (
	"testing"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
)

// Messages from a removed node reach only the metadata shard.
func TestExcludedNodeReachesOnlyMetadataShard(t *testing.T) {
	t.Parallel()
	n := &Node{logs: newLogDB(nil, nil, ""), cfg: Config{Transport: startTransport(t, TransportConfig{NodeID: 2, ClusterID: "c"})}}
	if err := n.logs.begin(1, machineShard); err != nil {
		t.Fatal(err)
	}
	a := startRaft(t, startTransport(t, TransportConfig{NodeID: 1, ClusterID: "c"}))
	b := startRaftWith(t, transportFactory{t: n.cfg.Transport, excludes: n.excludes})
	messages, err := a.GetConnection(t.Context(), b.t.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer messages.Close()
	send := func() []pb.Message {
		t.Helper()
		if err := messages.SendMessageBatch(pb.MessageBatch{Requests: []pb.Message{{Type: pb.Heartbeat, To: 2, From: 1, ShardID: 9, Term: 4}, {Type: pb.Heartbeat, To: 2, From: 1, ShardID: 1, Term: 4}}}); err != nil {
			t.Fatal(err)
		}
		select {
		case got := <-b.messages:
			return got.Requests
		case <-time.After(time.Minute):
			t.Fatal("nothing came")
			return nil
		}
	}
	if got := send(); len(got) != 2 {
		t.Fatalf("before: got %+v", got)
	}
	n.Exclude([]base.NodeID{7, 1})
	n.Exclude([]base.NodeID{7})
	if got := send(); len(got) != 1 || got[0].ShardID != 1 {
		t.Fatalf("got %+v", got)
	}
	snapshots, err := a.GetSnapshotConnection(t.Context(), b.t.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer snapshots.Close()
	if err := snapshots.SendChunk(pb.Chunk{ShardID: 9, ReplicaID: 2, From: 1, ChunkCount: 1}); err != nil {
		t.Fatal(err)
	}
	select {
	case <-snapshots.(*snapshotConn).ended: // rejected
	case <-b.chunks:
		t.Error("a Raft snapshot was taken")
	case <-time.After(time.Minute):
		t.Error("a Raft snapshot was neither taken nor refused")
	}
}
