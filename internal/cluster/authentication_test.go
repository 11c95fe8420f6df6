package cluster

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
)

// serveAsOlderBuild responds to ApiVersions at a node's client address, without a declaration.
func serveAsOlderBuild(t *testing.T, n *Node, sasl *atomic.Bool) (stop func()) {
	require.NoError(t, n.listeners[0].close())
	ln, err := n.cfg.Network.Listen(n.cfg.ClientListen)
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
				c := openNodes(t, 2, func(cfg *Config) { cfg.SessionTimeout = time.Minute })
				upgraded, older := c.nodes[0], c.nodes[1]
				require.NoError(t, access.NewBook(upgraded).MakeSecret(t.Context()))

				short, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				require.Error(t, upgraded.DeclareAuthentication(short, Authentication{Mode: AuthNone}, false), "a live node that does not respond must not count as open")

				var sasl atomic.Bool
				sasl.Store(secured)
				stop := serveAsOlderBuild(t, older, &sasl)
				require.NoError(t, upgraded.DeclareAuthentication(t.Context(), Authentication{Mode: AuthNone}, false))
				want := Authentication{Node: older.self, Mode: AuthAccess}
				if !secured {
					require.Equal(t, AuthNone, upgraded.RequiredAuthentication("").Mode)
					sasl.Store(true) // the older build is restarted with authentication
					stop()
					c.stop(1)
					require.NoError(t, c.open(1))
					serveAsOlderBuild(t, c.nodes[1], &sasl)
					require.Eventually(t, func() bool { return upgraded.RequiredAuthentication("") == want }, time.Minute, 10*time.Millisecond)
				}
				require.Equal(t, want, upgraded.RequiredAuthentication(""))
			})
		})
	}
}
