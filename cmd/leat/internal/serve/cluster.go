package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/replication"
)

// clusterFlags holds the cluster flags of serve.
type clusterFlags struct {
	nodeID            uint64 // 0 means standalone
	nodeIDFromHost    bool
	clusterID         string
	raftListen        string
	raftAdvertise     string
	movedFrom         string
	seeds             []string // node=host:port
	join              bool
	rack              string
	replicationFactor int
	shardsPerFactor   int
	tlsCA             string
	heartbeatInterval time.Duration
	sessionTimeout    time.Duration
	snapshotRate      settings.ByteSize
	replaceAfter      time.Duration
	noBalancing       bool

	// open, if not nil, replaces leat.Open.
	open func(context.Context, leat.Config) (*leat.Log, error)
}

func (c *clusterFlags) addFlags(f *pflag.FlagSet) {
	f.Uint64Var(&c.nodeID, "node-id", 0, "`id` of this node, from 1; enables cluster mode. \""+nodeIDFromHost+"\" derives the id from the name of a StatefulSet's pod: leat-0 is node 1. If node 1 was removed from the cluster, leat-0 rejoins as node 1001")
	id := f.Lookup("node-id")
	id.Value = nodeIDFlag{id.Value, &c.nodeIDFromHost}
	f.StringVar(&c.clusterID, "cluster-id", "", "cluster `id` (default generated at the cluster's first start)")
	f.StringVar(&c.raftListen, "raft-listen", "", "`host:port` to listen on for Raft traffic (default --raft-advertise)")
	f.StringVar(&c.raftAdvertise, "raft-advertise", "", "Raft `host:port` that other nodes connect to (default --raft-listen)")
	f.StringVar(&c.movedFrom, "moved-from", "", "this node's former Raft `host:port`; confirms that the node will never run there again. Needed to move a node while other nodes are down, or to move it without its data")
	f.StringSliceVar(&c.seeds, "seeds", nil, "Raft addresses of the cluster's first nodes, including this node, as `node=host:port,...`. With --join, list "+
		"existing members")
	f.BoolVar(&c.join, "join", false, "join an existing cluster")
	f.StringVar(&c.rack, "rack", "", "`rack` of this node; replicas are spread over racks")
	f.IntVar(&c.replicationFactor, "replication-factor", 0, "default number of `replicas`, set at the cluster's first start (default 3, once three nodes run; 2 with two seeds)")
	f.IntVar(&c.shardsPerFactor, "shards-per-factor", 0, "fixed number of `shards` (Raft groups) shared by all partitions with the same replication factor, set at the cluster's first start (default 4 per node, at least 12)")
	f.StringVar(&c.tlsCA, "raft-tls-ca", "", "PEM `file` with the CA that signs the nodes' certificates (--tls-cert), for mTLS between nodes")
	f.DurationVar(&c.heartbeatInterval, "node-heartbeat-interval", 0, "`interval` between node heartbeats (default 2s)")
	f.DurationVar(&c.sessionTimeout, "node-session-timeout", 0, "`time` without a heartbeat after which a node is declared down (default 9s)")
	f.Var(&c.snapshotRate, "snapshot-bytes-per-second", "rate limit for copying existing data to new replicas (default 112MiB)")
	f.DurationVar(&c.replaceAfter, "replace-after", 0, "`time` after which a dead node's replicas are rebuilt on other nodes; negative for never (default 30m)")
	f.BoolVar(&c.noBalancing, "no-balancing", false, "do not balance replicas and leaders automatically, so that manual reassignments stay in place; set it on every node")
}

// ClusterConfig returns the cluster configuration, or nil for a standalone Log.
func (c *Config) ClusterConfig() (*replication.Config, error) {
	node := &c.cluster
	if node.nodeID == 0 {
		if node.clusterID != "" || node.raftListen != "" || node.raftAdvertise != "" || len(node.seeds) > 0 || node.join || node.rack != "" || node.replicationFactor != 0 || node.tlsCA != "" ||
			node.shardsPerFactor != 0 || node.heartbeatInterval != 0 || node.sessionTimeout != 0 || node.snapshotRate != 0 || node.replaceAfter != 0 || node.noBalancing || node.movedFrom != "" {
			return nil, cli.Usagef("cluster flags require --node-id; node ids start at 1")
		}
		return nil, nil
	}
	switch {
	case node.raftListen == "" && node.raftAdvertise == "":
		return nil, cli.Usagef("--node-id requires --raft-listen or --raft-advertise")
	case (c.tls.isSet() || node.tlsCA != "") && (c.tls.Cert == "" || c.tls.Key == "" || node.tlsCA == ""):
		return nil, cli.Usagef("TLS in a cluster requires --tls-cert, --tls-key and --raft-tls-ca")
	}
	if _, port, err := net.SplitHostPort(node.movedFrom); node.movedFrom != "" && (err != nil || port == "") {
		return nil, cli.Usagef("--moved-from %q must have the form host:port", node.movedFrom)
	}
	seeds, err := parseSeeds(node.seeds)
	if err != nil {
		return nil, err
	}
	cfg := &replication.Config{
		NodeID:            node.nodeID,
		RenewNodeID:       node.nodeIDFromHost && node.nodeID <= identity.RenewalStep, // larger ordinals, as in h-1001 and h-2001, could collide
		ClusterID:         node.clusterID,
		RaftAddr:          cmp.Or(node.raftAdvertise, node.raftListen),
		RaftListen:        node.raftListen,
		MovedFrom:         node.movedFrom,
		ClientAddr:        cmp.Or(c.advertise, c.listen),
		ClientListen:      c.listen,
		Seeds:             seeds,
		Join:              node.join,
		Rack:              node.rack,
		ReplicationFactor: node.replicationFactor,
		ShardsPerFactor:   node.shardsPerFactor,
		Insecure:          c.insecure,
		Kafka:             c.clusterKafkaOptions(),
		Listeners:         c.clusterListeners(),

		HeartbeatInterval:      node.heartbeatInterval,
		SessionTimeout:         node.sessionTimeout,
		SnapshotBytesPerSecond: int64(node.snapshotRate),
		ReplaceAfter:           node.replaceAfter,
		DisableBalancing:       node.noBalancing,
	}
	if node.tlsCA != "" {
		cfg.TLS = c.tls.source(node.tlsCA, nodeReloadCheck(*cfg))
	}
	return cfg, nil
}

