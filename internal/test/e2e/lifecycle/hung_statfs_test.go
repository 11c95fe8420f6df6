package lifecycle

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// On a network file system, statfs needs the server. Every write waits for the measurement.
func TestHungStatfsIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var armed atomic.Bool
		disk, repaired := faultdisk.New(1), make(chan struct{})
		defer close(repaired)
		disk.SetCapacity(1 << 30)
		cfg := leat.Config{Dir: "log"}
		seam.Of(&cfg).FS = errorfs.Wrap(disk.FS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpGetDiskUsage && armed.Load() {
				<-repaired
			}
			return nil
		}))
		l := fixture.Open(t, cfg)
		time.Sleep(1500 * time.Millisecond) // until the measurement is stale
		armed.Store(true)
		var m leat.Metrics
		returnsWithin(t, 3*time.Second, func() { m = l.Metrics() })
		require.EqualValues(t, 1<<30, m.Storage.CapacityBytes)
		require.ErrorIs(t, l.Ready(t.Context()), leat.ErrNotReady)
	})
}
