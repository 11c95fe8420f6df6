//go:build unix

package dirsocket

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func listen(t *testing.T, dir string, name Name) net.Listener {
	require.NoError(t, os.MkdirAll(dir, 0o755))
	ln, err := Listen(dir, name)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, ln.Close()) })
	return ln
}

func connect(t *testing.T, dir string) error {
	c, err := Dial(t.Context(), dir, Addr)
	if err != nil {
		return err
	}
	return c.Close()
}

func TestStaleSocket(t *testing.T) {
	for _, name := range []string{"d", strings.Repeat("d", 200)} {
		dir := filepath.Join(t.TempDir(), name)
		require.NoError(t, os.Mkdir(dir, 0o755))
		crashed, err := Listen(dir, Kafka)
		require.NoError(t, err)
		require.NoError(t, crashed.(*listener).UnixListener.Close())
		require.ErrorContains(t, connect(t, dir), dir)
		run := filepath.Join(dir, Dir)
		require.NoError(t, os.Chmod(run, 0o777))

		ln := listen(t, dir, Kafka)
		require.NoError(t, connect(t, dir))
		for path, want := range map[string]fs.FileMode{run: 0o700, ln.Addr().String(): 0o600} {
			info, err := os.Stat(path)
			require.NoError(t, err)
			require.Equal(t, want, info.Mode().Perm())
		}
		require.NoError(t, ln.Close())
		require.NoDirExists(t, run)
		require.ErrorIs(t, connect(t, dir), fs.ErrNotExist)
	}
}

func TestLongPathThroughLink(t *testing.T) {
	ln := listen(t, filepath.Join(t.TempDir(), strings.Repeat("d", 200)), Kafka)
	var tmp string
	require.NoError(t, throughLink(ln.Addr().String(), func(short string) error {
		tmp = filepath.Dir(filepath.Dir(short))
		c, err := net.Dial("unix", short)
		require.NoError(t, err)
		return c.Close()
	}))
	require.NoDirExists(t, tmp)
}

func TestCloseSparesSocketOfReplacedDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	old := listen(t, dir, Kafka)
	require.NoError(t, os.Rename(dir, dir+".old"))
	listen(t, dir, Kafka)
	require.NoError(t, old.Close())
	require.NoError(t, connect(t, dir))
}

func TestListenRejectsLinkedDirectory(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Symlink(t.TempDir(), filepath.Join(dir, Dir)))
	_, err := Listen(dir, Kafka)
	require.ErrorContains(t, err, "must be a directory")
}

func TestRelay(t *testing.T) {
	dir := t.TempDir()
	ln := listen(t, dir, Nodes)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ours, node := net.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- Relay(ctx, ln, func(_ context.Context, addr string) (net.Conn, error) {
			if addr != "node" {
				return nil, errors.New("no such\nnode")
			}
			return ours, nil
		})
	}()
	silent, err := dial(ctx, dir, Nodes)
	require.NoError(t, err)
	defer silent.Close()
	for range relayedMax {
		_, err = Dial(ctx, dir, "other")
		require.ErrorContains(t, err, "no such; node")
	}
	_, err = Dial(ctx, dir, strings.Repeat("x", lineBytesMax))
	require.Error(t, err)

	c, err := Dial(ctx, dir, "node")
	require.NoError(t, err)
	defer c.Close()
	for _, ends := range [][2]net.Conn{{c, node}, {node, c}} {
		_, err = io.WriteString(ends[0], "ping\n")
		require.NoError(t, err)
		line, err := readLine(ctx, ends[1])
		require.NoError(t, err)
		require.Equal(t, "ping", line)
	}
	cancel()
	require.NoError(t, <-ended)
	_, err = readLine(t.Context(), node)
	require.ErrorIs(t, err, io.EOF)
}

type failingListener struct {
	net.Listener
	failures int
}

func (l *failingListener) Accept() (net.Conn, error) {
	if l.failures--; l.failures >= 0 {
		return nil, syscall.EMFILE
	}
	return l.Listener.Accept()
}

func TestRelayLogsFailedAcceptsOnce(t *testing.T) {
	dir, logged := t.TempDir(), new(strings.Builder)
	ln := LogFailures(&failingListener{listen(t, dir, Nodes), 2}, slog.New(slog.NewTextHandler(logged, nil)))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		ended <- Relay(ctx, ln, func(context.Context, string) (net.Conn, error) { return nil, errors.New("no such node") })
	}()
	_, err := Dial(ctx, dir, "node")
	require.ErrorContains(t, err, "no such node")
	cancel()
	require.NoError(t, <-ended)
	require.Regexp(t, `^.*WARN.*accept failed.*nodes.sock.*too many open files.*\n.*accepting connections again.*\n$`, logged.String())
}
