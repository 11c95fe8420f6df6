package lifecycle

import (
	"runtime"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// A Log that survived one collection would raise the heap goal, and each reopening would raise it further.
func TestFirstCollectionFreesClosedLog(t *testing.T) {
	var closed weak.Pointer[leat.Log]
	synctest.Test(t, func(t *testing.T) { // stopped timers end with the bubble
		l, err := leat.Open(t.Context(), leat.Config{InMemory: true, AutoCreateTopics: true})
		require.NoError(t, err)
		fixture.Produce(t, l, "t", 0, "value")
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "t"}) }))
		require.NoError(t, l.Close())
		closed = weak.Make(l)
	})
	runtime.GC()
	require.True(t, closed.Value() == nil, "the Log is still reachable")
}

func TestClosedLogKeepsNoBatches(t *testing.T) {
	l := fixture.Open(t, leat.Config{AutoCreateTopics: true})
	fixture.Produce(t, l, "t", 0, "value")
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	records, err := c.Poll(fixture.Context(t), 1)
	require.NoError(t, err)
	batch := weak.Make(&records[0].Value[0])
	require.NoError(t, l.Close())
	runtime.GC()
	require.Nil(t, batch.Value())
	runtime.KeepAlive(l)
}
