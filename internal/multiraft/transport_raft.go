package multiraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/klauspost/compress/s2"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

// transportFactory creates the dragonboat side of a Transport.
type transportFactory struct {
	t *Transport
	// check, if not nil, validates incoming messages. An error closes the connection.
	check func(m *pb.Message) error
	// excludes, if not nil, reports whether messages from a node to a shard must be dropped.
	excludes func(from base.NodeID, shard uint64) bool
	// store receives incoming shards, and outgoing holds the shards to send. Both are nil if there
	// are no data shards.
	store    *store.Store
	outgoing *outgoing
	// hasPartitions, if not nil, reports whether a shard is a data shard of store.
	hasPartitions func(shard uint64) bool
	// runs, if not nil, reports whether a replica has been started on this node.
	runs func(base.ShardID, base.ReplicaID) bool
	// followers, if not nil, sees the Raft messages in both directions.
	followers *followers
	// pacer, if not nil, sees the incoming ones.
	pacer *pacer
	// logs, if not nil, keeps the outgoing ones from revealing commits that are not durable.
	logs *logDB
}

var _ config.TransportFactory = transportFactory{}

func (f transportFactory) Create(c config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	return &raftTransport{transportFactory: f, deployment: c.GetDeploymentID(), messages: messages, chunks: chunks}
}

func (f transportFactory) Validate(addr string) bool { return isAddress(addr) }

// raftTransport adapts a Transport to dragonboat's interface, from Start until Close.
type raftTransport struct {
	transportFactory
	deployment uint64
	// staging maps a shard to the stagingClaim of the connection that may still change its staged
	// data. No other connection may stage such a shard, because it would come to rely on that data.
	staging sync.Map
	// streams maps a streamKey to the snapshotStream that this node is sending.
	streams sync.Map
	stalls  stalls

	mu       sync.RWMutex // read-locked while a handler runs
	messages raftio.MessageHandler
	chunks   raftio.ChunkHandler
	closed   bool
}

var _ raftio.ITransport = (*raftTransport)(nil)

func (r *raftTransport) Name() string { return "leat" }

// Start starts delivering messages from peers.
func (r *raftTransport) Start() error {
	if !r.t.raft.CompareAndSwap(nil, r) {
		return fmt.Errorf("replication: the transport of node %d is in use by another Node", r.t.cfg.NodeID)
	}
	return nil
}

// Close waits for running handlers. No handler is called afterwards.
func (r *raftTransport) Close() error {
	r.t.raft.CompareAndSwap(r, nil)
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.t.closeConns(func(c *conn) bool { return c.purpose == purposeMessages || c.purpose == purposeSnapshot })
	return nil
}

// waitForHandlers waits for running handlers to return.
func (r *raftTransport) waitForHandlers() {
	r.mu.Lock()
	defer r.mu.Unlock()
}

// deliver runs f unless the node is closed or sealed.
func (r *raftTransport) deliver(f func()) error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.closed || r.t.sealed.Load() {
		return ErrClosed
	}
	f()
	return nil
}

// handle passes messages from the node at addr to dragonboat. It must be called within deliver.
func (r *raftTransport) handle(addr string, messages []pb.Message) {
	r.messages(pb.MessageBatch{Requests: messages, DeploymentId: r.deployment, SourceAddress: addr, BinVer: raftio.TransportBinVersion})
}

// ignores reports whether the Network wants a node's messages to a shard dropped, so that another leader is elected.
func (r *raftTransport) ignores(node base.NodeID, shard uint64) bool {
	f, ok := r.t.cfg.Network.(filter)
	if ok = ok && f.Ignores(node, base.ShardID(shard)); ok && r.pacer != nil {
		r.pacer.forgetLeader(shard)
	}
	return ok
}

// receive is handle for messages that followers has not seen.
func (r *raftTransport) receive(addr string, messages []pb.Message) {
	if r.pacer != nil {
		r.pacer.incoming(addr, messages)
	}
	if r.followers != nil {
		r.followers.incoming(r, addr, messages)
	}
	if r.pacer != nil {
		messages = r.pacer.postpone(addr, r.pacer.dropYielded(messages))
	}
	r.handle(addr, messages)
}

