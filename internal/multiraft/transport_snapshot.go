package multiraft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"syscall"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/ratelimit"
	"github.com/leatlog/leat/internal/store"
)

// A snapshot connection carries one Raft snapshot, in dragonboat's chunks. If the snapshot is a
// snapshot reference, the shard's partitions precede it:
//
//	frameOffer:  | shard u64 | replica u64 | index u64 |
//	frameHeld:   | bytes already staged u64 | store.ShardReceiver.Held |, from the receiver
//	frameShard:  | shard u64 | replica u64 | index u64 | estimated missing bytes u64 |
//	framePiece:  a piece of the stream of a store.ShardSender that follows a frameShard
//	frameChunk:  the length of the chunk without its data, a uvarint; the chunk in
//	             dragonboat's own encoding; the data
//
// If the receiver lacks much, the streams are segments, and an empty framePause replaces the chunks.
// Raft then finds the replica still behind, and starts another snapshot from a newer state, of which
// little is missing.
const (
	// maxHeldBytes limits a frameHeld, which has less than 100 bytes for most partitions.
	maxHeldBytes = 64 << 20
	// maxSegmentBytes is the size of a segment, which is what an interruption loses at most. Under a
	// rate limit, a segment is no larger than segmentSeconds of traffic.
	maxSegmentBytes = 64 << 20
	segmentSeconds  = 4
	// pauseSegments is how many segments may be missing after a pause without causing another. The
	// shard grows during every pause, so there could otherwise be no end to them.
	pauseSegments = 16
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
		n = max(n, ThrottleMin)
		if most > 0 {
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
	raft     *raftTransport
	stream   *snapshotStream // nil until the first chunk, and for a duplicate
	transfer *Transfer
	paused   bool // the chunks are not sent
}

var _ raftio.ISnapshotConnection = (*snapshotConn)(nil)

// SendChunk sends a chunk, subject to the rate limit.
func (s *snapshotConn) SendChunk(c pb.Chunk) error {
	if s.t.sealed.Load() {
		return ErrClosed
	}
	if c.ChunkId == 0 {
		if err := s.start(&c); err != nil {
			return err
		}
	}
	if s.paused {
		// Raft treats the snapshot as lost. After an error, dragonboat would also drop the messages of
		// all shards to the node for a while.
		return nil
	}
	if err := s.wait(len(c.Data)); err != nil {
		return err
	}
	s.begin(&c)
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

// snapshotStream is the one connection on which this node sends snapshots to a replica.
//
// A re-elected leader starts a snapshot although its last one is still running, and dragonboat takes
// the end of either for the end of the new one. If the new stream displaced the old, the failure of
// the old would cause a retry, which would displace the new, and so on without end.
type snapshotStream struct {
	key        streamKey
	done       chan struct{} // closed by snapshotConn.Close
	duplicates chan struct{} // unbuffered; see await
}

type streamKey struct{ shard, replica uint64 }

// await holds back a duplicate of the stream, and with it Raft's retries, until the stream ends.
// dragonboat runs only 64 snapshots at a time, so two duplicates release each other, and Raft's
// retry replaces both.
func (s *snapshotStream) await() {
	select {
	case <-s.done:
	case <-s.duplicates:
	case s.duplicates <- struct{}{}:
	}
}

// start sends what precedes the first chunk, unless the replica is already being sent a snapshot.
func (s *snapshotConn) start(c *pb.Chunk) error {
	var v *store.View
	if t, ok := findSnapshotRef(c.Data); ok && s.raft.outgoing != nil {
		v = s.raft.outgoing.claim(t)
		if v == nil {
			return fmt.Errorf("shard %d: outgoing snapshot at index %d has expired", t.shard, t.applied)
		}
	}
	own := &snapshotStream{streamKey{c.ShardID, c.ReplicaID}, make(chan struct{}), make(chan struct{})}
	if other, running := s.raft.streams.LoadOrStore(own.key, own); running {
		s.closeView(v)
		s.sender.Close()
		s.paused = true
		other.(*snapshotStream).await()
		return nil
	}
	s.stream = own
	if v == nil {
		return nil
	}
	return s.sendShard(c, v)
}

// closeView closes v, which may be nil or closed.
func (s *snapshotConn) closeView(v *store.View) {
	if v == nil {
		return
	}
	if err := v.Close(); err != nil {
		s.t.logger.Warn("closing Raft snapshot view failed", "shard", v.Shard(), "err", err)
	}
}

// wait blocks until the rate limit admits n bytes.
func (s *snapshotConn) wait(n int) error {
	if !s.t.limiter.Wait(int64(n), s.ended) {
		return s.broken()
	}
	return s.broken()
}

func (s *snapshotConn) begin(c *pb.Chunk) {
	if s.transfer == nil {
		s.transfer = s.t.transfers.begin(Transfer{
			Shard:   base.ShardID(c.ShardID),
			Replica: base.ReplicaID(c.ReplicaID),
			Index:   base.RaftIndex(c.Index),
			Peer:    s.peer.Addr,
		})
	}
}

// sending identifies the transfer of a shard to a node.
type sending struct {
	shard base.ShardID
	to    base.NodeID
}

// sendShard sends the partitions of v, or pauses after segments. It closes v.
func (s *snapshotConn) sendShard(c *pb.Chunk, v *store.View) error {
	defer s.closeView(v)
	s.begin(c)
	key := sending{v.Shard(), s.peer.Node}
	err := goroutine.InBackground(func() error { return s.sendMissing(c, v) })
	switch {
	case err == nil:
		s.t.stateLog.End(key)
	case s.broken() != nil || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE): // closed by the receiver
	case !s.t.sealed.Load():
		// The receiver requests the snapshot again, possibly from another node.
		s.t.stateLog.Begin(slog.LevelError, key, "", err, "sending shard snapshot failed", "peer", key.to, "shard", key.shard)
	}
	return err
}

// sendMissing sends what the receiver lacks.
func (s *snapshotConn) sendMissing(c *pb.Chunk, v *store.View) error {
	head := binary.BigEndian.AppendUint64(nil, uint64(v.Shard()))
	head = binary.BigEndian.AppendUint64(head, c.ReplicaID)
	head = binary.BigEndian.AppendUint64(head, c.Index)
	announce := func(missing int64) error {
		s.t.transfers.estimate(s.transfer, missing)
		return s.send(frameShard, head, binary.BigEndian.AppendUint64(nil, uint64(missing)))
	}
	held, err := s.offer(head)
	if err != nil {
		return err
	}
	segmentBytes := int64(maxSegmentBytes)
	if limit := s.t.limiter.Limit(); limit > 0 {
		segmentBytes = min(limit, maxSegmentBytes/segmentSeconds) * segmentSeconds
	}
	x, err := s.raft.store.SendShard(v.Shard(), held, segmentBytes, s.ended)
	if err != nil {
		return err
	}
	missing, inSegments, err := x.Missing(v)
	if err == nil && (inSegments == 0 || s.transfer.continued && inSegments <= pauseSegments*segmentBytes) {
		if err := announce(missing); err != nil {
			return err
		}
		return x.SendSnapshot(v, pieceWriter{s})
	}
	s.closeView(v)
	if err == nil {
		s.t.transfers.setPhase(s.transfer, phaseSegments)
		err = x.SendSegments(pieceWriter{s}, announce)
	}
	// A new leader may not yet have applied all that its predecessor has sent.
	if err != nil && !errors.Is(err, store.ErrAppliedRegressed) {
		return err
	}
	return s.pause()
}

// offer returns what the receiver has of the shard.
func (s *snapshotConn) offer(head []byte) ([]byte, error) {
	if err := s.send(frameOffer, head); err != nil {
		return nil, err
	}
	defer s.closeWhenIdle()()
	select {
	case body := <-s.held:
		d := newDecoder(body)
		s.t.transfers.resume(s.transfer, int64(d.Uint64()))
		return d.Rest(), d.Err()
	case <-s.ended:
		return nil, s.broken()
	}
}

// pause ends the connection, but not the transfer.
func (s *snapshotConn) pause() error {
	if err := s.send(framePause); err != nil {
		return err
	}
	defer s.closeWhenIdle()()
	<-s.ended // the receiver may still be staging segments
	s.t.transfers.setPhase(s.transfer, phasePaused)
	s.paused, s.transfer = true, nil
	return nil
}

// closeWhenIdle closes the connection unless the returned function is called within the idle timeout.
func (s *snapshotConn) closeWhenIdle() (stop func() bool) {
	return time.AfterFunc(s.t.timeouts.idle, func() { s.raw.Close() }).Stop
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
	if s.stream != nil {
		s.raft.streams.Delete(s.stream.key)
		close(s.stream.done)
		s.stream = nil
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
