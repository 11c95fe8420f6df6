//go:build linux

package power

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/leatlog/leat/internal/test/procs"
)

// insideEnv is set in the process that has a private mount namespace.
const insideEnv = "LEAT_TEST_MOUNTS"

// TestMain runs the tests in a private mount namespace if permitted, so that the mounts disappear
// when the process exits.
func TestMain(m *testing.M) {
	procs.Main(map[string]func(*procs.Child) error{"node": runNode, "map": writeMapped})
	if os.Getenv(insideEnv) == "" {
		runtime.LockOSThread() // Pdeathsig fires when the parent thread exits
		cmd := exec.Command(os.Args[0], os.Args[1:]...)
		cmd.Env = append(os.Environ(), insideEnv+"=1")
		cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
		if err := cmd.Start(); err == nil {
			_ = cmd.Wait() // the exit code carries the result
			os.Exit(cmd.ProcessState.ExitCode())
		}
	}
	os.Exit(m.Run())
}

// newDisk returns a disk and its directory, or skips the test if FUSE is unavailable.
func newDisk(t *testing.T, seed uint64) (*Disk, string) {
	t.Helper()
	dir := t.TempDir()
	d, err := NewDisk(t.Context(), dir, seed)
	if errors.Is(err, ErrNoFUSE) {
		t.Skip(err)
	}
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	return d, dir
}

// noProgram is a no-op Program.
type noProgram struct{}

func (noProgram) Kill() error                { return nil }
func (noProgram) Wait(context.Context) error { return nil }

func write(t *testing.T, path, content string, flags int, sync bool) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY|flags, 0o600)
	require.NoError(t, err)
	_, err = f.WriteString(content)
	require.NoError(t, err)
	if sync {
		require.NoError(t, f.Sync())
	}
	require.NoError(t, f.Close())
}

func syncPath(t *testing.T, path string) {
	t.Helper()
	f, err := os.Open(path)
	require.NoError(t, err)
	require.NoError(t, f.Sync())
	require.NoError(t, f.Close())
}

// tree maps the paths below root to their file contents, or to "/" for directories.
func tree(t *testing.T, root string) map[string]string {
	t.Helper()
	all := make(map[string]string)
	require.NoError(t, filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		name := strings.TrimPrefix(path, root)
		switch {
		case err != nil || name == "":
			return err
		case e.IsDir():
			all[name] = "/"
			return nil
		}
		data, err := os.ReadFile(path)
		all[name] = string(data)
		return err
	}))
	return all
}

