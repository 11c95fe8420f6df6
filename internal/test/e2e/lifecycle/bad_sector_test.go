package lifecycle

import (
	"cmp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

// A worn disk, or a file system with checksums, returns an error instead of corrupt bytes.
func TestScrubReportsAndSkipsBadSector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var bad atomic.Value
		disk := faultdisk.New(1)
		cfg := leat.Config{Dir: "log", AutoCreateTopics: true}
		seam.Of(&cfg).FS = errorfs.Wrap(disk.FS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileReadAt && op.Path == bad.Load() {
				return syscall.EIO
			}
			return nil
		}))
		l := fixture.Open(t, cfg)
		value := string(testenv.Noise(2000))
		fixture.Produce(t, l, "first", 0, value)
		require.NoError(t, fixture.Store(l).Flush())
		bySize := func(a, b string) int {
			return cmp.Compare(prepared(disk.FS().Stat(a)).Size(), prepared(disk.FS().Stat(b)).Size())
		}
		bad.Store(slices.MaxFunc(prepared(disk.Files("log", ".blob")), bySize)) // the smaller files have settings
		const behindBytes = 100_000
		fixture.Produce(t, l, "second", 0, strings.Repeat("v", behindBytes))

		time.Sleep(15 * time.Minute)
		require.Greater(t, fixture.Store(l).Metrics().ScrubbedBytes, int64(behindBytes))
		require.Contains(t, strings.Join(l.Alerts(), "\n"), syscall.EIO.Error())

		// Open reads the recorded file again, and gives up nothing that has become readable.
		bad.Store("")
		require.NoError(t, l.Close())
		l = fixture.Open(t, cfg)
		time.Sleep(15 * time.Minute)
		require.Empty(t, l.Alerts())
		require.Equal(t, []string{value}, fixture.CommittedValues(t, l, "first"))
	})
}

func TestScrubReportsBadSectorUnderItsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var bad atomic.Bool
		defer bad.Store(false)
		cfg := leat.Config{Dir: "log", AutoCreateTopics: true}
		seam.Of(&cfg).FS = errorfs.Wrap(faultdisk.New(1).FS(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".sst") && bad.Load() {
				return syscall.EIO
			}
			return nil
		}))
		l := fixture.Open(t, cfg)
		fixture.Produce(t, l, "t", 0, "v")
		require.NoError(t, fixture.Store(l).Flush())
		time.Sleep(time.Second)
		bad.Store(true)
		time.Sleep(20 * time.Minute)
		require.Regexp(t, `corrupt data was found.*\.sst: `+syscall.EIO.Error(), l.Alerts())
	})
}
