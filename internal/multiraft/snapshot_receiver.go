package multiraft

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"path"
	"sync/atomic"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/store"
)

// snapshotReceiver receives the Raft snapshot of one connection.
type snapshotReceiver struct {
	*conn
	transfer *Transfer
	raft     *raftTransport

	claim    *stagingClaim        // not nil while this connection holds shard in raft.staging
	receiver *store.ShardReceiver // from an offer until the snapshot is staged
	staged   bool                 // this connection staged shard at index, and dragonboat does not have the reference yet
	shard    base.ShardID
	index    base.RaftIndex
	piece    []byte // buffer for pieces
}

func (c *conn) serveSnapshots() error {
	r := &snapshotReceiver{conn: c, raft: c.t.raft.Load()}
	if r.raft == nil {
		return ErrClosed
	}
	defer r.end()
	for {
		h, err := r.header(r.t.timeouts.idle, c.t.cfg.MaxFrameBytes, frameShard, frameChunk, frameOffer, framePause)
		if err != nil {
			return err
		}
		body, err := h.readBody(c.r)
		if err != nil {
			return err
		}
		switch h.t {
		case frameOffer:
			err = r.offer(body)
		case frameShard:
			err = r.stage(body)
		case framePause:
			return r.pause()
		default:
			err = r.chunk(body)
		}
		if err != nil {
			return err
		}
	}
}

func (r *snapshotReceiver) begin(t Transfer) {
	if r.transfer == nil {
		t.Incoming, t.Peer = true, r.peer.Addr
		r.transfer = r.t.transfers.begin(t)
	}
}

func decodeTransfer(d *binfmt.Decoder) Transfer {
	return Transfer{Shard: base.ShardID(d.Uint64()), Replica: base.ReplicaID(d.Uint64()), Index: base.RaftIndex(d.Uint64())}
}

// admit returns an error unless the peer may send a shard.
func (r *snapshotReceiver) admit(t Transfer) error {
	switch {
	case r.raft.store == nil:
		return fmt.Errorf("%w: unexpected shard frame", ErrBadFrame)
	case r.t.sealed.Load():
		return ErrClosed
	case r.raft.excludes != nil && r.raft.excludes(r.peer.Node, uint64(t.Shard)):
		return fmt.Errorf("shard %d: %w", t.Shard, errExcluded)
	}
	return r.checkReplica(t)
}

// checkReplica rejects a transfer to a replica that is not running here. The sender may not know yet
// that this node has a new directory, and dragonboat panics on a chunk for a replica that it never ran.
func (r *snapshotReceiver) checkReplica(t Transfer) error {
	if r.raft.runs != nil && !r.raft.runs(t.Shard, t.Replica) {
		return fmt.Errorf("shard %d, replica %d: %w", t.Shard, t.Replica, ErrShardStopped)
	}
	return nil
}

// beginStaging starts the transfer of a shard, after any other connection that is staging it has ended.
func (r *snapshotReceiver) beginStaging(t Transfer) error {
	if r.transfer != nil {
		return fmt.Errorf("%w: unexpected shard frame", ErrBadFrame)
	}
	claim := &stagingClaim{conn: &r.link, released: make(chan struct{})}
	for {
		other, busy := r.raft.staging.LoadOrStore(t.Shard, claim)
		if !busy {
			break
		}
		if !other.(*stagingClaim).displace(r.t.timeouts.frame) {
			return fmt.Errorf("shard %d: %w", t.Shard, store.ErrShardStaging)
		}
	}
	r.shard, r.claim = t.Shard, claim
	r.begin(t)
	return nil
}

// stagingClaim belongs to the connection that is staging a shard.
type stagingClaim struct {
	conn     *progressConn
	released chan struct{} // closed by endStaging
	wanted   atomic.Bool   // the connection is to end after its current segment
}

// displace ends the connection, which is from a former leader or a dead node, and reports whether it
// has ended. A connection that is still sending completes its segment or snapshot, even if that
// outlasts the timeout. Otherwise frequent leader changes would let none complete.
func (c *stagingClaim) displace(timeout time.Duration) bool {
	c.wanted.Store(true)
	reads := c.conn.reads.Load()
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-c.released:
		return true
	case <-timer.C:
	}
	// An odd count means that the connection is blocked in a read. If that is the same read as before the wait, nothing
	// has arrived for the whole timeout.
	if silent := reads%2 == 1 && c.conn.reads.Load() == reads; !silent {
		return false
	}
	c.conn.Close()
	<-c.released
	return true
}

// offer responds with what this node has of a shard.
func (r *snapshotReceiver) offer(body []byte) (err error) {
	d := newDecoder(body)
	t := decodeTransfer(&d)
	if err := cmp.Or(d.Finish(), r.admit(t)); err != nil {
		return err
	}
	if err := r.beginStaging(t); err != nil {
		return err
	}
	r.receiver, err = r.raft.store.ReceiveShard(t.Shard, t.Replica)
	if err != nil {
		return err
	}
	held, bytes := r.receiver.Held()
	r.t.transfers.resume(r.transfer, bytes)
	return r.send(frameHeld, binary.BigEndian.AppendUint64(nil, uint64(bytes)), held)
}

