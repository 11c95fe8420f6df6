package torture

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/sim/simcluster"
)

// messageNetwork wraps a node's network to drop, duplicate and reorder Raft messages while enabled.
// TCP never does this, but Raft must not depend on that. It operates on whole frames of package
// replication.
type messageNetwork struct {
	multiraft.Network
	r *torture
}

// Dial implements multiraft.Network.
func (n messageNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if isClientAddr(addr) {
		return n.r.dialTwice(ctx, func(ctx context.Context) (net.Conn, error) { return n.Network.Dial(ctx, addr) }, []kmsg.Key{kmsg.WriteTxnMarkers, kmsg.AddPartitionsToTxn})
	}
	c, err := n.Network.Dial(ctx, addr)
	if err != nil || !strings.HasSuffix(addr, fmt.Sprintf(":%d", simcluster.RaftPort)) {
		return c, err
	}
	return &messageConn{Conn: c, r: n.r, sent: n.r.raftBytesTo(addr), rng: rand.New(rand.NewPCG(n.r.seed, n.r.dialled.Add(1)))}, nil
}

// The wire format of package multiraft: a preamble, then frames that each have a header.
const (
	preambleBytes    = 4
	frameHeaderBytes = 9
	frameTypeAt      = 8
	frameMessages    = 3
)

// messageConn is the dialing end of a connection, which is the only end that sends messages.
type messageConn struct {
	net.Conn
	r    *torture
	rng  *rand.Rand
	sent *atomic.Int64

	begun   bool   // the preamble has been written
	partial []byte // an incomplete frame
	held    []byte // a frame held back until after the next one
}

// Write is not called concurrently.
func (c *messageConn) Write(b []byte) (int, error) {
	c.sent.Add(int64(len(b)))
	c.partial = append(c.partial, b...)
	var out []byte
	rest := c.partial
	if !c.begun && len(rest) >= preambleBytes {
		c.begun = true
		out, rest = append(out, rest[:preambleBytes]...), rest[preambleBytes:]
	}
	for c.begun && len(rest) >= frameHeaderBytes {
		size := frameHeaderBytes + int(binary.BigEndian.Uint32(rest))
		if len(rest) < size {
			break
		}
		out, rest = c.pass(out, rest[:size]), rest[size:]
	}
	c.partial = append(c.partial[:0], rest...)
	if len(out) > 0 {
		if _, err := c.Conn.Write(out); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// pass appends to out the data to deliver now: any copies of frame, and possibly a held frame.
func (c *messageConn) pass(out, frame []byte) []byte {
	if frame[frameTypeAt] == frameMessages && c.r.mixing.Load() {
		switch chance := c.rng.IntN(10); {
		case chance == 0:
			return out
		case chance == 1:
			out = append(out, frame...)
		case chance <= 3 && c.held == nil:
			c.held = append(c.held, frame...)
			return out
		case c.held != nil:
			c.r.overtaken.Add(1)
		}
	}
	out = append(append(out, frame...), c.held...)
	c.held = nil
	return out
}

// mixMessages drops, duplicates and reorders Raft messages.
func (r *torture) mixMessages() {
	r.fault("Raft messages are dropped, duplicated and reordered")
	before := r.overtaken.Load()
	r.mixing.Store(true)
	wait := r.disturb(r.disturbance(0))
	r.hold(1500)
	wait()
	r.mixing.Store(false)
	if r.overtaken.Load() == before {
		r.t.Error("no message has overtaken another: are these the frames of package multiraft?")
	}
}
