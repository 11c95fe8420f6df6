package main

import (
	"context"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"os/signal"
	"time"
)

// Node exposes the service as JSON-RPC methods on the process's standard input and output.
type Node struct {
	*service
}

// None is an empty RPC argument or result.
type None struct{}

// Open opens the process's Log. It must be the first call.
func (n *Node) Open(cfg NodeConfig, _ *None) (err error) {
	n.service, err = open(context.Background(), &cfg)
	return err
}

// CreateTopic creates the topic.
func (n *Node) CreateTopic(None, *None) error { return n.createTopic(context.Background()) }

// Leaders waits until every partition has a leader other than the given node, and returns the
// leaders.
func (n *Node) Leaders(not uint64, leaders *[]uint64) (err error) {
	*leaders, err = n.leaders(context.Background(), not)
	return err
}

// AwaitReplicas waits until every partition is fully replicated.
func (n *Node) AwaitReplicas(None, *None) error { return n.awaitReplicas(context.Background()) }

// Publishing selects which lines to produce and over what duration. Early selects the first tenth
// of the files; otherwise the remaining files are used.
type Publishing struct {
	Early   bool
	Lasting time.Duration
}

// Publish produces lines.
func (n *Node) Publish(what Publishing, p *Published) (err error) {
	early := len(n.files) / 10
	files := n.files[early:]
	if what.Early {
		files = n.files[:early]
	}
	*p, err = n.publish(context.Background(), files, what.Lasting)
	return err
}

// AwaitAcked waits until the given fraction of the lines is acknowledged.
func (n *Node) AwaitAcked(share float64, _ *None) error {
	total := newVerifier(n.files).total
	return n.acks.await(int(share * float64(total)))
}

// Consume reads all lines.
func (n *Node) Consume(_ None, c *Consumed) (err error) {
	*c, err = n.consume(context.Background())
	return err
}

// Drain moves all of a node's replicas to other nodes.
func (n *Node) Drain(node uint64, _ *None) error {
	return n.log.DrainNode(context.Background(), node)
}

// Remove removes a drained node from the cluster.
func (n *Node) Remove(node uint64, _ *None) error {
	return n.log.RemoveNode(context.Background(), node)
}

// Close closes the Log.
func (n *Node) Close(None, *None) error { return n.log.Close() }

// serve handles RPCs until standard input is closed.
func serve() error {
	signal.Ignore(os.Interrupt) // Ctrl-C reaches the whole process group; let the parent handle it
	server := rpc.NewServer()
	if err := server.Register(&Node{}); err != nil {
		return err
	}
	server.ServeCodec(jsonrpc.NewServerCodec(stdio{}))
	return nil
}

// stdio is a subprocess's connection to its parent.
type stdio struct{}

// Read exits the process at the end of input, even if calls are in progress: the parent has closed
// the pipe or died.
func (stdio) Read(b []byte) (int, error) {
	n, err := os.Stdin.Read(b)
	if err != nil {
		os.Exit(0)
	}
	return n, nil
}

func (stdio) Write(b []byte) (int, error) { return os.Stdout.Write(b) }
func (stdio) Close() error                { return nil }
