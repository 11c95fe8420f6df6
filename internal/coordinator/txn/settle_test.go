package txn

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// End waits for delayed markers, but no longer than Settle.
func TestEndWaitsForMarkers(t *testing.T) {
	for settle, want := range map[time.Duration]time.Duration{0: 0, markerBackoffMin / 2: markerBackoffMin / 2, time.Minute: markerBackoffMin} {
		t.Run(settle.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, nil)
				w.separate = true
				p := w.init("id")
				w.add("id", p, true, tps("t", 2)...)
				w.mu.Lock()
				first := w.steps + 2 // the write after the outcome
				w.fail = func(step int) fault { return map[int]fault{first: faultHalf}[step] }
				w.mu.Unlock()
				began := time.Now()
				next, err := w.c.End(t.Context(), EndRequest{TransactionalID: "id", Producer: p, Commit: true, TV2: true, Settle: settle})
				require.NoError(t, err)
				require.Equal(t, Producer{p.ID, p.Epoch + 1}, next)
				require.Equal(t, want, time.Since(began))
				if settle > markerBackoffMin {
					require.NotEmpty(t, w.marks(base.TopicPartition{Topic: "t", Partition: 1}))
					w.add("id", next, true, tps("t", 1)...) // succeeds immediately
				}
			})
		})
	}
}
