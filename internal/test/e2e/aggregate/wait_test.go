package aggregate

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// prompt is less than any timer that could stand in for a signal.
const prompt = 90 * time.Millisecond

// requireWaitsForAbort checks that wait returns only once an open transaction has been aborted, and then at once.
func requireWaitsForAbort(s *site, wait func() error) {
	end := s.beginTransaction(5)
	done := make(chan error, 1)
	go func() { done <- wait() }()
	time.Sleep(1234 * time.Millisecond)
	require.Empty(s, done)
	end(kgo.TryAbort)
	aborted := time.Now()
	require.NoError(s, <-done)
	require.Less(s, time.Since(aborted), prompt)
}

func TestSyncEndsWhenOnlyMarkersArrive(t *testing.T) {
	everywhere(t, func(s *site) {
		s.add(5)
		a := s.exact(s.open(config{Interval: time.Millisecond}), 1)
		requireWaitsForAbort(s, func() error { return s.syncError(a) })
		require.Equal(s, int64(5), s.count(a))

		time.Sleep(time.Second) // a reader can see a commit before its writer has counted it
		before := s.log.Metrics()
		time.Sleep(20 * time.Second)
		require.Equal(s, before.Update, s.log.Metrics().Update)
		lags, err := s.log.GroupLag(s.ctx, "totals.v1")
		require.NoError(s, err)
		require.Empty(s, lags)
	})
}

func TestSyncIncludesRecordsBeforeTheirFsync(t *testing.T) {
	standalone(t, func(s *site) {
		a := s.exact(s.open(config{}), 1)
		p, err := s.log.NewProducer(leat.WithAcks(leat.AcksLeader))
		require.NoError(s, err)
		require.NoError(s, fixture.OnlyError(p.ProduceSync(s.ctx, eventOf("c", event{}))))
		require.Equal(s, int64(1), s.count(a))
	}, leattest.WithConfig(func(c *leat.Config) { seam.Of(c).DelaySync = func() { time.Sleep(time.Second) } }))
}

// Records arrive while each batch is folded. They are no backlog, and must wait for the interval.
func TestRowIsWrittenOncePerInterval(t *testing.T) {
	standalone(t, func(s *site) {
		a := s.openWith(func(k key, t *total, r record) error {
			time.Sleep(23 * time.Microsecond)
			return foldOf(1)(k, t, r)
		}, config{Interval: time.Second})
		for range 1000 {
			s.produce(eventOf("c", event{}))
			time.Sleep(5 * time.Millisecond)
		}
		require.InDelta(s, 5*4, int64(fixture.Bounds(s, s.sync(a).Untyped().Topic(), 0)[1]), 4)
	})
}

func TestWriterOfAKilledNodeIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, quiet)
		first, second := newSite(t, c.Node(1)), newSite(t, c.Node(2))
		first.add(5)
		first.exact(first.open(config{}), 1)
		a := second.open(config{})
		c.Kill(1)
		killed := time.Now()
		second.add(5)
		second.exact(a, 1)
		require.Less(t, time.Since(killed), 15*time.Second)
	})
}

func TestWaitProcessedSeesTheWritesOfProcess(t *testing.T) {
	everywhere(t, func(s *site) {
		counts, err := leat.OpenTable(s.ctx, s.log, "counts", leat.StringCodec(), leat.IntCodec[int](), leat.TopicConfig{})
		require.NoError(s, err)
		wait := func() error { return s.log.WaitProcessed(s.ctx, "g", "events") }
		require.NoError(s, wait())
		s.add(10)
		short, cancel := context.WithTimeout(s.ctx, time.Second)
		defer cancel()
		require.ErrorContains(s, s.log.WaitProcessed(short, "g", "events"), `group "g" has not processed topic "events" partition 0 offset 0`)

		ctx, stop := context.WithCancel(s.ctx)
		var processing sync.WaitGroup
		defer processing.Wait()
		defer stop()
		processing.Go(func() {
			assert.ErrorIs(s, s.events.Process(ctx, "g", func(tx *leat.Tx, r record) error {
				time.Sleep(time.Duration(r.Value.Units) * time.Millisecond)
				n, _, err := counts.GetTx(tx, "")
				if err != nil {
					return err
				}
				return counts.PutTx(tx, "", n+1)
			}), context.Canceled)
		})
		require.NoError(s, wait())
		for i := range 5 {
			s.produce(eventOf("c", event{Units: 300}))
			began := time.Now()
			require.NoError(s, wait())
			require.InDelta(s, 300*time.Millisecond, time.Since(began), float64(prompt))
			n, _, err := counts.Get(s.ctx, "")
			require.NoError(s, err)
			require.Equal(s, 11+i, n)
		}
		requireWaitsForAbort(s, wait)
	})
}

func TestWaitProcessedEndsWithAnError(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(5)
		require.ErrorIs(s, s.log.WaitProcessed(s.ctx, "g"), leat.ErrInvalidConfig)
		require.ErrorIs(s, s.log.WaitProcessed(s.ctx, "g", "missing"), leat.ErrUnknownTopic)
		w, err := s.log.NewWorker(s.ctx, "q", []string{"events"})
		require.NoError(s, err)
		require.NoError(s, w.Close())
		require.ErrorContains(s, s.log.WaitProcessed(s.ctx, "q", "events"), "is a queue")

		time.AfterFunc(time.Second, func() { assert.NoError(s, s.log.DeleteTopic(s.ctx, "events")) })
		require.ErrorIs(s, s.log.WaitProcessed(s.ctx, "g", "events"), leat.ErrTopicDeleted)
		newSite(s.T, s.log).add(1)
		time.AfterFunc(time.Second, func() { assert.NoError(s, s.log.Close()) })
		require.ErrorIs(s, s.log.WaitProcessed(s.ctx, "g", "events"), leat.ErrClosed)
	})
}
