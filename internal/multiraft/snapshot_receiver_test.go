package multiraft

import (
	"bytes"
	"encoding/binary"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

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

// A frame can wait for long behind the bytes of another transfer.
func TestSnapshotSurvivesAPauseWithinAFrame(t *testing.T) {
	t.Parallel()
	const frameTimeout = 200 * time.Millisecond
	a := startRaft(t, startTransport(t, TransportConfig{NodeID: 1, ClusterID: "c"}))
	b := startRaft(t, startTransportWith(t, TransportConfig{NodeID: 2, ClusterID: "c"}, timeouts{dial: time.Minute, idle: time.Minute, frame: frameTimeout}))
	conn, err := a.GetSnapshotConnection(t.Context(), b.t.Addr())
	require.NoError(t, err)
	defer conn.Close()
	head, err := (&pb.Chunk{ShardID: 9, ReplicaID: 2, ChunkCount: 1, Filepath: "f"}).Marshal()
	require.NoError(t, err)
	var frame bytes.Buffer
	require.NoError(t, writeFrame(&frame, frameChunk, new(net.Buffers), binary.AppendUvarint(nil, uint64(len(head))), head, []byte("data")))
	s := conn.(*snapshotConn)
	for frame.Len() > 0 {
		time.Sleep(2 * frameTimeout)
		_, err := s.link.Write(frame.Next(max(frame.Len()-2, 2)))
		require.NoError(t, err)
	}
	select {
	case chunk := <-b.chunks:
		require.Equal(t, "data", string(chunk.Data))
	case <-s.ended:
		t.Fatal("the receiver has closed the connection")
	}
}