// TestDiskLosesUnsyncedChanges checks the worst-case state after a power loss, for operations that POSIX does and does
// not make durable. Each case starts with a synced directory holding a synced file f with the
// content "old".
func TestDiskLosesUnsyncedChanges(t *testing.T) {
	for _, test := range []struct {
		name string
		do   func(t *testing.T, dir string)
		want map[string]string
	}{
		{"a write", func(t *testing.T, dir string) { write(t, dir+"/f", "new", 0, false) }, map[string]string{"/f": "old"}},
		{"a synced write", func(t *testing.T, dir string) { write(t, dir+"/f", "new", 0, true) }, map[string]string{"/f": "new"}},
		{"fdatasync persists the length", func(t *testing.T, dir string) {
			f, err := os.OpenFile(dir+"/f", os.O_WRONLY|os.O_APPEND, 0)
			require.NoError(t, err)
			_, err = f.WriteString("er")
			require.NoError(t, err)
			require.NoError(t, unix.Fdatasync(int(f.Fd())))
			require.NoError(t, f.Close())
		}, map[string]string{"/f": "older"}},
		{"synced file, unsynced directory entry", func(t *testing.T, dir string) { write(t, dir+"/g", "new", os.O_CREATE, true) }, map[string]string{"/f": "old"}},
		{"synced directory entry, unsynced file", func(t *testing.T, dir string) {
			write(t, dir+"/g", "new", os.O_CREATE, false)
			syncPath(t, dir)
		}, map[string]string{"/f": "old", "/g": ""}},
		{"synced file and directory entry", func(t *testing.T, dir string) {
			write(t, dir+"/g", "new", os.O_CREATE, true)
			syncPath(t, dir)
		}, map[string]string{"/f": "old", "/g": "new"}},
		{"synced directory, unsynced parent", func(t *testing.T, dir string) {
			require.NoError(t, os.Mkdir(dir+"/d", 0o700))
			write(t, dir+"/d/g", "new", os.O_CREATE, true)
			syncPath(t, dir+"/d")
		}, map[string]string{"/f": "old"}},
		{"rename over a file", func(t *testing.T, dir string) {
			write(t, dir+"/g", "new", os.O_CREATE, true)
			require.NoError(t, os.Rename(dir+"/g", dir+"/f"))
		}, map[string]string{"/f": "old"}},
		{"rename over a file, synced", func(t *testing.T, dir string) {
			write(t, dir+"/g", "new", os.O_CREATE, true)
			require.NoError(t, os.Rename(dir+"/g", dir+"/f"))
			syncPath(t, dir)
		}, map[string]string{"/f": "new"}},
		{"rename into a directory that is synced", func(t *testing.T, dir string) {
			require.NoError(t, os.Mkdir(dir+"/d", 0o700))
			syncPath(t, dir)
			require.NoError(t, os.Rename(dir+"/f", dir+"/d/f"))
			syncPath(t, dir+"/d")
		}, map[string]string{"/d": "/", "/d/f": "old"}},
		{"remove", func(t *testing.T, dir string) { require.NoError(t, os.Remove(dir+"/f")) }, map[string]string{"/f": "old"}},
		{"remove, synced", func(t *testing.T, dir string) {
			require.NoError(t, os.Remove(dir+"/f"))
			syncPath(t, dir)
		}, map[string]string{}},
		{"truncate", func(t *testing.T, dir string) { require.NoError(t, os.Truncate(dir+"/f", 1)) }, map[string]string{"/f": "old"}},
		{"append after truncate", func(t *testing.T, dir string) {
			require.NoError(t, os.Truncate(dir+"/f", 1))
			write(t, dir+"/f", "n", os.O_APPEND, false)
		}, map[string]string{"/f": "old"}},
		{"append after truncate, synced", func(t *testing.T, dir string) {
			require.NoError(t, os.Truncate(dir+"/f", 1))
			write(t, dir+"/f", "n", os.O_APPEND, true)
		}, map[string]string{"/f": "on"}},
		{"a hole after truncate", func(t *testing.T, dir string) {
			require.NoError(t, os.Truncate(dir+"/f", 1))
			require.NoError(t, os.Truncate(dir+"/f", 3))
			syncPath(t, dir+"/f")
		}, map[string]string{"/f": "o\x00\x00"}},
		{"hard links", func(t *testing.T, dir string) {
			require.NoError(t, os.Link(dir+"/f", dir+"/g"))
			syncPath(t, dir)
			require.NoError(t, os.Link(dir+"/f", dir+"/h"))
			write(t, dir+"/h", "new", 0, true)
		}, map[string]string{"/f": "new", "/g": "new"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			d, root := newDisk(t, 1)
			dir := root + "/top"
			require.NoError(t, os.Mkdir(dir, 0o700))
			write(t, dir+"/f", "old", os.O_CREATE, true)
			syncPath(t, dir)
			syncPath(t, root)
			test.do(t, dir)
			require.NoError(t, d.Lose(t.Context(), noProgram{}, 0))
			require.Equal(t, test.want, tree(t, dir))
		})
	}
}

// writeMapped is a child that modifies a file through mmap, syncs it, and modifies it again.
func writeMapped(c *procs.Child) error {
	f, err := os.OpenFile(c.Args[0], os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	memory, err := unix.Mmap(int(f.Fd()), 0, 3, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	copy(memory, "new")
	if err := unix.Msync(memory, unix.MS_SYNC); err != nil {
		return err
	}
	copy(memory, "xxx")
	if err := c.Say("written"); err != nil {
		return err
	}
	for range c.Lines { // block until killed
	}
	return nil
}

// TestDiskLosesUnsyncedMmapWrites maps the file in a child process, because this process serves it.
func TestDiskLosesUnsyncedMmapWrites(t *testing.T) {
	d, dir := newDisk(t, 1)
	write(t, dir+"/f", "old", os.O_CREATE, true)
	syncPath(t, dir)
	p := procs.Start(t, "map", dir+"/f")
	line, err := p.Line(t.Context())
	require.NoError(t, err)
	require.Equal(t, "written", line)
	require.NoError(t, d.Lose(t.Context(), p, 0))
	require.Equal(t, map[string]string{"/f": "new"}, tree(t, dir))
}
