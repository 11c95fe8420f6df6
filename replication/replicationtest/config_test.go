package replicationtest

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// The tests of package replication are here, so that they need no binary of their own.

// A program that runs with or without a cluster passes a pointer that may be nil.
func TestNilConfigMeansStandalone(t *testing.T) {
	var none *replication.Config
	l := leattest.New(t, leattest.WithConfig(func(c *leat.Config) {
		c.Cluster = none
		require.NoError(t, c.Validate())
	}))
	_, err := l.ClusterInfo(t.Context())
	require.ErrorIs(t, err, leat.ErrNoCluster)
	require.ErrorContains(t, leat.Config{InMemory: true, Cluster: none, TopicDefaults: leat.TopicConfig{ReplicationFactor: 3}}.Validate(), "standalone")
}

func TestConfigOf(t *testing.T) {
	node := new(replication.Config)
	require.Same(t, node, replication.ConfigOf(node))
	require.Nil(t, replication.ConfigOf(nil))
	require.Nil(t, replication.ConfigOf((*replication.Config)(nil)))
}

// A node must not join its cluster before it finds that it cannot start its listener.
func TestValidateRejectsInvalidNode(t *testing.T) {
	const raft = "127.0.0.1:7001"
	for rule, change := range map[string]func(c *replication.Config){
		"must be host:port with a port from 1 to 65535": func(c *replication.Config) { c.ClientAddr = "127.0.0.1:0" },
		"must be an address that other nodes can reach": func(c *replication.Config) { c.ClientAddr = "0.0.0.0:9092" },
		"must differ from RaftAddr":                     func(c *replication.Config) { c.ClientAddr = raft },
		"must not be combined with WithKafkaAccess": func(c *replication.Config) {
			c.Kafka = []leat.KafkaOption{leat.WithKafkaAccess(leat.KafkaAccess{}), leat.WithKafkaNoAuthentication()}
		},
	} {
		node := &replication.Config{NodeID: 1, RaftAddr: raft, ClientAddr: "localhost:9092", Seeds: map[uint64]string{1: raft}}
		require.NoError(t, leat.Config{Dir: "node", Cluster: node}.Validate())
		change(node)
		require.ErrorContains(t, leat.Config{Dir: "node", Cluster: node}.Validate(), rule)
	}
}

func TestSalvageOfNodeNeedsCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCluster(t, 1)
		c.Stop(1)
		cfg := c.sim.PowerOn(1)
		cfg.Cluster = new(replication.Config)
		_, err := leat.Salvage(t.Context(), cfg, leat.SalvageConfig{})
		require.NoError(t, err)

		cfg.Cluster = nil
		_, err = leat.Salvage(t.Context(), cfg, leat.SalvageConfig{})
		require.ErrorIs(t, err, leat.ErrForeignDirectory)
		require.ErrorContains(t, err, "set Config.Cluster")
	})
}
