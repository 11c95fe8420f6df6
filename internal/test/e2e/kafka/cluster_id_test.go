package kafka

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestMetadataWithHungDisk(t *testing.T) {
	open := func(t *testing.T, d *faultdisk.Disk) (*leat.Log, connection) {
		config := leat.Config{Dir: "log"}
		seam.Of(&config).FS = d.FS()
		log, err := leat.Open(t.Context(), config)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, log.Close()) })
		addr, dial := leattest.ServeKafkaInMemory(t, log)
		nc, err := dial(t.Context(), "tcp", addr)
		require.NoError(t, err)
		return log, connection{kafkatest.Wrap(t, nc), t}
	}
	for _, state := range []string{"new", "stored", "reopened"} {
		t.Run(state, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, id := faultdisk.New(1), ""
				log, c := open(t, d)
				if state != "new" {
					id = *c.metadata().ClusterID
				}
				if state == "reopened" {
					require.NoError(t, log.Close())
					log, c = open(t, d)
				}
				d.HangSync()
				defer d.Repair()
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err := log.CreateTopic(ctx, "t", leat.TopicConfig{})
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.Equal(t, id, *c.metadata().ClusterID)
				d.Repair()
				require.NotEmpty(t, *c.metadata().ClusterID)
			})
		})
	}
}
