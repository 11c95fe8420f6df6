package topic

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// A time that overflows Unix milliseconds is rejected, not stored as a different time.
func TestTimestampsBeyondMilliseconds(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{MessageTimestampAfterMax: leat.Forever})
	p, err := l.NewProducer()
	require.NoError(t, err)
	for _, at := range []time.Time{time.Unix(math.MaxInt64/1000+1, 0), time.Unix(1<<60, 0), time.Unix(3*(math.MaxInt64/1000)-500, 0), time.Unix(-1<<60, 0)} {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Timestamp: at})
		require.ErrorIs(t, err, leat.ErrInvalidRecord, at.Unix())
	}
	last := time.UnixMilli(math.MaxInt64)
	m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Timestamp: last})
	require.NoError(t, err)
	require.True(t, last.Equal(m[0].Timestamp))
}

// A nil context is an ordinary error.
func TestNilContext(t *testing.T) {
	var none context.Context
	_, err := leat.Open(none, leat.Config{InMemory: true})
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	l := fixture.Open(t, leat.Config{})
	_, err = l.CreateTopic(none, "t", leat.TopicConfig{})
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(none, leat.Record{Topic: "t"})
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	_, err = p.ProduceSync(none)
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	require.ErrorIs(t, p.Flush(none), leat.ErrInvalidConfig)
	c, err := l.NewConsumer()
	require.NoError(t, err)
	_, err = c.Poll(none, 1)
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
}
