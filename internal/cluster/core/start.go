package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// Listen starts accepting connections from peers under a Raft name. t holds the transport's cluster id
// and callbacks; Listen adds the configuration.
func (c *Core) Listen(name string, t multiraft.TransportConfig) (err error) {
	t.NodeID, t.Call, t.Logger = c.Self, c.ServeCall, c.Logger
	c.Traffic = &Traffic{Network: multiraft.TCP{}, began: time.Now(), eligibility: &c.Eligibility}
	if c.Config.Network != nil {
		c.Traffic.Network = c.Config.Network
	}
	t.RaftAddr, t.ListenAddr, t.Network = c.Config.RaftAddr, c.Config.RaftListen, c.Traffic
	t.TLS, t.Insecure = multiraft.TLSSource(c.Config.TLS), c.Config.Insecure
	t.AnyUser = c.Config.NoAuthentication
	t.SnapshotBytesPerSecond = max(0, c.Config.SnapshotBytesPerSecond)
	c.Transport, err = multiraft.NewTransport(t)
	if err != nil {
		return fmt.Errorf("leat: %w", err)
	}
	c.Transport.SetName(name)
	if err := c.Transport.Listen(); err != nil {
		return fmt.Errorf("leat: node %d cannot listen for its peers: %w", c.Self, err)
	}
	return nil
}

// Name returns this node's Raft name.
func (c *Core) Name() string { return c.Transport.Addr() }

// StartRaft starts replication, without any replica. The arguments are those of multiraft.Config.
func (c *Core) StartRaft(ctx context.Context, logReaders func(context.Context, base.ShardID, base.RaftIndex) []base.RaftIndex, onPartitions func(base.ShardID)) (err error) {
	c.Raft, err = multiraft.Open(ctx, multiraft.Config{
		Transport:       c.Transport,
		Store:           c.Store,
		Dir:             filepath.Join(c.Dir, identity.RaftDirectory),
		FS:              c.Config.RaftFS,
		Logger:          c.Logger,
		SnapshotEntries: c.Config.RaftLogEntries,
		LogTailEntries:  c.Config.RaftLogEntries,
		LogReaders:      logReaders,
		OnLeaderChange:  c.LeaderChanged,
		OnPartitions:    onPartitions,
		Transacts:       func() bool { return c.Machine.Image().Transacts() },
		OnFail: func(err error) {
			c.fail()
			c.Host.StorageFailed(cmp.Or(c.StoreFailure(), err))
		},
	})
	if err != nil {
		return fmt.Errorf("leat: node %d: %w", c.Self, err)
	}
	return nil
}

// StartMeta starts a metadata replica. founders is nil for a replica that joins the shard.
func (c *Core) StartMeta(replica base.ReplicaID, founders []identity.Member, machine multiraft.MetaMachine) error {
	members := make(map[base.ReplicaID]string)
	for i, m := range founders {
		members[base.ReplicaID(i+1)] = m.RaftAddr
	}
	meta, err := c.Raft.StartMeta(multiraft.ShardConfig{
		Shard:   raftmeta.MetadataShard,
		Replica: replica,
		Members: members,
		Join:    len(members) == 0,
		// A joining node starts as a learner. Its Raft log records any later promotion.
		NonVoting: len(members) == 0,
	}, machine)
	if err != nil {
		return fmt.Errorf("leat: node %d: starting the metadata shard: %w", c.Self, err)
	}
	c.meta.Store(meta)
	return nil
}

// peerBackoffMax caps the reconnect backoff for an unreachable node. Requests can wait this long
// after the node returns and leads again.
const peerBackoffMax = 100 * time.Millisecond

// StartPeers creates the connection pool for the peers' client addresses.
func (c *Core) StartPeers() (err error) {
	cfg := peer.Config{ClientID: fmt.Sprintf("%s%d", access.NodeClient, c.Self), Logger: c.Logger, BackoffMax: peerBackoffMax, TLS: c.Config.TLS, Secret: func() string { return access.Secret(c.Configs) }}
	if n := c.Config.Network; n != nil {
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return n.Dial(ctx, addr) }
	}
	c.Peers, err = peer.New(cfg)
	return err
}

// CancelRemoteCalls cancels Changing.
func (c *Core) CancelRemoteCalls() { c.endChanges() }

// Cancel cancels Ctx, which ends the goroutines of all components.
func (c *Core) Cancel() { c.cancel() }

// ClosePeers fails the requests to the peers' client addresses.
func (c *Core) ClosePeers() {
	if c.Peers != nil {
		c.Peers.Close()
	}
}

// Close stops replication and the transport, if they have started.
func (c *Core) Close() error {
	var errs []error
	if c.Raft != nil {
		errs = append(errs, c.Raft.Close())
	}
	if c.Transport != nil {
		errs = append(errs, c.Transport.Close())
	}
	return errors.Join(errs...)
}

// ReplicationError returns the reason that replication has failed, or nil.
func (c *Core) ReplicationError() error {
	if c.Raft == nil || c.Raft.Err() == nil {
		return nil
	}
	return fmt.Errorf("leat: node %d: %w", c.Self, mapStoreError(c.Raft.Err()))
}

// StoreFailure returns the reason that the store has stopped, or nil. It precedes other errors, because only it tells
// whether another Open would salvage a file.
func (c *Core) StoreFailure() error {
	_, err := c.Store.DamagedShards() // which stops the store if a damaged blob file has more than batches
	return err
}
