package multiraft

import (
	"context"
	"net"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Network provides a Transport's listener and outgoing connections. Tests use it to inject
// partitions and latency. Implementations must be safe for concurrent use.
type Network interface {
	// Listen listens on addr, like net.Listen.
	Listen(addr string) (net.Listener, error)
	// Dial connects to addr. It gives up when ctx ends.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// observer is a Network that wants to know the bytes that are exchanged with each peer.
type observer interface {
	// Observe returns the function to call for each read from a peer, and each write to it.
	Observe(base.NodeID) func(received, sent int64)
	// Trickle is called for each read of a Raft frame that arrives slowly from a peer.
	Trickle(base.NodeID)
}

// filter is a Network that wants some Raft messages to be dropped.
type filter interface {
	// Ignores reports whether to drop a peer's messages to a shard. It must not block.
	Ignores(base.NodeID, base.ShardID) bool
}

// TCP is the operating system's Network.
type TCP struct{}

var _ Network = TCP{}

// keepAlive detects peers that disappear without closing the connection.
const keepAlive = 10 * time.Second

// Listen listens on a TCP address.
func (TCP) Listen(addr string) (net.Listener, error) {
	c := net.ListenConfig{KeepAlive: keepAlive}
	return c.Listen(context.Background(), "tcp", addr)
}

// Dial connects to a TCP address.
func (TCP) Dial(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{KeepAlive: keepAlive}
	return d.DialContext(ctx, "tcp", addr)
}

// isAddress reports whether addr has the form host:port and fits in a handshake.
func isAddress(addr string) bool {
	if len(addr) > maxAddressBytes {
		return false
	}
	host, port, err := net.SplitHostPort(addr)
	return err == nil && host != "" && port != ""
}
