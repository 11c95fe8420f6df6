package tuning

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyRepeatedFailuresArePersistent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f failures
		for range 2 {
			f.add(syscall.EIO)
			time.Sleep(failuresPersistAfter)
			require.NoError(t, f.PersistentFailure(), "after one failure")
			f.add(syscall.EIO)
			require.ErrorIs(t, f.PersistentFailure(), syscall.EIO)
			time.Sleep(failuresEndAfter)
			require.NoError(t, f.PersistentFailure(), "long after the last failure")
		}
	})
}
