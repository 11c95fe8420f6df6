package main

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// The broker never responds to anything but a description of topics and groups.
func TestTimedOutChangeHasUnknownOutcome(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(testContext(t))
	var server, commands sync.WaitGroup
	defer server.Wait()
	defer cancel()
	stall := func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) []bool {
		if slices.ContainsFunc(actions, func(a leat.KafkaAction) bool { return a.Operation != "describe" }) {
			<-ctx.Done()
		}
		return slices.Repeat([]bool{true}, len(actions))
	}
	server.Go(func() {
		assert.NoError(t, log.ServeKafka(ctx, ln, leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, AllowWithoutRule: true, Allow: stall})))
	})
	for args, unknown := range map[string]bool{"topic delete t": true, "group delete g": true, "quota set --default-user --produce 1MiB": true, "quota list": false} {
		commands.Go(func() {
			r := leatIn(t, ctx, "", append(strings.Fields(args), "--timeout", "5s", "--brokers", ln.Addr().String())...)
			assert.Equal(t, exitFailed, r.status, args)
			assert.Equal(t, unknown, strings.Contains(r.stderr, "the outcome is unknown"), "%s: %s", args, r.stderr)
		})
	}
	commands.Wait()
}
