package remote

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// flap gives a link 64 kbit/s, and an outage after each time that it is up.
func (m *machine) flap(l *thinLink, up, outage time.Duration) {
	l.set(8000, up+outage)
	m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error {
		if time.Since(time.Now().Truncate(up+outage)) < outage {
			return errDown
		}
		return nil
	})
}

// untiered returns a machine with segments of the real size, whose topic "s" has 1 MB in each partition, and is tiered in 10 minutes.
func untiered(t *testing.T, b *leattest.Bucket, partitions int) (*machine, *thinLink) {
	m, topic := keeper(t, b), allTiered
	seam.Of(&m.config).ApartBytes, topic.Partitions, topic.LocalRetention = 0, partitions, 10*time.Minute
	link := m.thinLink()
	fixture.CreateTopic(t, m.start().Log, "s", topic)
	p, err := m.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	defer p.Close()
	for i := range 20 * partitions {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "s", Partition: int32(i / 20), Value: value(leat.Offset(i%20), 50_000)})
		require.NoError(t, err)
	}
	require.NoError(t, m.WaitBackup(t.Context()))
	return m, link
}

func TestTieringCrossesBreakingLink(t *testing.T) {
	testenv.Sequential(t)
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, link := untiered(t, b, 4)
		m.flap(link, 55*time.Second, 15*time.Second)
		link.sent.Store(0)
		time.Sleep(2 * time.Hour)
		require.Greater(t, m.Metrics().Remote.TieredBytes, int64(4_000_000))
		require.Less(t, link.sent.Load(), int64(8_000_000))
		link.set(0, 0)
		m.kill()
		records := 0
		for r, err := range fixture.NewConsumer(t, m.start().Log, leat.Assign("s"), leat.StartAt(leat.Earliest)).RecordsToEnd(t.Context()) {
			require.NoError(t, err)
			require.Equal(t, value(r.Offset, 50_000), r.Value)
			records++
		}
		require.Equal(t, 80, records)
	})
}

func TestTieredReadCrossesOutages(t *testing.T) {
	for _, outage := range []time.Duration{15 * time.Second, 10 * time.Minute} {
		runInBubble(t, func(t *testing.T, b *leattest.Bucket) {
			m, link := untiered(t, b, 1)
			time.Sleep(11 * time.Minute)
			require.Len(t, names(t, b, "segments/"), 1)
			m.stop()
			require.NoError(t, m.start().WaitBackup(t.Context()))
			m.flap(link, time.Minute, outage)
			link.received.Store(0)
			for began := time.Now(); ; time.Sleep(5 * time.Second) {
				_, to, err := read(t.Context(), m.Log, "s")
				if err == nil {
					require.EqualValues(t, 20, to)
					break
				}
				require.ErrorIs(t, err, leat.ErrRemote)
				require.Less(t, time.Since(began), 50*time.Minute)
			}
			require.Less(t, link.received.Load(), int64(1_100_000))
		})
	}
}
