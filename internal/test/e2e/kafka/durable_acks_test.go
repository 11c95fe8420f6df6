package kafka

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestAcksOneWaitsForTheFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, config := faultdisk.New(1), leat.Config{Dir: "log"}
		seam.Of(&config).FS = disk.FS()
		log, err := leat.Open(t.Context(), config)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, log.Close()) })
		_, err = log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		addr, dial := leattest.ServeKafkaInMemory(t, log)
		p := kafkatest.Client(t, addr, kgo.Dialer(dial), kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
		produce := func() error { return p.ProduceSync(kafkatest.Context(t), &kgo.Record{Topic: "t"}).FirstErr() }
		require.NoError(t, produce())

		disk.HangSync()
		defer disk.Repair()
		acknowledged := make(chan error, 1)
		go func() { acknowledged <- produce() }()
		time.Sleep(time.Second)
		require.Empty(t, acknowledged)
		disk.Repair()
		require.NoError(t, <-acknowledged)
	})
}
