package vlog

import (
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"
)

// TestValueLogStaysFailed checks that nothing is reported durable after an error, even to callers
// that did not see it. Data may be lost after a failed fsync even if the next succeeds, and the
// file's end is unknown after a failed write.
func TestValueLogStaysFailed(t *testing.T) {
	const fileBytes = 256 << 10
	batch := make([]byte, fileBytes/2)
	write := func(l *Log) error { _, err := l.Write(batch); return err }
	for name, do := range map[string]func(l *Log) error{
		"write":                write,
		"fsync":                (*Log).Sync,
		"fsync of a full file": func(l *Log) error { return errors.Join(write(l), write(l)) },
	} {
		t.Run(name, func(t *testing.T) {
			var armed atomic.Bool
			fsys := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo
				if strings.HasSuffix(op.Path, Suffix) && isSync == strings.HasPrefix(name, "fsync") && armed.CompareAndSwap(true, false) {
					return syscall.EIO
				}
				return nil
			}))
			l, err := Open(fsys, "log", fileBytes, slog.New(slog.DiscardHandler))
			require.NoError(t, err)
			require.NoError(t, write(l))
			armed.Store(true)
			require.ErrorIs(t, do(l), syscall.EIO)
			require.ErrorIs(t, l.Sync(), syscall.EIO, "of what was written before")
			require.ErrorIs(t, write(l), syscall.EIO)
			require.ErrorIs(t, l.Sync(), syscall.EIO)
			require.ErrorIs(t, l.Close(), syscall.EIO)
		})
	}
}
