package store

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/procs"
)

// lockers are the ways in which another process may lock a directory.
var lockers = map[string]func(dir string) (io.Closer, error){
	"this version": func(dir string) (io.Closer, error) { return Open(db.Options{Dir: dir}) },
	// Earlier versions used only Pebble's lock.
	"an earlier version": func(dir string) (io.Closer, error) { return pebble.LockDirectory(dir, vfs.Default) },
}

// TestLockChild is the child process. It locks the directory, prints the result, and holds the lock
// until stdin is closed.
func TestLockChild(t *testing.T) {
	args := procs.TestArgs(t)
	how, dir := args[0], args[1]
	l, err := lockers[how](dir)
	switch {
	case err == nil:
		fmt.Println("locked")
		_, err = io.Copy(io.Discard, os.Stdin)
		require.NoError(t, errors.Join(err, l.Close()))
	case errors.Is(err, db.ErrLocked), errors.Is(err, syscall.EAGAIN):
		fmt.Println("refused")
	default:
		fmt.Println(err)
	}
}

// lockInChildProcess locks a directory from a child process and returns the child's output. release
// ends the child.
func lockInChildProcess(t *testing.T, how, dir string) (answer string, release func()) {
	t.Helper()
	child := procs.StartTest(t, "TestLockChild", how, dir)
	for answer = range child.Lines() {
		if !strings.HasPrefix(answer, "=== RUN") {
			break
		}
	}
	return answer, func() { require.NoError(t, child.End(t.Context())) }
}

// A program may read the files of its own Log, as a backup does.
func TestLockSurvivesReadingLockFile(t *testing.T) {
	for how := range lockers {
		t.Run(how, func(t *testing.T) {
			dir := t.TempDir()
			s, err := Open(db.Options{Dir: dir})
			require.NoError(t, err)
			files, err := filepath.Glob(filepath.Join(dir, "*"))
			require.NoError(t, err)
			require.Contains(t, files, filepath.Join(dir, "LOCK"))
			for _, name := range files {
				_, err := os.ReadFile(name)
				if filepath.Base(name) != "LOCK" { // unreadable on Windows
					require.NoError(t, err)
				}
			}
			answer, release := lockInChildProcess(t, how, dir)
			release()
			require.Equal(t, "refused", answer)
			_, err = Open(db.Options{Dir: dir})
			require.ErrorIs(t, err, db.ErrLocked, "in the same process")
			require.NoError(t, s.Update(func(tx *Tx) error { return tx.Set("a", nil) }), "the first is not disturbed")
			require.NoError(t, s.Close())

			answer, release = lockInChildProcess(t, how, dir)
			require.Equal(t, "locked", answer)
			_, err = Open(db.Options{Dir: dir})
			require.ErrorIs(t, err, db.ErrLocked)
			release()
			s, err = Open(db.Options{Dir: dir})
			require.NoError(t, err)
			require.NoError(t, s.Close())
		})
	}
}

func TestFileSystemWithoutLocks(t *testing.T) {
	for _, cause := range []syscall.Errno{syscall.ENOLCK, syscall.ENOTSUP, syscall.ENOSYS} {
		var f faults
		f.set(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpLock {
				return &os.PathError{Op: "lock", Path: op.Path, Err: cause}
			}
			return nil
		})
		_, err := Open(db.Options{Dir: "log", FS: f.wrap(vfs.NewMem())})
		require.ErrorIs(t, err, cause)
		require.NotErrorIs(t, err, db.ErrLocked)
		require.ErrorContains(t, err, "cannot lock files")
	}
}

// A process that waits for the lock opens the directory at once.
func TestCloseReleasesLockLast(t *testing.T) {
	var f faults
	disk := vfs.NewMem()
	s, err := Open(db.Options{Dir: "log", FS: f.wrap(disk)})
	require.NoError(t, err)
	f.set(func(op errorfs.Op) error {
		if lock, err := db.LockDir(disk, "log"); err == nil {
			t.Errorf("%s is accessed without the lock", op.Path)
			return lock.Close()
		}
		return nil
	})
	require.NoError(t, s.Close())
	lock, err := db.LockDir(disk, "log")
	require.NoError(t, err)
	require.NoError(t, lock.Close())
}
