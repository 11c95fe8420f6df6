package remote

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

func TestSecondRepairDoesNotReuseTheCorruptObject(t *testing.T) {
	for _, lost := range []string{"copy", "part", "copy of a part", "manifest", "manifest with parts"} {
		t.Run(lost, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m, link := withLargeFile(t, b, 1)
				m.remote.Retention = 1000 * time.Hour // the corrupt one stays
				blobs := func() []string {
					return slices.DeleteFunc(names(t, b, "files/"), func(name string) bool { return !strings.Contains(name, ".blob-900") })
				}
				awaitRepair := func() {
					for before, began := m.Metrics().Remote.VerifyErrors, time.Now(); m.Metrics().Remote.VerifyErrors == before; time.Sleep(time.Hour) {
						require.Less(t, time.Since(began), 100*time.Hour, "%v", blobs())
					}
					require.NoError(t, m.waitBackup(time.Hour))
					require.EqualValues(t, 1, restoredEnd(t, b, time.Time{}))
				}
				if lost == "copy of a part" {
					link.set(8000, time.Minute)
				}
				m.start()
				time.Sleep(5*time.Hour + 30*time.Minute) // the store moves the record to a blob file
				if strings.Contains(lost, "part") {
					link.set(8000, time.Minute)
				}
				old := blobs()
				damage(t, b, old[1%len(old)], false)
				awaitRepair()

				victims := slices.DeleteFunc(blobs(), func(name string) bool { return slices.Contains(old, name) })
				if strings.HasPrefix(lost, "manifest") {
					victims = names(t, b, "snapshots/")
				}
				damage(t, b, victims[len(victims)-1], true)
				awaitRepair()
				restored := newMachine(t, b, "copy")
				require.NoError(t, archive.Restore(t.Context(), b, archive.Target{FS: restored.disk.FS(), Dir: dataDir, Keys: testenv.Keys(), Strict: true,
					Progress: func(archive.Progress) {}}, time.Time{}), "without an older snapshot")
			})
		})
	}
}
