package merged

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/replication/replicationtest"
)

// A deadline that suffices for one commit, but not for two, is met whatever happens to a concurrent call.
func TestShortDeadlineIsMetBesideAFailingCall(t *testing.T) {
	for _, failure := range []string{"conflict", "deadline"} {
		t.Run(failure, func(t *testing.T) {
			inCluster(t, func(t *testing.T, w *world) {
				w.connect()
				w.cluster.SlowAll(replicationtest.Link{Latency: 10 * time.Millisecond})
				stale, resume := w.blocked("stale", w.add("k", 1))
				single := w.start(t.Context(), "single", w.add("k", 1))
				require.NoError(t, single.wait())
				within := func(percent time.Duration, name string) *call {
					ctx, cancel := context.WithTimeout(t.Context(), single.took*percent/100)
					t.Cleanup(cancel)
					return w.start(ctx, name, w.add(name, 1))
				}
				short := within(150, "short")
				if failure == "deadline" {
					require.ErrorIs(t, within(90, "late").wait(), context.DeadlineExceeded)
					short.done.Wait()
				}
				resume()
				require.NoError(t, stale.wait())
				w.requireUndisturbed([]*call{short})

				before := w.log.Metrics().MergedUpdates
				w.requireUndisturbed([]*call{within(1000, "a"), within(1000, "b")})
				require.Equal(t, before+2, w.log.Metrics().MergedUpdates, "calls with enough time are not merged")
			})
		})
	}
}
