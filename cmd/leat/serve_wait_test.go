package main

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// background is a command that runs in this process until stop is called, and must then succeed.
type background struct {
	stdout, stderr fixture.LogBuffer
	stop           func()
}

func runInBackground(t *testing.T, args ...string) *background {
	b := new(background)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		status := newApp(strings.NewReader(""), &b.stdout, &b.stderr, env{}.get).run(ctx, append(args, "--json"))
		assert.Zero(t, status, b.stderr.String())
	})
	b.stop = func() { cancel(); running.Wait() }
	t.Cleanup(b.stop)
	return b
}

func (b *background) ready(t *testing.T) (r serve.Ready) {
	b.stdout.Await(t, "\n")
	require.NoError(t, json.Unmarshal([]byte(b.stdout.String()), &r))
	return r
}

func TestServeWaitsForDirectoryAndAddress(t *testing.T) {
	dir := t.TempDir()
	old := runInBackground(t, "serve", "--dir", dir, "--listen", "127.0.0.1:0")
	addr := old.ready(t).Listen
	mustLeat(t, "a\n", "produce", "t", "--create", "--brokers", addr)

	r := leatIn(t, testContext(t), "", "serve", "--dir", dir, "--listen", "127.0.0.1:0")
	require.Contains(t, r.stderr, "wait for it with Config.WaitForLock (--wait-for-lock)")
	for listen, message := range map[string]string{addr: "waiting for an address", "127.0.0.1:0": "waiting for the directory lock"} {
		canceled := runInBackground(t, "serve", "--dir", dir, "--listen", listen, "--wait-for-lock")
		canceled.stderr.Await(t, message)
		canceled.stop()
	}

	next := runInBackground(t, "serve", "--dir", dir, "--listen", addr, "--wait-for-lock")
	next.stderr.Await(t, "waiting for an address")
	old.stop()
	require.Equal(t, "a\n", mustLeat(t, "", "consume", "t", "-e", "--brokers", next.ready(t).Listen))
}
