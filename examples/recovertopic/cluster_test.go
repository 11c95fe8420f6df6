package main

import (
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// A cluster has a lower limit on batches than a standalone Log.
func TestRecoveryIntoCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		restored, live := leattest.New(t), replicationtest.NewCluster(t, 3).Node(1)
		for log, value := range map[*leat.Log]string{restored: "old", live: "newer"} {
			_, err := log.CreateTopic(ctx, "orders", leat.TopicConfig{})
			require.NoError(t, err)
			_, err = write(ctx, log, "orders", leat.KeyPartitioner, each([]leat.Record{record("k", value)}), nil)
			require.NoError(t, err)
		}

		r := &recovery{restored: restored, live: live, topic: "orders", keepNewer: true, out: io.Discard}
		require.NoError(t, r.run(ctx))

		var values []string
		for rec, err := range read(ctx, live, "orders") {
			require.NoError(t, err)
			values = append(values, string(rec.Value))
		}
		require.Equal(t, []string{"old", "newer"}, values)
	})
}
