package replication

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/access/localuser"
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
	own := startTransport(t, TransportConfig{NodeID: 2, Call: respond, Insecure: true})
	open := startTransport(t, TransportConfig{NodeID: 3, Call: respond, AnyUser: true})
	call := func(from, to *Transport) error {
		_, err := from.Call(t.Context(), to.Addr(), 1, nil)
		return err
	}

	var refused *RefusedError
	require.ErrorAs(t, call(other, own), &refused)
	require.Equal(t, RefusedUser, refused.Reason)
	require.Contains(t, refused.Detail, "--no-authentication")
	require.ErrorIs(t, call(own, other), localuser.ErrRefused)
	require.NoError(t, call(other, open))
	require.NoError(t, call(open, other))
}