// parseSeeds parses the values of --seeds.
func parseSeeds(values []string) (map[uint64]string, error) {
	seeds := make(map[uint64]string)
	for _, seed := range values {
		node, addr, ok := strings.Cut(seed, "=")
		n, err := strconv.ParseUint(strings.TrimSpace(node), 10, 64)
		if !ok || err != nil {
			return nil, cli.Usagef("--seeds %q must have the form node=host:port", seed)
		}
		if _, twice := seeds[n]; twice {
			return nil, cli.Usagef("--seeds has node %d twice", n)
		}
		seeds[n] = strings.TrimSpace(addr)
	}
	return seeds, nil
}

// openLog opens the Log of serve.
func (c *clusterFlags) openLog(ctx context.Context, cfg leat.Config) (*leat.Log, error) {
	if c.open != nil {
		return c.open(ctx, cfg)
	}
	return leat.Open(ctx, cfg)
}

// explainOpen adds advice to an error of leat.Open.
func (c *clusterFlags) explainOpen(err error) error {
	if c.nodeIDFromHost && errors.Is(err, leat.ErrNodeRemoved) {
		return cli.Hintf(err, "to add this host again, start it with an empty directory; in Kubernetes, delete the pod and its PersistentVolumeClaim")
	}
	return err
}

// restartHint follows a stop for a damaged file.
const restartHint = "restart the server, which salvages the damaged file, and check the disk"

// awaitEnd blocks until ctx is done or the Log fails. The server must then exit, because only a restart reopens the Log.
func awaitEnd(ctx context.Context, failed <-chan error) error {
	select {
	case <-ctx.Done():
		return nil
	case err := <-failed:
		if errors.Is(err, base.ErrAddressConflict) || errors.Is(err, leat.ErrNodeRemoved) {
			return err // these match ErrStorageFailed too, but the disk is healthy
		}
		if errors.Is(err, leat.ErrCorrupt) {
			return cli.Hintf(err, restartHint)
		}
		return cli.Hintf(err, "free disk space and restart the node, or start it with an empty directory on another disk")
	}
}

// nodeIDFromHost is the value of --node-id that takes the id from the host name.
const nodeIDFromHost = "hostname"

// nodeIDFlag wraps the number flag --node-id, and also accepts nodeIDFromHost.
type nodeIDFlag struct {
	pflag.Value
	fromHost *bool
}

func (f nodeIDFlag) Set(s string) error {
	*f.fromHost = s == nodeIDFromHost
	if *f.fromHost {
		return nil
	}
	return f.Value.Set(s)
}

// resolveNodeID returns the id that the node will have once the settings of a config file are applied
// beneath flags. It returns 0 if no source has a valid id.
func (c *clusterFlags) resolveNodeID(flags *pflag.FlagSet, file []settings.Setting, getenv func(string) string) (uint64, error) {
	switch {
	case c.nodeIDFromHost:
		return hostNodeID(getenv)
	case flags.Changed("node-id"):
		return c.nodeID, nil
	}
	for _, name := range []string{"node-id", "node.id", "broker.id"} {
		i := slices.IndexFunc(file, func(s settings.Setting) bool { return s.Name == name })
		if i < 0 {
			continue
		}
		value := strings.TrimSpace(strings.Join(file[i].Values, ","))
		if value == nodeIDFromHost {
			return hostNodeID(getenv)
		}
		id, _ := strconv.ParseUint(value, 10, 64) // applying the setting reports the error
		return id, nil
	}
	return 0, nil
}

// hostNodeID returns the id of a StatefulSet's pod: the ordinal that ends its name, plus one,
// because ordinals start at 0 and ids at 1. HOSTNAME overrides the kernel's name, which is not the
// pod's on the host network.
func hostNodeID(getenv func(string) string) (id uint64, err error) {
	host := getenv("HOSTNAME")
	if host == "" {
		host, err = os.Hostname()
		if err != nil {
			return 0, fmt.Errorf("--node-id %s: %w", nodeIDFromHost, err)
		}
	}
	pod, _, _ := strings.Cut(host, ".")
	dash := strings.LastIndexByte(pod, '-')
	ordinal, err := strconv.ParseUint(pod[dash+1:], 10, 31)
	if dash < 1 || err != nil {
		return 0, cli.Usagef("--node-id %s: host name %q must end in an ordinal, such as leat-0", nodeIDFromHost, host)
	}
	return ordinal + 1, nil
}
