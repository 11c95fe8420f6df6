//go:build !leat_nocluster

// This is the only file of the package that depends on dragonboat. cluster_none.go replaces it.

package leat

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/clientauth"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/listen"
	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/directory/loss"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/standalone"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

// The two limits must be equal, or this does not compile.
var _ [engine.ClusterBatchBytesMax]struct{} = [core.MaxBatchBytes]struct{}{}

// checkClusterSupport returns an error if this build cannot run a cluster node.
func checkClusterSupport() error { return nil }

// openNode opens the cluster engine, and starts serving its client listeners.
func (l *Log) openNode(ctx context.Context, m local.Machine) (err error) {
	cfg := l.cfg.clusterConfig()
	cfg.Held, err = standalone.Holdings(host{l}, l.store)
	if err != nil {
		return fmt.Errorf("leat: %s: %w", l.cfg.Dir, err)
	}
	converts := cfg.Held != nil && identity.Refuse(l.store, l.cfg.Dir, false) == nil
	if converts {
		if err := l.remote.CheckConversion(ctx, l.store); err != nil {
			return err
		}
	}
	n, err := cluster.Open(ctx, host{l}, m, cfg)
	if err != nil {
		return err
	}
	l.setEngine(n)
	l.remote.AttachCluster(n.Parts.Checkpointer.Read)
	if f := l.cfg.Machine.Opened; f != nil {
		f(n)
	}
	if err := l.policy.Declare(ctx, n); err != nil {
		return errors.Join(err, n.Close())
	}
	if err := l.initListeners(ctx, n); err != nil {
		return errors.Join(err, n.Close())
	}
	l.serveListener = func(ctx context.Context, name string, ln net.Listener) error {
		return l.serveNodeListener(ctx, n, name, ln)
	}
	return n.ServeClients()
}

// initListeners declares the authentication of the node's client listeners, and checks that each can enforce the cluster's.
func (l *Log) initListeners(ctx context.Context, n *cluster.Node) error {
	named := func(name string, err error) error {
		if name == "" {
			return err
		}
		return fmt.Errorf("listener %q: %w", name, err)
	}
	names := l.cfg.Cluster.listenerNames()
	all := make([]*clientauth.Listener, len(names))
	for i, name := range names {
		var err error
		all[i], err = l.declareNodeListener(ctx, n, name)
		if err != nil {
			return named(name, err)
		}
	}
	// A listener inherits from those that follow it too, so all have declared before any is checked.
	for i, name := range names {
		if err := all[i].Check(l.cfg.Cluster.kafkaOptions().NoAuthentication); err != nil {
			return named(name, err)
		}
	}
	l.inheritsAuthentication = all[0].Inherits
	if n.Parts.Declarations.Required("").Mode != access.AuthAccess {
		return nil
	}
	return l.accessCache.MakeSecret(ctx) // a backup has the requirement, but not the secret with which nodes meet it
}

// declareNodeListener stores a client listener's initial admin user, and declares its authentication to the cluster.
func (l *Log) declareNodeListener(ctx context.Context, n *cluster.Node, name string) (*clientauth.Listener, error) {
	opts, err := l.cfg.Cluster.listenerOptions(name)
	if err != nil {
		return nil, err
	}
	o := kafkaOptions(kafka.Options{}, opts)
	if o.Access != nil && o.NoAuthentication {
		return nil, &ConfigError{Property: "Cluster.Kafka", Value: "WithKafkaNoAuthentication", Rule: "must not be combined with WithKafkaAccess"}
	}
	if o.Access != nil && l.accessCache.Secret() == "" {
		if err := n.Core.AwaitFounders(ctx); err != nil {
			return nil, err
		}
	}
	if err := l.ensureAdmin(ctx, &o); err != nil {
		return nil, err
	}
	auth, err := l.listenerAuthentication(n, name, o)
	if err != nil {
		return nil, err
	}
	return auth, auth.Declare(ctx)
}

