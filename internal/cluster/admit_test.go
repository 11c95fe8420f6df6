package cluster_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// A request to a remote coordinator may repeat a partition. An invalid one is not reported as transient.
func TestAdmitAtRemoteCoordinator(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2, leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{ShardsPerFactor: 1, ReplicationFactor: 1, DisableBalancing: true}
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := c.at(1).TransactionCoordinatorOf(ctx, "id")
		require.NoError(t, err)
		other := c.at(3 - c.Leader(engine.TransactionsTopic, 0))
		admit := func(partitions ...base.TopicPartition) error {
			return other.Admit(ctx, &txn.AddRequest{TransactionalID: "id", Partitions: partitions, TV2: true}, nil)
		}
		a, b := base.TopicPartition{Topic: "a"}, base.TopicPartition{Topic: "b"}
		require.ErrorIs(t, admit(a, b, a), txn.ErrIDMapping, "the coordinator's response")
		err = admit(base.TopicPartition{})
		require.ErrorIs(t, err, peer.ErrInvalidRequest)
		require.NotErrorIs(t, err, txn.ErrNotAvailable)
	})
}
