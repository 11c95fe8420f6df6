package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/ratelimit"
)

// A snapshot connection carries one Raft snapshot, in dragonboat's chunks. If the snapshot is a
// snapshot reference, the shard's partitions precede it:
//
//	frameShard:  | shard u64 | replica u64 | index u64 | estimated bytes u64 |
//	framePiece:  a piece of the output of store.ExportShard
//	frameChunk:  the length of the chunk without its data, a uvarint; the chunk in
//	             dragonboat's own encoding; the data
const (
	// maxChunkHeadBytes limits a chunk without its data, which holds the shard's membership and a
	// file name.
	maxChunkHeadBytes = 64 << 10
	// pieceBytes limits a piece. Small pieces keep the load on the network and the receiver's disk
	// even.
	pieceBytes = 128 << 10
)

// ThrottleMin is the lowest rate that SetSnapshotLimits applies, in bytes per second. A slower
// transfer would be mistaken for a dead connection.
const ThrottleMin = 128 << 10

// SetSnapshotLimits limits the total rates of this node's outgoing and incoming Raft snapshots, in
// bytes per second. Zero or less means no limit. The limits also apply to running transfers. The
// outgoing rate never exceeds TransportConfig.SnapshotBytesPerSecond.
func (t *Transport) SetSnapshotLimits(out, in int64) {
	limit := func(n, most int64) int64 {
		if n <= 0 {
			return most
		}
		if n = max(n, ThrottleMin); most > 0 {
			n = min(n, most)
		}
		return n
	}
	t.limiter.SetLimit(limit(out, t.cfg.SnapshotBytesPerSecond))
	t.incoming.SetLimit(limit(in, 0))
}

// SnapshotLimits returns the current Raft snapshot rate limits. Zero means no limit.
func (t *Transport) SnapshotLimits() (out, in int64) { return t.limiter.Limit(), t.incoming.Limit() }

// snapshotConn sends one Raft snapshot. It is not safe for concurrent use.
type snapshotConn struct {
	*sender
	outgoing *outgoing
	transfer *Transfer
}

var _ raftio.ISnapshotConnection = (*snapshotConn)(nil)

// SendChunk sends a chunk, subject to the rate limit.
func (s *snapshotConn) SendChunk(c pb.Chunk) error {
	if s.t.sealed.Load() {
		return ErrClosed
	}
	if c.ChunkId == 0 && s.outgoing != nil {
		if t, ok := findSnapshotRef(c.Data); ok {
			if err := s.sendShard(&c, t); err != nil {
				return err
			}
		}
	}
	if err := s.wait(len(c.Data)); err != nil {
		return err
	}
	s.begin(&c, 0)
	data := c.Data
	c.Data = nil
	head, err := c.Marshal()
	if err != nil {
		return err
	}
	if len(head) > maxChunkHeadBytes {
		return &TooLargeError{What: "chunk header", Size: len(head), Limit: maxChunkHeadBytes}
	}
	if err := s.send(frameChunk, binary.AppendUvarint(nil, uint64(len(head))), head, data); err != nil {
		return err
	}
	s.t.transfers.add(s.transfer, len(data))
	if isLastChunk(&c) {
		s.t.transfers.end(s.transfer, TransferDone)
	}
	return nil
}

// wait blocks until the rate limit admits n bytes.
func (s *snapshotConn) wait(n int) error {
	if !s.t.limiter.Wait(int64(n), s.ended) {
		return s.broken()
	}
	return s.broken()
}

func (s *snapshotConn) begin(c *pb.Chunk, total int64) {
	if s.transfer == nil {
		s.transfer = s.t.transfers.begin(Transfer{
			Shard:   base.ShardID(c.ShardID),
			Replica: base.ReplicaID(c.ReplicaID),
			Index:   base.RaftIndex(c.Index),
			Peer:    s.peer.Addr,
			Total:   total,
		})
	}
}

// sending identifies the transfer of a shard to a node.
type sending struct {
	shard base.ShardID
	to    base.NodeID
}

// sendShard sends the partitions that a snapshot reference refers to.
func (s *snapshotConn) sendShard(c *pb.Chunk, t snapshotRef) (err error) {
	v := s.outgoing.claim(t)
	if v == nil {
		return fmt.Errorf("shard %d: outgoing snapshot at index %d has expired", t.shard, t.applied)
	}
	defer func() {
		if cerr := v.Close(); cerr != nil && err == nil {
			s.t.logger.Warn("closing Raft snapshot view failed", "shard", t.shard, "err", cerr)
		}
	}()
	total, err := v.SizeBytes()
	if err != nil {
		return err
	}
	s.begin(c, total)
	head := binary.BigEndian.AppendUint64(nil, uint64(t.shard))
	head = binary.BigEndian.AppendUint64(head, c.ReplicaID)
	head = binary.BigEndian.AppendUint64(head, c.Index)
	head = binary.BigEndian.AppendUint64(head, uint64(total))
	if err := s.send(frameShard, head); err != nil {
		return err
	}
	err = goroutine.InBackground(func() error { return v.ExportShard(pieceWriter{s}, nil, s.ended) })
	if err != nil {
		if s.broken() == nil && !s.t.sealed.Load() {
			// The receiver requests the snapshot again, possibly from another node.
			s.t.stateLog.Begin(slog.LevelError, sending{t.shard, s.peer.Node}, "", err, "sending shard snapshot failed", "peer", s.peer.Node, "shard", t.shard)
		}
		return err
	}
	s.t.stateLog.End(sending{t.shard, s.peer.Node})
	return nil
}

// pieceWriter sends its input as piece frames.
type pieceWriter struct{ s *snapshotConn }

func (w pieceWriter) Write(b []byte) (n int, err error) {
	for n < len(b) {
		piece := b[n:min(n+pieceBytes, len(b))]
		if err := w.s.wait(len(piece)); err != nil {
			return n, err
		}
		if w.s.t.sealed.Load() {
			return n, ErrClosed
		}
		if err := w.s.send(framePiece, piece); err != nil {
			return n, err
		}
		n += len(piece)
		w.s.t.transfers.add(w.s.transfer, len(piece))
	}
	return n, nil
}

func (s *snapshotConn) Close() {
	s.sender.Close()
	if s.transfer != nil {
		s.t.transfers.end(s.transfer, TransferFailed)
	}
}

func isLastChunk(c *pb.Chunk) bool {
	return c.ChunkCount == pb.LastChunkCount || c.ChunkCount == c.ChunkId+1
}

// snapshotDiskReserve is the disk space that must remain free after receiving a shard, capped at a
// tenth of the disk. A full disk would stop the node and all its other replicas.
const snapshotDiskReserve = 256 << 20

// errNoSpace means that an incoming shard does not fit on the disk.
var errNoSpace = errors.New("not enough disk space")

// limiterBurst compensates for timers that fire late. A larger burst would delay other writes to
// the receiver's disk.
const limiterBurst = 20 * time.Millisecond

func newLimiter(clock base.Clock, bytesPerSecond int64) *ratelimit.Limiter {
	return ratelimit.New(bytesPerSecond, ratelimit.Options{Clock: clock, CatchUp: limiterBurst, Burst: limiterBurst})
}
