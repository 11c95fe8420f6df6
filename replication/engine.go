package replication

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/directory/loss"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/standalone"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
)

// Only this file and listeners.go import the cluster engine, so that tools/platforms.sh can leave it out of the tests on a
// 32-bit platform.

// The two limits must be equal, or this does not compile.
var _ [engine.ClusterBatchBytesMax]struct{} = [core.MaxBatchBytes]struct{}{}

func (n node) ValidateFirstStart() error {
	if err := n.cfg.validateSeeds(); err != nil {
		return err
	}
	cfg := n.cfg.core()
	return listen.CheckCertificate(&cfg)
}

func (n node) Open(ctx context.Context, l plug.Log) (plug.Inherits, error) {
	cfg, err := n.cfg.coreFor(l)
	if err != nil {
		return nil, err
	}
	convertsStandalone := cfg.Held != nil && identity.Refuse(l.Machine.Store, l.Machine.Dir, false) == nil
	if convertsStandalone {
		if err := l.Remote.CheckConversion(ctx, l.Machine.Store); err != nil {
			return nil, err
		}
	}
	e, err := cluster.Open(ctx, l.Host, l.Machine, cfg)
	if err != nil {
		return nil, err
	}
	users := l.Host.SetEngine(e)
	l.Remote.AttachCluster(e.Parts.Checkpointer.Read)
	if opened := l.Seam.Opened; opened != nil {
		opened(e)
	}
	if err := l.Policy.Declare(ctx, e); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	clients := &listeners{cfg: n.cfg, log: l, engine: e, users: users}
	inherits, err := clients.declareAll(ctx)
	if err != nil {
		return nil, errors.Join(err, e.Close())
	}
	if err := e.ServeClients(clients.serve); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return inherits, nil
}

func (node) OpenStopped(s *store.Store, dir string, m *seam.Machine) (loss.Node, error) {
	return recovery.OpenNode(s, raftFS(m, s.FS()), dir)
}

// core converts a validated config.
func (c *Config) core() core.Config {
	n := c.withDefaults()
	return core.Config{
		NodeID:                 n.NodeID,
		RenewNodeID:            n.RenewNodeID,
		ClusterID:              n.ClusterID,
		RaftAddr:               n.RaftAddr,
		ClientAddr:             n.ClientAddr,
		RaftListen:             n.RaftListen,
		ClientListen:           n.ClientListen,
		Listeners:              n.clusterListeners(),
		Seeds:                  n.Seeds,
		SeedsError:             n.validateSeeds(),
		Join:                   n.Join,
		MovedFrom:              n.MovedFrom,
		Rack:                   n.Rack,
		TLS:                    n.TLS,
		Insecure:               n.Insecure,
		NoAuthentication:       n.kafkaOptions().NoAuthentication,
		Access:                 n.policies(),
		ReplicationFactor:      n.ReplicationFactor,
		ShardsPerFactor:        n.ShardsPerFactor,
		HeartbeatInterval:      n.HeartbeatInterval,
		SessionTimeout:         n.SessionTimeout,
		CloseTimeout:           n.CloseTimeout,
		SnapshotBytesPerSecond: n.SnapshotBytesPerSecond,
		ReplaceAfter:           n.ReplaceAfter,
		DisableBalancing:       n.DisableBalancing,
	}
}

// coreFor is core with the settings that come from the Log and its directory.
func (c *Config) coreFor(l plug.Log) (core.Config, error) {
	held, err := standalone.Holdings(l.Host, l.Machine.Store)
	if err != nil {
		return core.Config{}, fmt.Errorf("leat: %s: %w", l.Machine.Dir, err)
	}
	cfg := c.core()
	cfg.Held = held
	cfg.GrowTo = c.growTo(l.TopicDefaults.ReplicationFactor)
	cfg.Spread = l.TopicDefaults.Spread
	cfg.Network = l.Seam.Network
	cfg.RaftFS = raftFS(l.Seam, l.Seam.FS)
	if l.InMemory && l.Seam.RaftFS == nil {
		cfg.RaftFS = multiraft.NewMemFS()
	}
	cfg.RaftLogEntries = l.Seam.RaftLogEntries
	cfg.Numbers = l.Seam.Numbers
	cfg.LowestVersion = l.Seam.LowestVersion
	return cfg, nil
}

// growTo returns the replication factor that a cluster grows to if it starts with one replica. A single
// seed does not limit it, since more nodes may join.
func (c *Config) growTo(topicDefault int) int {
	chosen := c.ReplicationFactor != 0 || topicDefault == 1
	if !chosen && len(c.Seeds) == 1 {
		return defaultReplicationFactor
	}
	return c.withDefaults().ReplicationFactor
}

// raftFS returns the file system for dragonboat's files, given that of the store. nil is the operating system's.
func raftFS(m *seam.Machine, storeFS db.FS) *multiraft.FS {
	if fs, _ := m.RaftFS.(*multiraft.FS); fs != nil {
		return fs
	}
	if storeFS != nil {
		return multiraft.NewFS(storeFS)
	}
	return nil
}

// recoverNode implements Recover.
func recoverNode(ctx context.Context, cfg *leat.Config, what RecoverConfig) (Recovery, error) {
	keys, err := cryptfs.LoadKeys(ctx, cfg.Encryption)
	if err != nil {
		return Recovery{}, err
	}
	machine := seam.Of(cfg)
	asked := recovery.Config{
		Dir:     cfg.Dir,
		Keys:    keys,
		Lost:    what.Lost,
		Execute: what.Execute,
		FS:      machine.FS,
		RaftFS:  raftFS(machine, nil),
		Network: machine.Network,
		Clock:   cfg.Clock,
		Logger:  statelog.OrDefault(cfg.Logger),
	}
	for i, report := range what.Others {
		other, err := recovery.ParseRemains(report)
		if err != nil {
			return Recovery{}, &leat.ConfigError{Property: fmt.Sprintf("RecoverConfig.Others[%d]", i), Value: fmt.Sprintf("%.20q", report), Rule: "must be a Recovery.Report: " + err.Error()}
		}
		asked.Others = append(asked.Others, other)
	}
	found, err := recovery.Recover(ctx, asked)
	if err != nil {
		return Recovery{}, fmt.Errorf("leat: %w", err)
	}
	return recoveryOf(found)
}

func recoveryOf(found *recovery.Report) (r Recovery, err error) {
	names := func(partitions []recovery.RemainingPartition) (all []leat.TopicPartition) {
		for _, p := range partitions {
			all = append(all, leat.TopicPartition{Topic: p.Topic, Partition: p.Partition})
		}
		return all
	}
	numbers := func(nodes []base.NodeID) (all []uint64) {
		for _, n := range nodes {
			all = append(all, uint64(n))
		}
		return all
	}
	r = Recovery{
		Node:              uint64(found.Node),
		First:             uint64(found.First),
		Next:              numbers(found.Next),
		Copy:              found.Copy,
		LostPartitions:    names(found.LostPartitions),
		EmptiedPartitions: names(found.EmptiedPartitions),
		SkippedPartitions: names(found.Several),
		OtherSurvivors:    numbers(found.Left),
	}
	for _, s := range found.Shards {
		for _, p := range s.Partitions {
			has := RemainingPartition{TopicPartition: leat.TopicPartition{Topic: p.Topic, Partition: p.Partition}, Records: p.Records}
			if p.NewestMs != -1 {
				has.Newest = time.UnixMilli(p.NewestMs)
			}
			r.Partitions = append(r.Partitions, has)
		}
	}
	r.Report, err = json.Marshal(found)
	return r, err
}
