package multiraft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// shardEnd is a raftEnd with a store.
type shardEnd struct {
	*raftEnd
	fs db.FS
}

func startShards(t *testing.T, c TransportConfig) *shardEnd {
	t.Helper()
	e := &shardEnd{fs: db.NewMemFS()}
	s, err := store.Open(db.Options{Dir: "store", FS: e.fs})
	if err != nil {
		t.Fatal(err)
	}
	out := newOutgoing(base.SystemClock{})
	t.Cleanup(func() {
		out.close()
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	e.raftEnd = startRaftWith(t, transportFactory{t: startTransport(t, c), store: s, outgoing: out})
	return e
}

// fill gives a shard one partition with batches of random bytes.
func (e *shardEnd) fill(t *testing.T, shard base.ShardID, batches, size int) {
	t.Helper()
	random := rand.NewChaCha8([32]byte{1})
	save := func(entry store.LogEntry) {
		t.Helper()
		if err := e.store.SaveLog([]store.LogUpdate{{Shard: shard, Replica: 1, Entries: []store.LogEntry{entry}}}); err != nil {
			t.Fatal(err)
		}
	}
	save(store.LogEntry{Index: 1, Head: []byte("create")})
	a, err := e.store.BeginApply(shard)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(a.CreatePartition(7), a.Commit(1)); err != nil {
		t.Fatal(err)
	}
	for i := range batches {
		value := make([]byte, size)
		random.Read(value)
		at := base.RaftIndex(i + 2)
		batch := batchOf(t, -1, -1, string(value))
		h, err := recordbatch.ParseHeader(batch)
		if err != nil {
			t.Fatal(err)
		}
		save(store.LogEntry{Index: at, Partition: 7, Payload: batch})
		a, err := e.store.BeginApply(shard)
		if err != nil {
			t.Fatal(err)
		}
		_, _, err = a.Append(store.AppendCommand{Partition: 7, Position: at, Batch: batch, Header: h, NowMillis: 1})
		if err := errors.Join(err, a.Commit(at)); err != nil {
			t.Fatal(err)
		}
	}
}

// prepareSnapshot registers a View of a shard for sending. It returns the snapshot reference and
// the chunk that dragonboat would send.
func (e *shardEnd) prepareSnapshot(t *testing.T, shard base.ShardID) (snapshotRef, pb.Chunk) {
	t.Helper()
	v, err := e.store.View(shard)
	if err != nil {
		t.Fatal(err)
	}
	tk, err := e.outgoing.add(v)
	if err != nil {
		t.Fatal(err)
	}
	return tk, pb.Chunk{ShardID: uint64(shard), ReplicaID: 2, From: 1, ChunkCount: 2, Index: uint64(tk.applied) + 1,
		Filepath: "/x/f", Data: tk.append(make([]byte, 1024))}
}

func (e *shardEnd) stagedNames(t *testing.T) []string {
	t.Helper()
	names, err := e.fs.List("store/staged")
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return names
}

// A shard's data precedes its snapshot reference, is sent at the rate limit, and is staged when the
// reference arrives.
func TestShardDataPrecedesSnapshotRef(t *testing.T) {
	t.Parallel()
	const limit = 16 << 20
	a := startShards(t, TransportConfig{NodeID: 1, ClusterID: "c", SnapshotBytesPerSecond: limit})
	b := startShards(t, TransportConfig{NodeID: 2, ClusterID: "c"})
	a.fill(t, 16, 40, 200_000)
	tk, chunk := a.prepareSnapshot(t, 16)
	c, err := a.GetSnapshotConnection(t.Context(), b.t.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.SendChunk(chunk); err != nil {
		t.Fatal(err)
	}
	if got := <-b.chunks; !bytes.Equal(got.Data, chunk.Data) {
		t.Fatal("the snapshot reference changed in transit")
	}
	tail := chunk
	tail.ChunkId, tail.Data = 1, nil
	if err := c.SendChunk(tail); err != nil {
		t.Fatal(err)
	}
	<-b.chunks
	out := a.t.Transfers()
	if len(out) != 1 || out[0].State != TransferDone || out[0].Total < 8_000_000 || out[0].Bytes < out[0].Total {
		t.Fatalf("outgoing: %+v", out)
	}
	least := time.Duration(float64(out[0].Bytes)/limit*float64(time.Second)) - 2*limiterBurst
	if took := out[0].Updated.Sub(out[0].Started); took < least {
		t.Errorf("%d bytes took %v, at the limit %v", out[0].Bytes, took, least)
	}
	waitFor(t, "the transfer to be counted", func() bool {
		in := b.t.Transfers()
		return len(in) == 1 && in[0].State == TransferDone && in[0].Incoming && in[0].Total == out[0].Total && in[0].Index == base.RaftIndex(chunk.Index)
	})
	if err := b.store.InstallShard(16, tk.applied); err != nil {
		t.Fatal(err)
	}
	want, at, err := a.store.ShardHash(16, nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, here, err := b.store.ShardHash(16, nil); err != nil || got != want || here != at {
		t.Fatalf("the shard is not what was sent: at %d, not %d, %v", here, at, err)
	}
	if names := b.stagedNames(t); len(names) > 0 {
		t.Errorf("left: %q", names)
	}
	// A snapshot reference is valid for one connection.
	if err := c.SendChunk(chunk); err == nil {
		t.Error("a snapshot reference was accepted twice")
	}
}

// A new connection displaces a silent one that is staging a shard, and does not rely on that one's data.
func TestShardIsStagedByOneConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testShardIsStagedByOneConnection)
}

func testShardIsStagedByOneConnection(t *testing.T) {
	n := faultnet.New(1)
	a := startShards(t, TransportConfig{NodeID: 1, ClusterID: "c", ListenAddr: "a:1", Network: n.Node("a"), Insecure: true})
	b := startShards(t, TransportConfig{NodeID: 2, ClusterID: "c", ListenAddr: "b:1", Network: n.Node("b"), Insecure: true})
	a.fill(t, 16, 3, 100)
	send := func() (*snapshotConn, pb.Chunk) {
		synctest.Wait()
		a.streams.Clear() // as if each connection were from another node
		_, chunk := a.prepareSnapshot(t, 16)
		c, err := a.GetSnapshotConnection(t.Context(), b.t.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		if err := c.SendChunk(chunk); err != nil { // not the last chunk
			t.Fatal(err)
		}
		<-b.chunks
		chunk.ChunkId, chunk.Data = 1, nil
		return c.(*snapshotConn), chunk
	}
	first, _ := send()
	second, last := send()
	<-first.ended
	if err := second.SendChunk(last); err != nil {
		t.Fatal(err)
	}
	<-b.chunks
	waitFor(t, "the second to be through", func() bool {
		all := b.t.Transfers()
		return len(all) == 2 && all[0].State == TransferFailed && all[1].State == TransferDone
	})
	// The data of a delivered reference outlives a later connection for the same index.
	third, _ := send()
	send()
	<-third.ended
	if err := b.store.InstallShard(16, base.RaftIndex(last.Index)-1); err != nil {
		t.Fatal(err)
	}
}

// Staged data is removed if its snapshot reference never arrives.
func TestStagedShardWithoutSnapshotRefIsRemoved(t *testing.T) {
	t.Parallel()
	a := startShards(t, TransportConfig{NodeID: 1, ClusterID: "c"})
	b := startShards(t, TransportConfig{NodeID: 2, ClusterID: "c"})
	a.fill(t, 16, 3, 100)
	_, chunk := a.prepareSnapshot(t, 16)
	c, err := a.GetSnapshotConnection(t.Context(), b.t.Addr())
	if err != nil {
		t.Fatal(err)
	}
	if err := c.SendChunk(chunk); err != nil { // not the last chunk
		t.Fatal(err)
	}
	<-b.chunks
	if names := b.stagedNames(t); len(names) != 1 {
		t.Errorf("staged: %q", names)
	}
	c.Close()
	waitFor(t, "what was staged to go", func() bool { return len(b.stagedNames(t)) == 0 })
	for _, tr := range []*Transport{a.t, b.t} {
		if all := tr.Transfers(); len(all) != 1 || all[0].State != TransferFailed {
			t.Errorf("transfers: %+v", all)
		}
	}
}

// Unexpected frames close the connection and leave nothing staged.
func TestBadShardFrames(t *testing.T) {
	t.Parallel()
	a := startShards(t, TransportConfig{NodeID: 1, ClusterID: "c"})
	a.fill(t, 16, 3, 100)
	v, err := a.store.View(16)
	if err != nil {
		t.Fatal(err)
	}
	var stream bytes.Buffer
	if err := errors.Join(v.ExportShard(&stream, nil, nil), v.Close()); err != nil {
		t.Fatal(err)
	}
	var head []byte
	for _, n := range []uint64{16, 2, 5, uint64(stream.Len())} {
		head = binary.BigEndian.AppendUint64(head, n)
	}
	type frame struct {
		t    frameType
		body []byte
	}
	for name, frames := range map[string][]frame{
		"a piece of nothing":   {{framePiece, stream.Bytes()}},
		"a short head":         {{frameShard, head[:31]}},
		"a negative size":      {{frameShard, append(head[:24:24], 255, 0, 0, 0, 0, 0, 0, 0)}},
		"no stream":            {{frameShard, head}, {framePiece, make([]byte, 100)}},
		"a piece too large":    {{frameShard, head}, {framePiece, make([]byte, pieceBytes+1)}},
		"bytes behind the end": {{frameShard, head}, {framePiece, append(bytes.Clone(stream.Bytes()), 0)}},
		"two shards":           {{frameShard, head}, {framePiece, stream.Bytes()}, {frameShard, head}},
		"a chunk within":       {{frameShard, head}, {framePiece, stream.Bytes()[:100]}, {frameChunk, nil}},
		"a short offer":        {{frameOffer, head[:23]}},
		"two offers":           {{frameOffer, head[:24]}, {frameOffer, head[:24]}},
		"another than offered": {{frameOffer, append(binary.BigEndian.AppendUint64(nil, 17), head[8:24]...)}, {frameShard, head}},
		"a pause of nothing":   {{framePause, nil}},
		"another shard's":      {{frameShard, append(binary.BigEndian.AppendUint64(nil, 17), head[8:]...)}, {framePiece, stream.Bytes()}},
	} {
		t.Run(name, func(t *testing.T) {
			b := startShards(t, TransportConfig{NodeID: 2, ClusterID: "c"})
			c, err := a.connect(t.Context(), b.t.Addr(), purposeSnapshot)
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range frames {
				if err := c.send(f.t, f.body); err != nil {
					break // already closed
				}
			}
			<-c.ended
			waitFor(t, "all to be gone", func() bool { return len(b.stagedNames(t)) == 0 })
			if applied, err := b.store.AppliedIndex(16); err != nil || applied != 0 {
				t.Errorf("applied %d, %v", applied, err)
			}
			c.Close()
		})
	}
}

// lines is a writer that sends each write to a channel.
type lines chan string

func (l lines) Write(b []byte) (int, error) {
	l <- string(b)
	return len(b), nil
}

// A shard larger than the free disk space is rejected before it is sent. The rejection is logged
// once, regardless of retries.
func TestShardIsRejectedWithoutDiskSpace(t *testing.T) {
	t.Parallel()
	logged := make(lines, 100)
	s, err := store.Open(db.Options{Dir: t.TempDir()}) // a real disk, which reports its usage
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	b := startRaftWith(t, transportFactory{store: s, t: startTransport(t, TransportConfig{NodeID: 2, ClusterID: "c",
		Logger: slog.New(slog.NewTextHandler(logged, nil))})})
	a := startShards(t, TransportConfig{NodeID: 1, ClusterID: "c"})
	var head []byte
	for _, n := range []uint64{16, 2, 5, 1 << 60} {
		head = binary.BigEndian.AppendUint64(head, n)
	}
	for range 3 {
		c, err := a.connect(t.Context(), b.t.Addr(), purposeSnapshot)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.send(frameShard, head); err != nil {
			t.Fatal(err)
		}
		<-c.ended
		c.Close()
		all := b.t.Transfers()
		if len(all) != 1 || all[0].State != TransferRefused || !strings.Contains(all[0].Refused, "needs 1152921504606846976 bytes") {
			t.Errorf("transfers: %+v", all)
		}
	}
	told := 0
	for len(logged) > 0 {
		if strings.Contains(<-logged, "not enough disk space") {
			told++
		}
	}
	if told != 1 {
		t.Errorf("it was told %d times", told)
	}
}

// Of two concurrent incoming shards, the first has priority for disk space.
func TestEarlierTransferReservesDiskSpace(t *testing.T) {
	t.Parallel()
	s := transfers{clock: base.SystemClock{}}
	one := s.begin(Transfer{Shard: 1, Incoming: true, Total: 100})
	s.begin(Transfer{Shard: 2, Total: 1000})
	two := s.begin(Transfer{Shard: 3, Incoming: true, Total: 50})
	s.add(one, 30)
	if a, b := s.expected(one), s.expected(two); a != 0 || b != 70 {
		t.Errorf("before the first come %d bytes, before the second %d", a, b)
	}
}
