package cluster_test

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
)

// serveAsOlderBuild responds to ApiVersions at a node's client address, without a declaration.
func serveAsOlderBuild(t *testing.T, n *cluster.Node, sasl *atomic.Bool) (stop func()) {
	require.NoError(t, n.Parts.Listeners.Close())
	ln, err := n.Core.Config.Network.Listen(n.Core.Config.ClientListen)
	require.NoError(t, err)
	respond := func(conn net.Conn) {
		defer conn.Close()
		var size int32
		if binary.Read(conn, binary.BigEndian, &size) != nil {
			return
		}
		if _, err := io.CopyN(io.Discard, conn, int64(size)); err != nil {
			return
		}
		resp := kmsg.NewPtrApiVersionsResponse()
		if sasl.Load() {
			resp.ApiKeys = []kmsg.ApiVersionsResponseApiKey{{ApiKey: int16(kmsg.SASLAuthenticate), MaxVersion: 2}}
		}
		body := resp.AppendTo(make([]byte, 4)) // correlation id 0
		if _, err := conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)); err == nil {
			_, _ = conn.Read(body) // until the peer hangs up
		}
	}
	var server sync.WaitGroup
	server.Go(func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			respond(conn)
		}
	})
	stop = sync.OnceFunc(func() {
		require.NoError(t, ln.Close())
		server.Wait()
	})
	t.Cleanup(stop)
	return stop
}

// Released builds store the secret both when they require authentication and when they only have
// stored users.
func TestAuthenticationOfOlderBuild(t *testing.T) {
	t.Parallel()
	for name, secured := range map[string]bool{"secured": true, "open with stored users": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Open(t, 2, func(cfg *core.Config) { cfg.SessionTimeout = time.Minute })
				upgraded, older := c.Nodes[0], c.Nodes[1]
				require.NoError(t, access.NewBook(upgraded).MakeSecret(t.Context()))

				short, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				require.Error(t, upgraded.Parts.Declarations.Declare(short, access.Authentication{Mode: access.AuthNone}, false), "a live node that does not respond must not count as open")

				var sasl atomic.Bool
				sasl.Store(secured)
				stop := serveAsOlderBuild(t, older, &sasl)
				require.NoError(t, upgraded.Parts.Declarations.Declare(t.Context(), access.Authentication{Mode: access.AuthNone}, false))
				want := access.Authentication{Node: older.Core.Self, Mode: access.AuthAccess}
				if !secured {
					require.Equal(t, access.AuthNone, upgraded.Parts.Declarations.Required("").Mode)
					sasl.Store(true) // the older build is restarted with authentication
					stop()
					c.Stop(1)
					require.NoError(t, c.Start(1))
					serveAsOlderBuild(t, c.Nodes[1], &sasl)
					require.Eventually(t, func() bool { return upgraded.Parts.Declarations.Required("") == want }, time.Minute, 10*time.Millisecond)
				}
				require.Equal(t, want, upgraded.Parts.Declarations.Required(""))
			})
		})
	}
}
