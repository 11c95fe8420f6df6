package kafka

import (
	"context"
	"crypto/tls"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

var rootAccess = leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}

// accessCluster is a cluster whose nodes are each started with a listener option of their own.
type accessCluster struct {
	*replicationtest.Cluster
	t       *testing.T
	options sync.Map // node ID to leat.KafkaOption
}

func newAccessCluster(t *testing.T, options ...leat.KafkaOption) *accessCluster {
	c := &accessCluster{t: t}
	for i, o := range options {
		c.options.Store(i+1, o)
	}
	c.Cluster = replicationtest.NewCluster(t, len(options), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
		cfg.Cluster = &replication.Config{HeartbeatInterval: 100 * time.Millisecond, SessionTimeout: 3 * time.Second}
		if o, ok := c.options.Load(node); ok {
			replication.ConfigOf(cfg.Cluster).Kafka = []leat.KafkaOption{o.(leat.KafkaOption)}
		}
	}))
	return c
}

func (c *accessCluster) restartWith(node int, o leat.KafkaOption) {
	c.options.Store(node, o)
	c.Restart(node)
}

// serves reports whether a node responds to a client's Metadata request.
func (c *accessCluster) serves(node int, opts ...kgo.Opt) bool {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.ClientAddrs()[node-1]), kgo.Dialer(c.Dial))...)
	if err == nil {
		defer client.Close()
		_, err = client.SeedBrokers()[0].Request(kafkatest.Context(c.t), kmsg.NewPtrMetadataRequest())
	}
	return err == nil
}

func (c *accessCluster) await(node int, served bool, opts ...kgo.Opt) {
	c.t.Helper()
	require.Eventually(c.t, func() bool { return c.serves(node, opts...) == served }, time.Minute, 10*time.Millisecond, "node %d", node)
}

// requireReplication has each node write to every partition, through the others' listeners.
func (c *accessCluster) requireReplication(topic string) {
	ctx := kafkatest.Context(c.t)
	_, err := c.Node(1).CreateTopic(ctx, topic, leat.TopicConfig{Partitions: 3})
	require.NoError(c.t, err)
	for node := 1; node <= c.Len(); node++ {
		require.Eventually(c.t, func() bool { _, err := c.Node(node).Topic(ctx, topic); return err == nil }, time.Minute, 10*time.Millisecond)
		p, err := c.Node(node).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(c.t, err)
		for n := range int32(3) {
			_, err := p.ProduceSync(ctx, leat.Record{Topic: topic, Partition: n, Value: []byte("v")})
			require.NoError(c.t, err)
		}
	}
}

func TestClusterAuthenticationLifecycle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		root := kgo.SASL(scramOf("root", "r00t"))
		c := newAccessCluster(t, nil, nil, nil)
		require.True(t, c.serves(2))

		c.restartWith(1, leat.WithKafkaAccess(rootAccess))
		for node := 2; node <= 3; node++ { // running
			c.await(node, false)
			c.await(node, true, root)
		}
		added := c.AddNode()
		c.restartWith(2, leat.WithKafkaNoAuthentication()) // one node cannot disable authentication for the cluster
		c.restartWith(1, nil)                              // nor can an omitted option
		for _, node := range []int{1, 2, added} {
			require.False(t, c.serves(node), node)
			require.True(t, c.serves(node, root), node)
		}
		c.requireReplication("secured")

		c.restartWith(1, leat.WithKafkaNoAuthentication())
		for node := 1; node <= added; node++ {
			c.await(node, true)
		}
		c.restartWith(1, nil) // the users are still stored
		require.True(t, c.serves(1))
		c.requireReplication("open")
	})
}

// Nodes use SCRAM-SHA-256 although clients must not, and a running node that cannot inherit a
// policy admits only nodes.
func TestClusterAuthenticationRestrictions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		root := scram.Auth{User: "root", Pass: "r00t"}
		only512 := rootAccess
		only512.Mechanisms = []string{"SCRAM-SHA-512"}
		c := newAccessCluster(t, leat.WithKafkaAccess(only512), nil, nil)
		for node := 1; node <= 3; node++ {
			c.await(node, true, kgo.SASL(root.AsSha256Mechanism(), root.AsSha512Mechanism()))
			require.False(t, c.serves(node, kgo.SASL(root.AsSha256Mechanism()), kgo.ClientID("leat-node-1")))
		}
		c.restartWith(1, leat.WithKafkaAccess(leat.KafkaAccess{Users: []leat.KafkaUser{rootAccess.Admin}, Rules: []leat.KafkaRule{}}))
		c.await(2, false, kgo.SASL(root.AsSha512Mechanism()))
		require.False(t, c.serves(2))
		c.requireReplication("t")
	})
}

