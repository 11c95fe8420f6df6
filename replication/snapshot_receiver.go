package replication

import (
	"fmt"
	"io"
	"path"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/store"
)

// snapshotReceiver takes the Raft snapshot of one connection.
type snapshotReceiver struct {
	*conn
	transfer *Transfer
	raft     *raftTransport

	staging bool // shard is in raft.staging, for this connection
	staged  bool // by this connection: shard at index, and dragonboat has no ticket for it yet
	shard   base.ShardID
	index   base.RaftIndex
}

func (c *conn) serveSnapshots() error {
	r := &snapshotReceiver{conn: c, raft: c.t.raft.Load()}
	if r.raft == nil {
		return ErrClosed
	}
	defer r.end()
	for {
		h, err := c.header(c.t.timeouts.idle, c.t.cfg.MaxFrameBytes, frameShard, frameChunk)
		if err != nil {
			return err
		}
		body, err := h.readBody(c.r)
		if err != nil {
			return err
		}
		if h.t == frameShard {
			err = r.stage(body)
		} else {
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

// stage takes a shard's partitions into the store.
func (r *snapshotReceiver) stage(head []byte) error {
	d := decoder{buf: head}
	t := Transfer{Shard: base.ShardID(d.uint64()), Replica: base.ReplicaID(d.uint64()), Index: base.RaftIndex(d.uint64()), Total: int64(d.uint64())}
	if err := d.finish(); err != nil {
		return err
	}
	if r.transfer != nil || r.raft.store == nil || t.Total < 0 {
		return fmt.Errorf("%w: a shard where there is no place for it", ErrBadFrame)
	}
	if r.t.sealed.Load() {
		return ErrClosed
	}
	if r.raft.excludes != nil && r.raft.excludes(r.peer.Node, uint64(t.Shard)) {
		return fmt.Errorf("shard %d: %w", t.Shard, errExcluded)
	}
	r.begin(t)
	if err := r.checkRoom(); err != nil {
		if r.t.transfers.refuse(r.transfer, err.Error()) {
			r.t.logger.Warn("a replica cannot be received", "shard", t.Shard, "replica", t.Replica, "err", err)
		}
		return err
	}
	if _, busy := r.raft.staging.LoadOrStore(t.Shard, true); busy {
		return fmt.Errorf("%w: shard %d", store.ErrShardStaging, t.Shard)
	}
	r.staging, r.shard = true, t.Shard
	pieces := &pieceReader{r: r, room: make([]byte, pieceBytes)}
	var index base.RaftIndex
	var fresh bool
	err := goroutine.InBackground(func() (err error) {
		index, fresh, err = r.raft.store.StageShard(t.Shard, pieces, nil, r.t.ctx.Done())
		return err
	})
	if err != nil {
		return err
	}
	r.staged, r.index = fresh, index // what another ticket is for stays
	if len(pieces.rest) > 0 {
		return fmt.Errorf("%w: %d bytes behind a shard", ErrBadFrame, len(pieces.rest))
	}
	return nil
}

// Room is how many bytes of replicas the disk has room for beside those that come, -1 if that is not known.
func (n *Node) Room() int64 {
	total, free, err := n.cfg.Store.DiskUsage()
	if err != nil {
		return -1
	}
	return max(0, int64(free)-int64(min(roomReserve, total/10))-n.cfg.Transport.transfers.expected(nil))
}

// checkRoom returns an error if the disk has no room for the shard that is about to come.
func (r *snapshotReceiver) checkRoom() error {
	total, free, err := r.raft.store.DiskUsage()
	if err != nil {
		return nil // it is not known, as in memory
	}
	reserve := int64(min(roomReserve, total/10))
	expected := r.t.transfers.expected(r.transfer)
	if r.transfer.Total <= int64(free)-reserve-expected {
		return nil
	}
	// A replica that lags on a full disk learns of deletions only from a Raft snapshot, which replaces its data.
	if applied, err := r.raft.store.AppliedIndex(r.transfer.Shard); err == nil && applied > 0 && r.transfer.Total <= r.raft.store.SpareBytes()-expected {
		if full, _ := r.raft.store.DiskFull(); full != nil {
			return nil
		}
	}
	return fmt.Errorf("%w: the replica takes %d bytes, others that come %d, %d have to stay free, and %d are free",
		errNoRoom, r.transfer.Total, expected, reserve, free)
}

// chunk hands a chunk to dragonboat.
func (r *snapshotReceiver) chunk(body []byte) error {
	chunk, err := decodeChunk(body)
	if err != nil {
		return err
	}
	r.begin(Transfer{Shard: base.ShardID(chunk.ShardID), Replica: base.ReplicaID(chunk.ReplicaID), Index: base.RaftIndex(chunk.Index)})
	chunk.DeploymentId = r.raft.deployment
	taken, excluded := false, false
	err = r.raft.deliver(func() {
		if excluded = r.raft.excludes != nil && r.raft.excludes(r.peer.Node, chunk.ShardID); !excluded {
			taken = r.raft.chunks(chunk)
		}
	})
	switch {
	case err != nil:
		return err
	case excluded:
		return fmt.Errorf("shard %d: %w", chunk.ShardID, errExcluded)
	case !taken:
		return fmt.Errorf("shard %d: a piece of a Raft snapshot at index %d was not taken", chunk.ShardID, chunk.Index)
	}
	r.t.transfers.add(r.transfer, len(chunk.Data))
	if isLastChunk(&chunk) {
		r.staged = false // it is dragonboat's to have it installed
		r.endStaging()
		r.t.transfers.end(r.transfer, TransferDone)
	}
	return nil
}

func (r *snapshotReceiver) endStaging() {
	if r.staging {
		r.staging = false
		r.raft.staging.Delete(r.shard)
	}
}

// end settles what the connection has left.
func (r *snapshotReceiver) end() {
	if r.transfer != nil {
		r.t.transfers.end(r.transfer, TransferFailed)
	}
	if r.staged {
		if err := r.raft.store.DropStaged(r.shard, r.index); err != nil {
			r.t.logger.Warn("removing what was staged of a shard failed", "shard", r.shard, "err", err)
		}
	}
	r.endStaging()
}

// pieceReader reads the pieces of a shard.
type pieceReader struct {
	r    *snapshotReceiver
	room []byte // pieceBytes, for the piece that is read
	rest []byte // of it
}

func (p *pieceReader) Read(b []byte) (int, error) {
	if len(p.rest) == 0 {
		h, err := p.r.header(p.r.t.timeouts.idle, pieceBytes, framePiece)
		if err != nil {
			return 0, noEOF(err)
		}
		if p.rest, err = h.readBodyTo(p.r.r, p.room); err != nil {
			return 0, err
		}
		p.r.t.transfers.add(p.r.transfer, len(p.rest))
		if !p.r.t.incoming.wait(len(p.rest), p.r.t.ctx.Done()) {
			return 0, ErrClosed
		}
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

// noEOF makes the end of a connection one that came too early.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// decodeChunk decodes the body of a chunk frame: the length of the chunk without
// its data, a uvarint; the chunk in dragonboat's own encoding; the data, which
// alias body.
func decodeChunk(body []byte) (chunk pb.Chunk, err error) {
	d := decoder{buf: body}
	head := d.bytes()
	if d.err != nil {
		return pb.Chunk{}, d.err
	}
	if len(head) > maxChunkHeadBytes {
		return pb.Chunk{}, fmt.Errorf("%w: a chunk's header of %d bytes", ErrBadFrame, len(head))
	}
	// The generated decoder adds lengths without looking for an overflow, which
	// then is an index out of range.
	defer func() {
		if r := recover(); r != nil {
			chunk, err = pb.Chunk{}, fmt.Errorf("%w: a chunk's header: %v", ErrBadFrame, r)
		}
	}()
	if err := chunk.Unmarshal(head); err != nil {
		return pb.Chunk{}, fmt.Errorf("%w: a chunk's header: %w", ErrBadFrame, err)
	}
	// The name goes into a path of this machine.
	names := []string{chunk.Filepath}
	if chunk.HasFileInfo {
		names = append(names, chunk.FileInfo.Filepath)
	}
	for _, name := range names {
		if b := path.Base(name); b == "." || b == ".." || b == "/" || len(b) > 255 {
			return pb.Chunk{}, fmt.Errorf("%w: a chunk of a file named %q", ErrBadFrame, name)
		}
	}
	chunk.Data = d.buf
	return chunk, nil
}
