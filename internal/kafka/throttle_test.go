package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// Nodes are never throttled. They are identified by their identity with authentication, and
// otherwise by client ID.
func TestNodesHaveNoQuotas(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	c := &conn{server: &Server{backend: fc.nodes[1]}}
	c.client.ID = access.NodeClient + "2"
	require.True(t, c.isNode())
	c.server.opts.Access = &access.Policy{}
	require.False(t, c.isNode())
	c.identity.Store(&access.Identity{Node: true})
	require.True(t, c.isNode())
	c.client.ID = "app"
	c.server.opts.Access = nil
	require.False(t, c.isNode())
}

// Quota accounting has no overhead if no quotas are set.
func TestNoQuotasNoOverhead(t *testing.T) {
	c := &conn{server: &Server{backend: newFakeCluster(t, Limits{}).nodes[0]}}
	r := &request{api: findAPI(int16(kmsg.Produce)), version: 9}
	require.Zero(t, testing.AllocsPerRun(100, func() {
		c.beginUse(r)
		c.endProduce(r, -1, &frame{})
		require.NoError(t, c.waitThrottle())
	}))
	require.Nil(t, c.use.quotas)
}