// stage receives a stream of a shard's partitions and stages it in the store.
func (r *snapshotReceiver) stage(head []byte) error {
	d := newDecoder(head)
	t, missing := decodeTransfer(&d), int64(d.Uint64())
	if err := cmp.Or(d.Finish(), r.admit(t)); err != nil {
		return err
	}
	if missing < 0 || r.receiver != nil && t.Shard != r.shard {
		return fmt.Errorf("%w: unexpected shard frame", ErrBadFrame)
	}
	// The sender has made no offer, so it sends the whole shard instead of resuming.
	if r.receiver == nil {
		if err := r.beginStaging(t); err != nil {
			return err
		}
	}
	r.t.transfers.estimate(r.transfer, missing)
	if err := r.checkSpace(missing); err != nil {
		if r.t.transfers.refuse(r.transfer, err.Error()) {
			r.t.logger.Warn("incoming replica snapshot rejected", "shard", t.Shard, "replica", t.Replica, "err", err)
		}
		return err
	}
	if resumed, news := r.t.transfers.announce(r.transfer); news {
		what := "replica transfer started"
		if resumed > 0 {
			what = "replica transfer resumed"
		}
		r.t.logger.Info(what, "shard", t.Shard, "peer", r.peer.Node, "staged_bytes", resumed, "missing_bytes", missing)
	}
	if r.piece == nil {
		r.piece = make([]byte, pieceBytes)
	}
	pieces := &pieceReader{r: r, buf: r.piece}
	got := store.Staged{Snapshot: true}
	err := goroutine.InBackground(func() (err error) {
		if r.receiver != nil {
			got, err = r.receiver.Stage(pieces, r.t.ctx.Done())
		} else {
			got.Applied, got.Fresh, err = r.raft.store.StageShard(t.Shard, pieces, nil, r.t.ctx.Done())
		}
		return err
	})
	if err != nil {
		return err
	}
	if got.Snapshot {
		// If the connection now ends before dragonboat has the reference, end removes the staged data. Data that was
		// already staged is not removed, because an earlier reference may still need it.
		r.staged, r.index = got.Fresh, got.Applied
		err = r.closeReceiver()
	} else if r.claim.wanted.Load() {
		// Another connection, usually from a new leader, is waiting for the shard. It can resume after this segment.
		err = ErrClosed
	} else if _, last, failed := r.raft.store.LogBounds(t.Shard, t.Replica); failed == nil && last >= t.Index {
		// The sender is a former leader. Its successor still had the entries, and has sent them meanwhile.
		r.t.logger.Info("replica transfer canceled; caught up from the Raft log", "shard", t.Shard, "peer", r.peer.Node)
		err = ErrClosed
	}
	if len(pieces.rest) > 0 {
		return fmt.Errorf("%w: %d trailing bytes after shard data", ErrBadFrame, len(pieces.rest))
	}
	return err
}

func (r *snapshotReceiver) closeReceiver() error {
	receiver := r.receiver
	r.receiver = nil
	if receiver == nil {
		return nil
	}
	return receiver.Close()
}

// pause leaves the transfer to the next connection.
func (r *snapshotReceiver) pause() error {
	if r.receiver == nil {
		return fmt.Errorf("%w: unexpected pause frame", ErrBadFrame)
	}
	r.t.transfers.setPhase(r.transfer, phasePaused)
	r.transfer = nil
	return nil
}

// Room returns the disk space in bytes that is available for new replicas, after subtracting
// incoming transfers, or -1 if it is unknown.
func (n *Node) Room() int64 {
	total, free, err := n.cfg.Store.DiskUsage()
	if err != nil {
		return -1
	}
	return max(0, int64(free)-int64(min(snapshotDiskReserve, total/10))-n.cfg.Transport.transfers.expected(nil))
}

// checkSpace returns an error if the missing bytes of the incoming shard do not fit on the disk.
func (r *snapshotReceiver) checkSpace(missing int64) error {
	total, free, err := r.raft.store.DiskUsage()
	if err != nil {
		return nil // unknown, for example in memory
	}
	reserve := int64(min(snapshotDiskReserve, total/10))
	expected := r.t.transfers.expected(r.transfer)
	if missing <= int64(free)-reserve-expected {
		return nil
	}
	// A replica that lags on a full disk learns of deletions only from a Raft snapshot, which replaces its data.
	if applied, err := r.raft.store.AppliedIndex(r.transfer.Shard); err == nil && applied > 0 && missing <= r.raft.store.SpareBytes()-expected {
		if full, _ := r.raft.store.DiskFull(); full != nil {
			return nil
		}
	}
	return fmt.Errorf("%w: replica needs %d bytes, other incoming replicas need %d, %d are reserved, and %d are free",
		errNoSpace, missing, expected, reserve, free)
}

