package cluster

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
)

// This file has the order in which a node starts and stops. A Log calls Open and ServeClients, and at
// the end Leave, CancelRemoteCalls and Close.

// Open starts a cluster node for the Log. It blocks until the node is an active member, which may
// require waiting for other nodes, or until ctx ends.
func Open(ctx context.Context, host engine.Host, m local.Machine, cfg core.Config) (*Node, error) {
	n := newNode(host, m, cfg)
	ctx, stop := context.WithCancel(ctx)
	defer context.AfterFunc(n.Core.Failing, stop)()
	err := n.start(ctx)
	stop()
	if err != nil {
		err = cmp.Or(n.Core.StoreFailure(), n.Core.ReplicationError(), n.Parts.Joiner.ExplainWait(err)) // a failure is why the wait ended
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

// start runs the phases of Open.
func (n *Node) start(ctx context.Context) error {
	for _, phase := range []func(context.Context) error{n.join, n.replicate, n.register, n.activate} {
		if err := phase(ctx); err != nil {
			return err
		}
	}
	return nil
}

// join reads the directory, binds the addresses, and establishes that the directory may be used in a
// cluster. Raft is not running yet.
func (n *Node) join(ctx context.Context) error {
	p := &n.Parts
	if err := p.Joiner.Load(); err != nil {
		return err
	}
	if err := p.Replicas.Load(); err != nil {
		return err
	}
	if err := listen.CheckCertificate(&n.Core.Config); err != nil {
		return err
	}
	if err := p.Joiner.Listen(p.Health.ConnectionLost); err != nil {
		return err
	}
	if err := p.Listeners.Bind(); err != nil {
		return err
	}
	return p.Joiner.Join(ctx)
}

// replicate starts Raft with the metadata shard, and the components that follow the metadata.
func (n *Node) replicate(ctx context.Context) error {
	p := &n.Parts
	if err := n.Core.StartRaft(ctx, p.LogRetainer.LogReaders, p.Replicas.PartitionsChanged); err != nil {
		return err
	}
	if err := p.Joiner.StartMetadata(); err != nil {
		return err
	}
	if err := n.Core.StartPeers(); err != nil {
		return err
	}
	p.Joiner.Start(ctx)
	p.Replicas.Start()
	p.Health.WatchPeers()
	p.Fetcher.Start()
	return nil
}

// register gives the node a broker epoch, after which its replicas start. It stays fenced.
func (n *Node) register(ctx context.Context) error {
	p := &n.Parts
	if err := p.Joiner.InitMetadata(ctx); err != nil {
		return err
	}
	if err := p.Joiner.Register(ctx, p.Controller.Start); err != nil {
		return err
	}
	return p.Listeners.Advertise(ctx)
}

// activate starts the heartbeats and the remaining background work, and waits until the controller has
// unfenced the node.
func (n *Node) activate(ctx context.Context) error {
	p := &n.Parts
	p.Health.Start(p.Controller.ServeHeartbeat)
	p.Disks.Start()
	p.LogRetainer.Start()
	p.Controller.Start()
	p.Surveyor.Start()
	p.Repairer.Start(p.Surveyor.ShardBytes)
	p.Groups.Start()
	p.Queues.Start()
	p.Replicas.StartRecovery()
	if err := p.Joiner.AwaitActive(ctx); err != nil {
		return err
	}
	p.Clocks.Start()
	return nil
}

// ServeClients starts serving the client addresses, until the node closes. The Log must use n as its
// engine by then, because the coordinators need both.
func (n *Node) ServeClients(serve listen.ServeFunc) error {
	n.Parts.Listeners.Serve(serve)
	n.Core.SetServing(true)
	n.Parts.Transactions.Start()
	for _, sh := range n.Core.Shards.All() {
		sh.Kick()
	}
	return n.Parts.Hanging.Start()
}

// CloseTimeout implements engine.Lifecycle.
func (n *Node) CloseTimeout() time.Duration { return n.Core.Config.CloseTimeout }

// Leave implements engine.Lifecycle.
func (n *Node) Leave() { n.Parts.Replicas.Leave() }

// CancelRemoteCalls implements engine.Lifecycle.
func (n *Node) CancelRemoteCalls() { n.Core.CancelRemoteCalls() }

// Close stops the node's goroutines and replicas, whichever have started. The other nodes continue.
func (n *Node) Close() error {
	p := &n.Parts
	p.Committer.ReleaseTurns()
	n.Core.Cancel()
	err := p.Listeners.Close()
	n.Core.ClosePeers()
	// A component comes before those that it calls, because a call may start a goroutine.
	for _, part := range []interface{ Wait() }{
		p.Hanging, p.Committer, p.OnePhase, p.Queues, p.Transactions, p.Groups, p.Controller, p.Surveyor, p.LogRetainer,
		p.Replicas, p.Health, p.Disks, p.Repairer, p.Fetcher, p.Joiner,
	} {
		part.Wait()
	}
	return errors.Join(err, n.Core.Close())
}
