package main

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

func TestClusterFinalize(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t, func(cfg *leat.Config) { seam.Of(cfg).LowestVersion = true })
		version := func() int {
			info, err := c.Node(2).ClusterInfo(t.Context())
			require.NoError(t, err)
			return info.MetadataVersion
		}
		require.Equal(t, 1, version())
		require.Contains(t, c.must("", "cluster", "status"), "metadata version 1 of 12")
		require.Equal(t, "the metadata version is 12\n", c.must("", "cluster", "finalize"))
		require.Equal(t, 12, version())
		require.NotContains(t, c.must("", "cluster", "status"), "metadata version")
		require.Equal(t, new(12), parse[clusterStatus](t, c.must("", "cluster", "status", "--json")).MetadataVersion)
		require.Equal(t, finalized{12}, parse[finalized](t, c.must("", "cluster", "finalize", "--json")))
	})
}

func TestClusterFinalizeElsewhere(t *testing.T) {
	t.Parallel()
	onBrokers(t, func(t *testing.T, brokers string) {
		require.Contains(t, failLeat(t, exitFailed, "cluster", "finalize", "--brokers", brokers), "hint: only a leat cluster")
	})
}

// Such a node raises the version to the latest that it knows, and reports success.
func TestClusterFinalizeThroughEarlierRelease(t *testing.T) {
	t.Parallel()
	p := kafkatest.NewProxy(t, oneNode(t).addr)
	p.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		if described, ok := resp.(*kmsg.DescribeConfigsResponse); ok {
			described.Resources[0].Configs[0].Value = new("9")
		}
	})
	require.Contains(t, failLeat(t, exitFailed, "cluster", "finalize", "--brokers", p.Addr()), "not finalized: the metadata version is 9 of")
}
