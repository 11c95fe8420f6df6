package remote

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/leattest"
)

// The first machine creates a Log, and the second restores it.
func TestProgramsLogFileIsNotAStore(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		for i := range 2 {
			m := newMachine(t, b, "a")
			require.NoError(t, m.disk.FS().MkdirAll(dataDir, 0o700))
			f, err := m.disk.FS().Create(dataDir+"/app.log", vfs.WriteCategoryUnspecified)
			require.NoError(t, err)
			require.NoError(t, f.Close())
			require.EqualValues(t, i+1, fill(t, m.start().Log, "s", 1, 10))
			m.stop()
			_, err = m.disk.FS().Stat(dataDir + "/app.log")
			require.NoError(t, err)
		}
	})
}