// A node that lacks settings it cannot inherit fails to open until the requirement is withdrawn.
func TestClusterAuthenticationNotInheritable(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	authority := certtest.New(t)
	nodeTLS := func(auth tls.ClientAuthType) func() (*tls.Config, error) {
		config := authority.Config(t)
		config.ClientAuth = auth
		return func() (*tls.Config, error) { return config, nil }
	}
	with := func(change func(a *leat.KafkaAccess)) func(*replication.Config) {
		a := rootAccess
		change(&a)
		return func(c *replication.Config) { c.Kafka = []leat.KafkaOption{leat.WithKafkaAccess(a)} }
	}
	secured := map[string]func(*replication.Config){
		"certificates": func(c *replication.Config) { c.TLS = nodeTLS(tls.RequireAndVerifyClientCert) },
		"Rules":        with(func(a *leat.KafkaAccess) { a.Rules = []leat.KafkaRule{} }),
		"Allow": with(func(a *leat.KafkaAccess) {
			a.Allow = func(context.Context, leat.KafkaIdentity, []leat.KafkaAction) []bool { return nil }
		}),
	}
	for name, secure := range secured {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, addrs := t.TempDir(), addrtest.FreeN(t, 2)
			open := func(change func(*replication.Config)) error {
				cluster := &replication.Config{NodeID: 1, RaftAddr: addrs[0], ClientAddr: addrs[1], Seeds: map[uint64]string{1: addrs[0]},
					TLS: nodeTLS(tls.NoClientCert), HeartbeatInterval: 100 * time.Millisecond}
				change(cluster)
				log, err := leat.Open(kafkatest.Context(t), leat.Config{Dir: dir, Cluster: cluster})
				if err != nil {
					return err
				}
				return log.Close()
			}
			require.NoError(t, open(secure))
			require.ErrorIs(t, open(func(*replication.Config) {}), leat.ErrAuthenticationRequired)
			require.NoError(t, open(func(c *replication.Config) { c.Kafka = []leat.KafkaOption{leat.WithKafkaNoAuthentication()} }))
			require.NoError(t, open(func(*replication.Config) {}))
		})
	}
}

// fileLogger returns a logger and a function that counts occurrences of a string in its output.
func fileLogger(t *testing.T) (*slog.Logger, func(text string) int) {
	f, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	return slog.New(slog.NewTextHandler(f, nil)), func(text string) int {
		out, err := os.ReadFile(f.Name())
		require.NoError(t, err)
		return strings.Count(string(out), text)
	}
}

// A node that withdraws mandatory certificates accepts all clients before the other nodes do, and
// logs a warning.
func TestClusterAuthenticationCertificatesWithdrawn(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	authority, addrs := certtest.New(t), addrtest.FreeN(t, 4)
	logger, count := fileLogger(t)
	open := func(id uint64, auth tls.ClientAuthType, opts ...leat.KafkaOption) *leat.Log {
		config := authority.Config(t)
		config.ClientAuth = auth
		log, err := leat.Open(kafkatest.Context(t), leat.Config{Dir: t.TempDir(), Logger: logger, Cluster: &replication.Config{
			NodeID: id, RaftAddr: addrs[id-1], ClientAddr: addrs[id+1], Seeds: map[uint64]string{1: addrs[0]}, Join: id > 1,
			TLS: func() (*tls.Config, error) { return config, nil }, Kafka: opts, HeartbeatInterval: 100 * time.Millisecond}})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, log.Close()) })
		return log
	}
	inherits, _ := open(1, tls.RequireAndVerifyClientCert).InheritsAuthentication()
	require.False(t, inherits)
	inherits, _ = open(2, tls.NoClientCert, leat.WithKafkaNoAuthentication()).InheritsAuthentication()
	require.True(t, inherits)
	require.Eventually(t, func() bool { return count("although other nodes still require one") > 0 }, time.Minute, 10*time.Millisecond)
	require.Zero(t, count("until this node is restarted"))
}
