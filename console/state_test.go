package console

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// TestAutoRefreshQueriesOnlyAfterWrites checks that an automatic refresh queries the brokers only
// after a write, and within its share of the time.
func TestAutoRefreshQueriesOnlyAfterWrites(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
	require.NoError(t, err)
	c, err := New(log)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	p, err := log.NewProducer()
	require.NoError(t, err)
	store := func() {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("v")})
		require.NoError(t, err)
	}
	again := context.WithValue(t.Context(), refreshing{}, true)
	// look loads a snapshot as if the cached one had expired for a page load, and had taken took to
	// fetch.
	look := func(ctx context.Context, took time.Duration) *snapshot {
		if now := c.state.now; now != nil {
			old := *now
			old.At, old.took = old.At.Add(-2*freshness), took
			c.state.now = &old
		}
		s, err := c.loadSnapshot(ctx)
		require.NoError(t, err)
		return s
	}

	store()
	look(t.Context(), 0) // the first query for groups makes the Log write
	first := look(t.Context(), 0)
	require.EqualValues(t, 1, first.topics["t"].Records)
	same := look(again, 0)
	require.Equal(t, first.asked, same.asked, "nothing was stored")
	require.True(t, same.At.After(first.At))
	require.EqualValues(t, 1, same.topics["t"].Records)
	store()
	require.EqualValues(t, 2, look(again, 0).topics["t"].Records)
	store()
	require.EqualValues(t, 2, look(again, time.Hour).topics["t"].Records)
	require.EqualValues(t, 3, look(t.Context(), time.Hour).topics["t"].Records, "a page load shows the current state")
}

func TestPageWithoutTimeNamesNoCause(t *testing.T) {
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	p := asPageError(unreachable(expired, expired.Err()))
	require.Equal(t, "The brokers did not respond in time. Reload this page.", p.text+" "+p.todo)
}