func (l *Log) listenerAuthentication(n *cluster.Node, name string, o kafka.Options) (*clientauth.Listener, error) {
	var declarations clientauth.Declarations = n.Parts.Declarations
	if o.NoAuthentication {
		declarations = listen.Waived{Declarations: n.Parts.Declarations}
	}
	return clientauth.NewListener(clientauth.Options{Name: name, Kafka: o.Security(), Declarations: declarations, Changed: n.ConfigsChanged, Logger: l.cfg.Logger})
}

// serveNodeListener serves one of a node's client listeners.
func (l *Log) serveNodeListener(ctx context.Context, n *cluster.Node, name string, ln net.Listener) error {
	opts, err := l.cfg.Cluster.listenerOptions(name)
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	auth, err := l.listenerAuthentication(n, name, kafkaOptions(kafka.Options{}, opts))
	if err != nil {
		return errors.Join(err, ln.Close())
	}
	return auth.Serve(ctx, ln, func(ctx context.Context, ln net.Listener, inherited *access.Policy) error {
		return l.serveKafka(ctx, ln, name, inherited, opts)
	})
}

// growTo returns the replication factor that a cluster grows to if it starts with one replica. A single
// seed does not limit it, since more nodes may join.
func (c *Config) growTo() int {
	chosen := c.Cluster.ReplicationFactor != 0 || c.TopicDefaults.ReplicationFactor == 1
	if !chosen && len(c.Cluster.Seeds) == 1 {
		return defaultReplicationFactor
	}
	return c.Cluster.withDefaults().ReplicationFactor
}

// clusterConfig converts a validated config to a core.Config.
func (c *Config) clusterConfig() core.Config {
	n := c.Cluster.withDefaults()
	return core.Config{NodeID: n.NodeID, RenewNodeID: n.RenewNodeID, ClusterID: n.ClusterID, RaftAddr: n.RaftAddr, ClientAddr: n.ClientAddr,
		RaftListen: n.RaftListen, ClientListen: n.ClientListen, Listeners: n.clusterListeners(),
		Seeds: n.Seeds, SeedsError: n.validateSeeds(), Join: n.Join, MovedFrom: n.MovedFrom, Rack: n.Rack, TLS: n.TLS, Insecure: n.Insecure,
		NoAuthentication: n.kafkaOptions().NoAuthentication, Access: n.policies(),
		ReplicationFactor: n.ReplicationFactor, ShardsPerFactor: n.ShardsPerFactor, HeartbeatInterval: n.HeartbeatInterval,
		SessionTimeout: n.SessionTimeout, CloseTimeout: n.CloseTimeout, SnapshotBytesPerSecond: n.SnapshotBytesPerSecond,
		ReplaceAfter: n.ReplaceAfter, DisableBalancing: n.DisableBalancing, GrowTo: c.growTo(),
		Network: c.Machine.Network, RaftFS: c.raftFS(c.Machine.FS), RaftLogEntries: c.Machine.RaftLogEntries, Numbers: c.Machine.Numbers,
		LowestVersion: c.Machine.LowestVersion, Spread: c.TopicDefaults.Spread}
}

// raftFS returns the file system for dragonboat's files, given that of the store. nil is the operating system's.
func (c *Config) raftFS(storeFS db.FS) *multiraft.FS {
	switch fs, _ := c.Machine.RaftFS.(*multiraft.FS); {
	case fs != nil:
		return fs
	case c.InMemory:
		return multiraft.NewMemFS()
	case storeFS != nil:
		return multiraft.NewFS(storeFS)
	}
	return nil
}

// checkNodeCertificate checks that the node's certificate is valid for its addresses.
func (c *Config) checkNodeCertificate() error {
	n := c.clusterConfig()
	return public(listen.CheckCertificate(&n))
}

// clusterListeners converts c.Listeners. Names are in lower case from here on.
func (c *ClusterConfig) clusterListeners() (all []core.Listener) {
	for _, l := range c.Listeners {
		all = append(all, core.Listener{Name: strings.ToLower(l.Name), Addr: l.Addr, Listen: cmp.Or(l.Listen, l.Addr)})
	}
	return all
}

// listenerNames returns the names of all client listeners. The first is "", for the listener at ClientAddr.
func (c *ClusterConfig) listenerNames() []string {
	names := []string{""}
	for _, l := range c.clusterListeners() {
		names = append(names, l.Name)
	}
	return names
}