// chunk passes a chunk to dragonboat.
func (r *snapshotReceiver) chunk(body []byte) error {
	chunk, err := decodeChunk(body)
	if err != nil {
		return err
	}
	if r.receiver != nil { // dragonboat would fail the node for a reference without data
		return fmt.Errorf("%w: chunk before the data of shard %d", ErrBadFrame, r.shard)
	}
	t := Transfer{Shard: base.ShardID(chunk.ShardID), Replica: base.ReplicaID(chunk.ReplicaID), Index: base.RaftIndex(chunk.Index)}
	if err := r.checkReplica(t); err != nil {
		return err
	}
	r.begin(t)
	chunk.DeploymentId = r.raft.deployment
	taken, excluded := false, false
	err = r.raft.deliver(func() {
		excluded = r.raft.excludes != nil && r.raft.excludes(r.peer.Node, chunk.ShardID)
		if !excluded {
			taken = r.raft.chunks(chunk)
		}
	})
	switch {
	case err != nil:
		return err
	case excluded:
		return fmt.Errorf("shard %d: %w", chunk.ShardID, errExcluded)
	case !taken:
		return fmt.Errorf("shard %d: chunk of Raft snapshot at index %d was rejected", chunk.ShardID, chunk.Index)
	}
	r.t.transfers.add(r.transfer, len(chunk.Data))
	if isLastChunk(&chunk) {
		if r.claim != nil {
			r.t.logger.Info("replica transfer completed", "shard", t.Shard, "peer", r.peer.Node)
		}
		r.staged = false // dragonboat is now responsible for installing it
		r.endStaging()
		r.t.transfers.end(r.transfer, TransferDone)
	}
	return nil
}

func (r *snapshotReceiver) endStaging() {
	if r.claim != nil {
		r.raft.staging.Delete(r.shard)
		close(r.claim.released)
		r.claim = nil
	}
}

// end cleans up after the connection closes.
func (r *snapshotReceiver) end() {
	if r.transfer != nil {
		r.t.transfers.end(r.transfer, TransferFailed)
	}
	if err := r.closeReceiver(); err != nil {
		r.t.logger.Warn("closing staged shard data failed", "shard", r.shard, "err", err)
	}
	if r.staged {
		if err := r.raft.store.DropStaged(r.shard, r.index); err != nil {
			r.t.logger.Warn("removing staged shard data failed", "shard", r.shard, "err", err)
		}
	}
	r.endStaging()
}

// pieceReader reads a shard's data from piece frames.
type pieceReader struct {
	r    *snapshotReceiver
	buf  []byte // pieceBytes long; holds the current piece
	rest []byte // unread part of the current piece
}

func (p *pieceReader) Read(b []byte) (int, error) {
	if len(p.rest) == 0 {
		h, err := p.r.header(p.r.t.timeouts.idle, pieceBytes, framePiece)
		if err != nil {
			return 0, noEOF(err)
		}
		p.rest, err = h.readBodyTo(p.r.r, p.buf)
		if err != nil {
			return 0, err
		}
		p.r.t.transfers.add(p.r.transfer, len(p.rest))
		if !p.r.t.incoming.Wait(int64(len(p.rest)), p.r.t.ctx.Done()) {
			return 0, ErrClosed
		}
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

// noEOF converts io.EOF into io.ErrUnexpectedEOF.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// decodeChunk decodes the body of a chunk frame: the uvarint length of the chunk header, the header
// (the chunk without its data, in dragonboat's encoding), and the data. The returned data aliases
// body.
func decodeChunk(body []byte) (chunk pb.Chunk, err error) {
	d := newDecoder(body)
	head := d.Bytes()
	if d.Failed() {
		return pb.Chunk{}, d.Err()
	}
	if len(head) > maxChunkHeadBytes {
		return pb.Chunk{}, fmt.Errorf("%w: chunk header of %d bytes is too large", ErrBadFrame, len(head))
	}
	// The generated decoder adds lengths without checking for overflow, and then panics with an
	// index out of range.
	defer func() {
		if r := recover(); r != nil {
			chunk, err = pb.Chunk{}, fmt.Errorf("%w: chunk header: %v", ErrBadFrame, r)
		}
	}()
	if err := chunk.Unmarshal(head); err != nil {
		return pb.Chunk{}, fmt.Errorf("%w: chunk header: %w", ErrBadFrame, err)
	}
	// The name becomes part of a local path.
	names := []string{chunk.Filepath}
	if chunk.HasFileInfo {
		names = append(names, chunk.FileInfo.Filepath)
	}
	for _, name := range names {
		if b := path.Base(name); b == "." || b == ".." || b == "/" || len(b) > 255 {
			return pb.Chunk{}, fmt.Errorf("%w: chunk has invalid file name %q", ErrBadFrame, name)
		}
	}
	chunk.Data = d.Rest()
	return chunk, nil
}
