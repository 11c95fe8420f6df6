//go:build unix

package lifecycle

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

const serviceDirEnv = "LEAT_TEST_SERVICE_DIR"

// runService is the child process. It stores the path of each request.
func runService(t *testing.T, dir string) {
	ctx, stop := signal.NotifyContext(t.Context(), syscall.SIGTERM)
	defer stop()
	ln, err := net.FileListener(os.NewFile(3, "listener"))
	require.NoError(t, err)
	cfg := leat.Config{Dir: dir, AutoCreateTopics: true, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	require.NoError(t, serveShared(ctx, ln, cfg, func(l *leat.Log) http.Handler {
		p, err := l.NewProducer()
		require.NoError(t, err)
		var served atomic.Int64
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, err := p.ProduceSync(r.Context(), leat.Record{Topic: "t", Value: []byte(r.URL.Path)}); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			} else if served.Add(1) == 50 {
				cfg.Logger.Info("under load")
			}
		})
	}))
}

// sharedSocket returns a listening socket for child processes. Passing the result of TCPListener.File would make it blocking.
func sharedSocket(t *testing.T) (socket *os.File, addr string) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	raw, err := ln.(*net.TCPListener).SyscallConn()
	require.NoError(t, err)
	require.NoError(t, raw.Control(func(fd uintptr) {
		dup, err := syscall.Dup(int(fd))
		require.NoError(t, err)
		socket = os.NewFile(uintptr(dup), "listener")
	}))
	require.NoError(t, ln.Close())
	t.Cleanup(func() { require.NoError(t, socket.Close()) })
	return socket, ln.Addr().String()
}

func TestRedeployFailsNoRequest(t *testing.T) {
	if dir := os.Getenv(serviceDirEnv); dir != "" {
		runService(t, dir)
		return
	}
	dir := t.TempDir()
	socket, addr := sharedSocket(t)
	start := func() (*exec.Cmd, *fixture.LogBuffer) {
		cmd, out := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$"), new(fixture.LogBuffer)
		cmd.Env, cmd.ExtraFiles, cmd.Stdout, cmd.Stderr = append(os.Environ(), serviceDirEnv+"="+dir), []*os.File{socket}, out, out
		require.NoError(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() }) // it was killed, or has been awaited
		return cmd, out
	}

	var clients sync.WaitGroup
	defer clients.Wait()
	load, endLoad := context.WithCancel(t.Context())
	defer endLoad()
	acknowledged := make([][]string, 8)
	for i := range acknowledged {
		clients.Go(func() {
			c := &http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: i%2 == 0, MaxConnsPerHost: 1}}
			defer c.CloseIdleConnections()
			for n := 0; load.Err() == nil; n++ {
				path := fmt.Sprintf("/%d/%d", i, n)
				resp, err := c.Post("http://"+addr+path, "text/plain", io.NopCloser(strings.NewReader("cannot be resent")))
				if !assert.NoError(t, err) || !assert.NoError(t, resp.Body.Close()) || !assert.Equal(t, http.StatusOK, resp.StatusCode) {
					return
				}
				acknowledged[i] = append(acknowledged[i], path)
			}
		})
	}
	old, out := start()
	out.Await(t, "under load")
	for range 3 {
		next, out := start()
		out.Await(t, "waiting for the directory lock")
		require.NoError(t, old.Process.Signal(syscall.SIGTERM))
		require.NoError(t, old.Wait(), "%s", old.Stderr)
		out.Await(t, "under load")
		old = next
	}
	endLoad()
	clients.Wait()

	require.NoError(t, old.Process.Kill())
	stored := fixture.CommittedValues(t, fixture.Open(t, leat.Config{Dir: dir, WaitForLock: true}), "t")
	require.Equal(t, slices.Sorted(slices.Values(slices.Concat(acknowledged...))), slices.Sorted(slices.Values(stored)))
}

func TestManualShowsTheTestedRecipe(t *testing.T) {
	source, err := os.ReadFile("directory_redeploy_recipe_test.go")
	require.NoError(t, err)
	page, err := os.ReadFile("../../../../docs/how-to/redeploy.md")
	require.NoError(t, err)
	_, recipe, found := strings.Cut(string(source), "func serveShared(")
	require.True(t, found)
	require.Contains(t, string(page), recipe)
}
