package remote

import (
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// A checkpoint's links to a file cannot be removed while another program has the file open.
func TestBackupContinuesWhileFilesAreInUse(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.start().write(5, 4<<10)
		synctest.Wait()
		release := m.disk.Hold(dataDir, "")
		var end leat.Offset
		for range 2 {
			before := m.Metrics().Remote.Snapshots
			end = m.write(5, 4<<10)
			time.Sleep(3 * time.Hour)
			require.Greater(t, m.Metrics().Remote.Snapshots, before)
		}
		require.Equal(t, end, restoredEnd(t, b, time.Time{}))
		require.Contains(t, strings.Join(m.Alerts(), "\n"), "obsolete files cannot be removed")

		release()
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Empty(t, m.Alerts())
		_, err := m.disk.FS().Stat(dataDir + "/uploading")
		require.ErrorIs(t, err, fs.ErrNotExist)
	})
}
