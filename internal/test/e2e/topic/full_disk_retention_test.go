package topic

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

// The copies of retried jobs leave no space for a compaction. Retention must not wait for that
// compaction, because only retention can free the space.
func TestRetentionRunsWhileCompactionsLackSpace(t *testing.T) {
	testenv.SkipUnderRace(t, "takes over ten minutes, because Pebble then overwrites each value that it has read")
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		disk.SetCapacity(24 << 20)
		var cfg leat.Config
		cfg.Dir, seam.Of(&cfg).FS = "/leat", disk.FS()
		l := fixture.Open(t, cfg)
		fixture.CreateTopic(t, l, "jobs", leat.TopicConfig{Retention: time.Hour})
		logs := fixture.CreateTopic(t, l, "logs", leat.TopicConfig{Retention: 100 * time.Minute})
		w, err := l.NewWorker(t.Context(), "q", []string{"jobs"})
		require.NoError(t, err)
		require.NoError(t, w.Close())
		p, err := l.NewProducer()
		require.NoError(t, err)
		send := func(topic string, n int) error {
			rs := make([]leat.Record, n)
			for i := range rs {
				rs[i] = leat.Record{Topic: topic, Value: make([]byte, 30_000)}
				rand.Read(rs[i].Value)
			}
			time.Sleep(time.Millisecond)
			return fixture.OnlyError(p.ProduceSync(t.Context(), rs...))
		}
		for range 300 {
			require.NoError(t, send("logs", 1))
		}
		for err == nil {
			err = send("jobs", 4)
		}
		require.ErrorIs(t, err, leat.ErrDiskFull)

		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		err = l.Work(ctx, "q", []string{"jobs"}, func(_ context.Context, j *leat.Job) error {
			if j.Attempt < 3 {
				return errors.New("failed")
			}
			return nil
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, [2]leat.Offset{300, 300}, fixture.Bounds(t, logs, 0))
	})
}
