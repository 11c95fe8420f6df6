package records

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

// Every record produced during or after Close gets exactly one callback.
func TestProduceConcurrentWithClose(t *testing.T) {
	t.Parallel()
	for range testenv.Size(30, 300) {
		l := fixture.Open(t, leat.Config{})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		p, err := l.NewProducer()
		require.NoError(t, err)
		var produced, reported atomic.Int64
		var wg sync.WaitGroup
		for range 4 {
			wg.Go(func() {
				for range 200 {
					produced.Add(1)
					p.Produce(context.Background(), leat.Record{Topic: "t"}, func(leat.RecordMetadata, error) { reported.Add(1) })
				}
			})
		}
		require.NoError(t, p.Close())
		wg.Wait()
		require.NoError(t, p.Close(), "which waits for the callbacks that came later")
		require.NoError(t, l.Close())
		require.Equal(t, produced.Load(), reported.Load())
	}
}
