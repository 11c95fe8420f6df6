package txn

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestIdleIDExpiresInAShortRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.init("idle")
		require.NoError(t, w.c.Close())
		time.Sleep(8 * 24 * time.Hour)
		w.start()
		w.show("idle") // loads the partition
		time.Sleep(time.Second)
		require.Equal(t, "TRANSACTIONAL_ID_NOT_FOUND", w.show("idle"))
	})
}
