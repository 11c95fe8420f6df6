package multiraft

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/addrtest"
)

// otherUser is a Network whose sockets belong to another user.
type otherUser struct{ t *testing.T }

func (o otherUser) Listen(addr string) (ln net.Listener, err error) {
	addrtest.AsOtherUser(o.t, func() { ln, err = TCP{}.Listen(addr) })
	return otherListener{ln, o.t}, err
}

func (o otherUser) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return addrtest.DialAsOtherUser(o.t)(ctx, "tcp", addr)
}

type otherListener struct {
	net.Listener
	t *testing.T
}

func (l otherListener) Accept() (c net.Conn, err error) {
	addrtest.AsOtherUser(l.t, func() { c, err = l.Listener.Accept() })
	return c, err
}

func TestLoopbackTransportRefusesOtherUsers(t *testing.T) {
	t.Parallel()
	respond := func(context.Context, Peer, uint8, []byte) ([]byte, error) { return nil, nil }
	other := startTransport(t, TransportConfig{NodeID: 1, Call: respond, Network: otherUser{t}, AnyUser: true})
	warnings, err := os.Create(filepath.Join(t.TempDir(), "warnings"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, warnings.Close()) })
	logger := slog.New(slog.NewTextHandler(warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
	own := startTransport(t, TransportConfig{NodeID: 2, Call: respond, Insecure: true, Logger: logger})
	open := startTransport(t, TransportConfig{NodeID: 3, Call: respond, AnyUser: true})
	call := func(from, to *Transport) error {
		_, err := from.Call(t.Context(), to.Addr(), 1, nil)
		return err
	}

	var refused *RefusedError
	require.ErrorAs(t, call(other, own), &refused)
	require.Equal(t, RefusedUser, refused.Reason)
	logged, err := os.ReadFile(warnings.Name())
	require.NoError(t, err)
	require.Contains(t, string(logged), "peer of another user refused")
	dialing := call(own, other)
	require.Error(t, dialing)
	for _, text := range []string{refused.Detail, dialing.Error()} {
		require.Contains(t, text, "mTLS")
		require.Contains(t, text, "--no-authentication")
		require.NotContains(t, text, "enable authentication", "which does not open a Raft port")
	}
	require.NoError(t, call(other, open))
	require.NoError(t, call(open, other))
}