// policies returns the access policies of the client listeners that have one.
func (c *ClusterConfig) policies() []*access.Policy {
	all := []*access.Policy{c.kafkaOptions().Access}
	for _, l := range c.Listeners {
		all = append(all, kafkaOptions(kafka.Options{}, l.Kafka).Access)
	}
	return slices.DeleteFunc(all, func(p *access.Policy) bool { return p == nil })
}

// listenerOptions returns the options of one of c.Listeners or, for the name "", of the listener at
// ClientAddr.
func (c *ClusterConfig) listenerOptions(name string) (opts []KafkaOption, err error) {
	if c.Insecure {
		opts = append(opts, WithKafkaInsecure())
	}
	for _, l := range c.Listeners {
		if strings.EqualFold(l.Name, name) {
			return append(opts, l.Kafka...), nil
		}
	}
	opts = append(opts, WithKafkaAdvertised(c.ClientAddr))
	if c.TLS != nil {
		cfg, err := listen.TLSConfig(c.TLS)
		if err != nil {
			return nil, fmt.Errorf("leat: Config.Cluster.TLS: %w", err)
		}
		opts = append(opts, WithKafkaTLS(cfg), func(o *kafka.Options) {
			o.HasNodeCertificate = func(client *tls.ConnectionState) bool { return listen.HasNodeCertificate(c.TLS, client) }
		})
	}
	return append(opts, c.Kafka...), nil
}

// openStoppedNode is loss.Options.OpenNode.
func (c *Config) openStoppedNode(s *store.Store) (loss.Node, error) {
	return recovery.OpenNode(s, c.raftFS(s.FS()), c.Dir)
}

// recoverNode implements Recover. cfg is validated and has its defaults.
func recoverNode(ctx context.Context, cfg Config, what RecoverConfig) (Recovery, error) {
	keys, err := cfg.Encryption.load(ctx)
	if err != nil {
		return Recovery{}, err
	}
	asked := recovery.Config{Dir: cfg.Dir, Keys: keys, Lost: what.Lost, Execute: what.Execute,
		FS: cfg.Machine.FS, RaftFS: cfg.raftFS(nil), Network: cfg.Machine.Network, Clock: cfg.Clock, Logger: cfg.Logger}
	for i, report := range what.Others {
		other, err := recovery.ParseRemains(report)
		if err != nil {
			return Recovery{}, &ConfigError{Property: fmt.Sprintf("RecoverConfig.Others[%d]", i), Value: fmt.Sprintf("%.20q", report), Rule: "must be a Recovery.Report: " + err.Error()}
		}
		asked.Others = append(asked.Others, other)
	}
	found, err := recovery.Recover(ctx, asked)
	if err != nil {
		return Recovery{}, public(fmt.Errorf("leat: %w", err))
	}
	return recoveryOf(found)
}

func recoveryOf(found *recovery.Report) (r Recovery, err error) {
	names := func(partitions []recovery.RemainingPartition) (all []TopicPartition) {
		for _, p := range partitions {
			all = append(all, TopicPartition{Topic: p.Topic, Partition: p.Partition})
		}
		return all
	}
	numbers := func(nodes []base.NodeID) (all []uint64) {
		for _, n := range nodes {
			all = append(all, uint64(n))
		}
		return all
	}
	r = Recovery{Node: uint64(found.Node), First: uint64(found.First), Next: numbers(found.Next), Copy: found.Copy,
		LostPartitions: names(found.Gone), EmptiedPartitions: names(found.Anew), SkippedPartitions: names(found.Several),
		OtherSurvivors: numbers(found.Left)}
	for _, s := range found.Shards {
		for _, p := range s.Partitions {
			has := RemainingPartition{TopicPartition: TopicPartition{Topic: p.Topic, Partition: p.Partition}, Records: p.Records}
			if p.NewestMs != -1 {
				has.Newest = time.UnixMilli(p.NewestMs)
			}
			r.Partitions = append(r.Partitions, has)
		}
	}
	r.Report, err = json.Marshal(found)
	return r, err
}
