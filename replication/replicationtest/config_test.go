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
