package lifecycle

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

func TestLogWithoutDescriptorsIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, disk := openOnFaultDisk(t, leat.Config{})
		disk.LackFiles()
		for range 2 {
			began := time.Now()
			require.ErrorIs(t, l.Ready(t.Context()), leat.ErrNotReady)
			require.Less(t, time.Since(began), 4*time.Second)
			require.Len(t, l.Alerts(), 1)
		}
		disk.Repair()
		require.NoError(t, l.Ready(t.Context()))
		require.Empty(t, l.Alerts())
	})
}
