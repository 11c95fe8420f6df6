package inuse

import (
	"errors"
	"io"
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

type fixture struct {
	*Layer
	t       *testing.T
	openErr error // fails the next Open
}

// bubble runs a test with a Layer whose *.log files are disposable.
func bubble(t *testing.T, test func(t *testing.T, x *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		x := &fixture{t: t}
		disk := errorfs.Wrap(faultdisk.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) (err error) {
			if op.Kind == errorfs.OpOpen {
				err, x.openErr = x.openErr, nil
			}
			return err
		}))
		x.Layer = New(disk, Options{Wait: time.Minute, Disposable: func(path string) bool { return strings.HasSuffix(path, ".log") }})
		defer x.Stop()
		test(t, x)
	})
}

func (x *fixture) write(name string) {
	require.NoError(x.t, x.MkdirAll(x.PathDir(name), 0o755))
	f, err := x.Create(name, "")
	require.NoError(x.t, err)
	_, err = f.Write([]byte("data"))
	require.NoError(x.t, errors.Join(err, f.Close()))
}

// hold creates a file, and opens it like another program.
func (x *fixture) hold(name string) vfs.File {
	x.write(name)
	f, err := x.FS.Open(name)
	require.NoError(x.t, err)
	return f
}

func (x *fixture) exists(name string) bool {
	_, err := x.Stat(name)
	return err == nil
}

func TestLinkIsRemovedWhileReaderContinues(t *testing.T) {
	for _, reopening := range []error{nil, syscall.EMFILE} {
		bubble(t, func(t *testing.T, x *fixture) {
			x.write("d/staged")
			require.NoError(t, x.Link("d/staged", "live"))
			f, err := x.Open("live")
			require.NoError(t, err)
			_, err = f.Read(make([]byte, 1))
			x.openErr = reopening
			require.NoError(t, errors.Join(err, x.RemoveAll("d")))
			require.False(t, x.exists("d"))
			rest, err := io.ReadAll(f)
			require.NoError(t, err)
			require.Equal(t, "ata", string(rest))
			require.True(t, Is(x.Remove("live")), "the reader's own name stays")

			require.NoError(t, f.Close())
			_, err = f.ReadAt(rest, 0)
			require.ErrorIs(t, err, fs.ErrClosed)
			require.Empty(t, x.handles.readers)
		})
	}
}

func TestDisposableFilesAreRemovedLater(t *testing.T) {
	bubble(t, func(t *testing.T, x *fixture) {
		for range 2 { // the second round restarts the sweep
			removed, recycled, began := x.hold("1.log"), x.hold("2.log"), time.Now()
			f, err := x.ReuseForWrite("2.log", "3.log", "")
			require.NoError(t, err)
			require.NoError(t, errors.Join(f.Close(), x.Remove("1.log")))
			require.True(t, Is(x.Rename("3.log", "1.log")))
			require.Zero(t, time.Since(began))
			require.Empty(t, x.Alerts())

			time.Sleep(alertAge)
			require.Contains(t, x.Alerts()[0], "(2, such as 1.log)")
			require.NoError(t, errors.Join(removed.Close(), recycled.Close()))
			time.Sleep(2 * maxSweepDelay)
			require.False(t, x.exists("1.log") || x.exists("2.log"))
			require.Empty(t, x.Alerts())
		}
	})
}

func TestDiscardSparesNewFiles(t *testing.T) {
	for name, recreate := range map[string]func(x *fixture){
		"create": func(x *fixture) { x.write("d/f") },
		"link":   func(x *fixture) { require.NoError(x.t, errors.Join(x.Remove("d/f"), x.Link("e/f", "d/f"))) },
		"rename": func(x *fixture) { require.NoError(x.t, x.Rename("e/f", "d/f")) },
		"parent": func(x *fixture) { require.NoError(x.t, errors.Join(x.RemoveAll("d"), x.Rename("e", "d"))) },
	} {
		for _, discarded := range []string{"d", "d/f"} {
			bubble(t, func(t *testing.T, x *fixture) {
				x.write("e/f")
				f := x.hold("d/f")
				require.NoError(t, errors.Join(Discard(x.Layer, discarded), f.Close()))
				recreate(x)
				time.Sleep(2 * maxSweepDelay)
				require.True(t, x.exists("d/f"), "%s after discarding %s", name, discarded)
			})
		}
	}
}

func TestOtherOperationsWaitForLimitedTime(t *testing.T) {
	bubble(t, func(t *testing.T, x *fixture) {
		f := x.hold("d/f")
		time.AfterFunc(30*time.Second, func() { _ = f.Close() })
		require.NoError(t, x.Rename("d", "e"))

		x.openErr = sharingViolation
		own, err := x.Open("e/f")
		require.NoError(t, err)
		defer own.Close()
		for _, limit := range []time.Duration{time.Minute, shortWait} {
			began := time.Now()
			require.True(t, Is(x.RemoveAll("e")))
			require.WithinDuration(t, began.Add(limit), time.Now(), 2*maxPause)
			x.Stop()
		}
	})
}
