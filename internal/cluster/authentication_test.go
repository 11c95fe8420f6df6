package cluster_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// Node 1 is the first with authentication. It has stored the secret, but has yet to declare itself when node 2 starts.
func TestNodeThatStartsBeforeTheFirstDeclarationFollowsIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, 3), kafkatest.Context(t)
		require.NoError(t, access.NewBook(c.at(1)).MakeSecret(ctx))
		c.Restart(2)
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()[1]), kgo.Dialer(c.Dial))
		require.NoError(t, err)
		defer client.Close()
		request := func() error {
			_, err := client.SeedBrokers()[0].Request(ctx, kmsg.NewPtrMetadataRequest())
			return err
		}
		require.NoError(t, request(), "no node requires authentication yet")

		require.NoError(t, c.at(1).Parts.Declarations.Declare(ctx, access.Authentication{Mode: access.AuthAccess, Policy: "{}"}, true))
		require.NoError(t, c.at(2).RefreshConfigs(ctx))
		synctest.Wait()
		require.Error(t, request(), "on the earlier connection")
		require.Error(t, request(), "on a new one")
		c.Restart(2)
		require.Error(t, request(), "from the start")
	})
}
