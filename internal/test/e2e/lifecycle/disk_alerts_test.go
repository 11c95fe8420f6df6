package lifecycle

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestStandaloneAlertsReportFullDiskAndCorruption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		disk.SetCapacity(64 << 20)
		cfg := leat.Config{Dir: "log", AutoCreateTopics: true}
		seam.Of(&cfg).FS = disk.FS()
		l := fixture.Open(t, cfg)
		fixture.Produce(t, l, "t", 0, "needle-in-here")
		require.NoError(t, fixture.Store(l).Flush())

		disk.SetCapacity(disk.Used() + 64<<10)
		time.Sleep(10 * time.Second)
		require.ErrorIs(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "t"}) }), leat.ErrDiskFull)
		require.Regexp(t, "is full", l.Alerts())
		disk.SetCapacity(64 << 20)
		time.Sleep(2 * time.Minute)
		require.Empty(t, l.Alerts(), "without a further write")

		require.NotZero(t, prepared(disk.Rot("log", []byte("needle-in-here"), ".log")))
		time.Sleep(20 * time.Minute)
		require.Regexp(t, "corrupt data", l.Alerts())

		require.NoError(t, l.Close())
		l = fixture.Open(t, cfg)
		time.Sleep(20 * time.Minute)
		require.Regexp(t, "corrupt data", l.Alerts(), "after a restart")
		scrubbed := fixture.Store(l).Metrics().ScrubbedBytes
		time.Sleep(20 * time.Minute)
		require.Equal(t, scrubbed, fixture.Store(l).Metrics().ScrubbedBytes, "one early pass is enough")
	})
}

func TestStandaloneAlertsReportFailedStorage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		cfg := leat.Config{Dir: "log"}
		seam.Of(&cfg).FS = disk.FS()
		l := prepared(leat.Open(t.Context(), cfg))
		defer l.Close() // repeats the failure
		disk.FailSync()
		require.ErrorIs(t, errOf(l.CreateTopic(t.Context(), "t", leat.TopicConfig{})), leat.ErrStorageFailed)
		require.Regexp(t, "have stopped.*reopen the log", l.Alerts())
	})
}
