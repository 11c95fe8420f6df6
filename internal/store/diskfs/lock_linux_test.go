package diskfs

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// A child process that is starting briefly shares its parent's open files.
func TestLockEndsWithCloseWhileInherited(t *testing.T) {
	name := filepath.Join(t.TempDir(), "LOCK")
	l, err := lock(name)
	require.NoError(t, err)
	inherited, err := unix.Dup(int(l.(openFile).f.Fd()))
	require.NoError(t, err)
	defer func() { require.NoError(t, unix.Close(inherited)) }()
	require.NoError(t, l.Close())
	l, err = lock(name)
	require.NoError(t, err)
	require.NoError(t, l.Close())
}

func TestLockWithoutOpenFileDescriptionLocks(t *testing.T) {
	name := filepath.Join(t.TempDir(), "LOCK")
	open := func() *os.File {
		f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o666)
		require.NoError(t, err)
		return f
	}
	first, second := open(), open()
	require.NoError(t, lockFileTwice(first))
	require.NoError(t, open().Close(), "drops the record lock")
	require.ErrorIs(t, lockFileTwice(second), syscall.EAGAIN)
	require.NoError(t, first.Close())
	require.NoError(t, lockFileTwice(second))
	require.NoError(t, second.Close())
}
