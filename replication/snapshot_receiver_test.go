package replication

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
)

func TestSnapshotForUnknownReplicaIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 2, nil)
		c.createPartition(100)
		from, to := c.nodes[0], c.nodes[1]
		for _, shard := range []base.ShardID{dataShard, dataShard + 1} {
			conn, err := from.transport.raft.Load().GetSnapshotConnection(t.Context(), to.addr())
			if err != nil {
				t.Fatal(err)
			}
			// dragonboat does not validate the data of an external file.
			err = conn.SendChunk(pb.Chunk{BinVer: raftio.TransportBinVersion, ShardID: uint64(shard), ReplicaID: 9, From: 1, Index: 5,
				ChunkCount: 2, Filepath: "f", HasFileInfo: true, FileInfo: pb.SnapshotFile{Filepath: "f"}, Data: []byte("x")})
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			if conn.(*snapshotConn).broken() == nil || len(to.node.Transfers()) > 0 {
				t.Errorf("shard %d: chunk was accepted: %+v", shard, to.node.Transfers())
			}
			conn.Close()
		}
		c.produce(100, 0, 1, 100)
		c.requireEqual()
	})
}