func (r *raftTransport) GetConnection(ctx context.Context, addr string) (raftio.IConnection, error) {
	if r.followers != nil {
		return r.connectPeer(ctx, addr)
	}
	c, err := r.connectMessages(ctx, addr)
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (r *raftTransport) connectMessages(ctx context.Context, addr string) (*messageConn, error) {
	s, err := r.connect(ctx, addr, purposeMessages)
	if err != nil {
		return nil, err
	}
	return &messageConn{sender: s, ctx: ctx, raft: r, addr: addr, frames: messageFrames{limit: r.t.cfg.MaxFrameBytes}}, nil
}

func (r *raftTransport) GetSnapshotConnection(ctx context.Context, addr string) (raftio.ISnapshotConnection, error) {
	s, err := r.connect(ctx, addr, purposeSnapshot)
	if err != nil {
		return nil, err
	}
	// The receiver's rate limit, which all its transfers share, can block a write for long.
	s.link.writeWait = r.t.timeouts.idle
	return &snapshotConn{sender: s, raft: r}, nil
}

// sender is a dialed connection on which the peer sends nothing, except one frameHeld.
type sender struct {
	*conn
	held   chan []byte   // receives the body of the frameHeld; nil if the peer cannot send one
	ended  chan struct{} // closed by watch
	forget func() bool
}

func (r *raftTransport) connect(ctx context.Context, addr string, p purpose) (*sender, error) {
	c, err := r.t.dial(ctx, addr, p)
	if err != nil {
		if refused, ok := errors.AsType[*RefusedError](err); ok && refused.Reason == RefusedNotReady { // as at every start
			r.t.stateLog.Begin(slog.LevelInfo, addr, "not ready", err, "node is not ready", "peer", r.t.cfg.NodeAt(addr), "addr", r.t.cfg.Resolve(addr))
		} else if ctx.Err() == nil && !errors.Is(err, ErrClosed) { // otherwise this node is closing
			r.t.stateLog.Begin(slog.LevelWarn, addr, "", err, "node unreachable", "peer", r.t.cfg.NodeAt(addr), "addr", r.t.cfg.Resolve(addr))
		}
		return nil, err
	}
	r.t.stateLog.End(addr)
	s := &sender{conn: c, ended: make(chan struct{})}
	if p == purposeSnapshot {
		s.held = make(chan []byte, 1)
	}
	// Interrupt a blocked write when ctx ends.
	s.forget = context.AfterFunc(ctx, func() { c.raw.Close() })
	go s.watch()
	return s, nil
}

// watch closes the connection as soon as the peer does. Writes would detect the close only several
// messages later.
func (s *sender) watch() {
	defer s.t.untrack(s.conn)
	defer close(s.ended)
	defer s.forget()
	var err error
	if s.held != nil {
		var body []byte
		body, err = readFrame(s.r, frameHeld, maxHeldBytes)
		if err == nil {
			s.held <- body
		}
	}
	if err == nil {
		_, err = s.r.ReadByte()
	}
	if err == nil || errors.Is(err, ErrBadFrame) {
		s.t.logger.Warn("peer sent unexpected data", "peer", s.peer.Node, "addr", s.peer.Addr)
	}
}

// broken returns an error if the connection has closed.
func (s *sender) broken() error {
	select {
	case <-s.ended:
		return fmt.Errorf("connection to %s: %w", s.peer.Addr, ErrClosed)
	default:
		return nil
	}
}

// Close closes the connection and waits for watch to finish.
func (s *sender) Close() {
	s.raw.Close()
	<-s.ended
}

// messageConn sends Raft messages. It is not safe for concurrent use.
type messageConn struct {
	*sender
	ctx    context.Context // canceled when dragonboat closes its transport
	raft   *raftTransport
	addr   string
	frames messageFrames
	packs  bool // compresses frames of small entries
}

var _ raftio.IConnection = (*messageConn)(nil)

func (m *messageConn) SendMessageBatch(batch pb.MessageBatch) error {
	return m.write(batch.Requests)
}

// write reconnects if the peer closed the connection, for example on a restart. Otherwise
// dragonboat would lose this message, which may be a vote, and send no others for a second.
func (m *messageConn) write(messages []pb.Message) error {
	if l := m.raft.logs; l != nil {
		if err := l.durable.await(m.ctx, messages); err != nil {
			return err
		}
		messages = l.removals.conceal(messages)
	}
	if m.t.sealed.Load() {
		return ErrClosed
	}
	if m.broken() != nil {
		s, err := m.raft.connect(m.ctx, m.addr, purposeMessages)
		if err != nil {
			return err
		}
		m.sender = s
	}
	return m.frames.each(messages, func(parts [][]byte) error {
		if f := &m.frames; m.packs && f.size < min(f.items*packEntryBytes, maxPackedBytes) {
			//lint:ignore SA1019 S2 is part of the wire protocol
			if packed := s2.Encode(nil, slices.Concat(parts...)); len(packed) < f.size {
				return m.send(framePacked, packed)
			}
		}
		return m.send(frameMessages, parts...)
	})
}

func (c *conn) serveMessages() error {
	for largest := int64(0); ; {
		h, err := c.header(c.t.timeouts.idle, c.t.cfg.MaxFrameBytes, frameMessages, framePacked)
		if err != nil {
			return err
		}
		// Growing the buffer would copy most frames of a busy leader.
		body, err := h.readBodyTo(c.r, make([]byte, min(h.size, max(frameStepBytes, frameGrowth*largest))))
		largest = max(largest, h.size)
		if err == nil && h.t == framePacked {
			body, err = unpack(body)
		}
		if err != nil {
			return err
		}
		messages, err := decodeMessages(body)
		if err != nil {
			return err
		}
		r := c.t.raft.Load()
		if r == nil {
			return ErrClosed
		}
		messages = slices.DeleteFunc(messages, func(m pb.Message) bool { return r.ignores(c.peer.Node, m.ShardID) })
		var refused error
		err = r.deliver(func() {
			if r.excludes != nil {
				messages = slices.DeleteFunc(messages, func(m pb.Message) bool { return r.excludes(c.peer.Node, m.ShardID) })
			}
			for i := range messages {
				if r.check == nil {
					break
				}
				refused = r.check(&messages[i])
				if refused != nil {
					return
				}
			}
			r.receive(c.peer.Addr, r.dropUnstorable(messages))
		})
		if err = cmp.Or(err, refused); err != nil {
			return err
		}
	}
}
