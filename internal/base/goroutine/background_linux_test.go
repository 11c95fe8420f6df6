package goroutine

import (
	"io"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInBackgroundKeepsProcessPriority(t *testing.T) {
	before, err := syscall.Getpriority(syscall.PRIO_PROCESS, syscall.Getpid())
	require.NoError(t, err)
	for range 1000 { // some calls start on the main thread
		require.ErrorIs(t, InBackground(func() error { return io.EOF }), io.EOF)
	}
	after, err := syscall.Getpriority(syscall.PRIO_PROCESS, syscall.Getpid())
	require.NoError(t, err)
	require.Equal(t, before, after)
}
