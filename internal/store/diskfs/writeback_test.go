package diskfs

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWriteBackLosesNoError(t *testing.T) {
	for _, code := range []error{syscall.EIO, syscall.ENOSPC, syscall.ENOSYS, syscall.EPERM, syscall.EINVAL, syscall.EINTR} {
		var result error
		syncRange := func(int64, int64, int) error { return result }
		supported := newWriteBack(syncRange)
		result = code
		require.Equal(t, code, supported.Continue(1))
		require.Equal(t, code, supported.Start(0, 1))

		unsupported := newWriteBack(syncRange)
		require.NoError(t, unsupported.Continue(1), "the call has failed before any write")
		require.NoError(t, unsupported.Start(0, 1))
	}
}
