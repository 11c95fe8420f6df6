package replicas

import (
	"errors"
	"log/slog"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster/core"
)

func TestSaveFloorsRetriesAFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock := base.SystemClock{}
		c := &core.Core{Ctx: t.Context(), Clock: clock, Faults: statelog.New(slog.New(slog.DiscardHandler), clock)}
		mgr := &Manager{core: c, adopted: make(chan struct{}, 1)}
		repaired, writes := time.Now().Add(time.Minute), make(chan map[string][]uint64, 1000)
		t.Cleanup(mgr.Wait)
		mgr.tasks.Go(func() {
			mgr.saveFloors(func(changes map[string][]uint64) error {
				if time.Now().Before(repaired) {
					return errors.New("write failed")
				}
				writes <- maps.Clone(changes)
				return nil
			})
		})
		for term, topic := range []string{"twice", "once", "twice"} {
			c.Floors.Deleted(topic, []uint64{uint64(term)})
			base.Signal(mgr.adopted)
			synctest.Wait()
		}
		time.Sleep(2 * time.Minute)
		require.Len(t, writes, 1)
		require.Equal(t, map[string][]uint64{"once": {1}, "twice": {2}}, <-writes)
		base.Signal(mgr.adopted)
		synctest.Wait()
		require.Empty(t, writes, "stored terms were written again")
	})
}
