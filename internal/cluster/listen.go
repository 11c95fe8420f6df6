package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/leatlog/leat/internal/engine"

	"github.com/leatlog/leat/replication"
)

// listener serves the node's client address, for Kafka clients and for requests from other nodes.
type listener struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when serve returns
	err    error         // set by serve before done is closed
}

// listenForClients binds the client address. Connections queue until ServeClients.
func (c *Node) listenForClients() (err error) {
	network := c.cfg.Network
	if network == nil {
		network = replication.TCP{}
	}
	if c.clients, err = network.Listen(c.cfg.ClientListen); err != nil {
		return fmt.Errorf("leat: node %d cannot listen for clients: %w", c.self, err)
	}
	return nil
}

// ServeClients starts serving the client address, until the node closes.
func (c *Node) ServeClients() error {
	ctx, cancel := context.WithCancel(context.Background())
	l := &listener{cancel: cancel, done: make(chan struct{})}
	go l.serve(ctx, c.host, c.clients) // close waits for it
	c.listener = l
	c.serving.Store(true)
	c.wg.Go(c.txnLoader.run) // needs the Log's coordinator, which needs this node
	for _, sh := range c.shards.all() {
		sh.kick()
	}
	return nil
}

func (l *listener) serve(ctx context.Context, host engine.Host, ln net.Listener) {
	defer close(l.done)
	err := host.ServeKafka(ctx, ln)
	// Only close cancels ctx, possibly before serving starts.
	if !errors.Is(err, engine.ErrClosed) && !errors.Is(err, context.Canceled) {
		l.err = err
	}
}

func (l *listener) close() error {
	l.cancel()
	<-l.done
	return l.err
}
