package localuser

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/addrtest"
)

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// connect returns both ends of a connection to host, with a listener on bound.
func connect(t *testing.T, bound, host string, dial dialFunc) (client, server net.Conn) {
	ln, err := net.Listen("tcp", net.JoinHostPort(bound, "0"))
	if err != nil && bound == "::1" {
		t.Skip("no IPv6: ", err)
	}
	require.NoError(t, err)
	defer ln.Close()
	client, err = dial(t.Context(), "tcp", net.JoinHostPort(host, strconv.Itoa(ln.Addr().(*net.TCPAddr).Port)))
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	server, err = ln.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { server.Close() })
	return client, server
}

// requireUser requires both sources to name the user at the other end of c.
func requireUser(t *testing.T, want int, c net.Conn) {
	src, dst := netip.MustParseAddrPort(c.RemoteAddr().String()), netip.MustParseAddrPort(c.LocalAddr().String())
	uid, err := scanTables(src, dst)
	require.NoError(t, err)
	require.EqualValues(t, want, uid)
	uid, err = query(src, dst)
	if err != nil {
		t.Skip("no sock_diag: ", err)
	}
	require.EqualValues(t, want, uid)
}

func TestCheckAdmitsOnlyOwnUser(t *testing.T) {
	for name, at := range map[string]struct{ bound, host string }{
		"IPv4": {"127.0.0.1", "127.0.0.1"}, "IPv6": {"::1", "::1"}, "wildcard": {"", "127.0.0.1"},
	} {
		t.Run(name+"/own", func(t *testing.T) {
			client, server := connect(t, at.bound, at.host, new(net.Dialer).DialContext)
			require.NoError(t, CheckConn(server))
			require.NoError(t, client.(*net.TCPConn).CloseWrite())
			require.NoError(t, CheckConn(server), "the client still reads")
			requireUser(t, os.Geteuid(), server)
			requireUser(t, os.Geteuid(), client) // the other end of a wildcard listener's client is an IPv6 socket
		})
		t.Run(name+"/other", func(t *testing.T) {
			_, server := connect(t, at.bound, at.host, addrtest.DialAsOtherUser(t))
			err := CheckConn(server)
			require.ErrorIs(t, err, ErrRefused)
			require.ErrorContains(t, err, "--no-authentication")
			requireUser(t, addrtest.OtherUser, server)
		})
	}
}

// The kernel lists a closed socket as root's, and a reset one not at all.
func TestCheckRefusesUnknownUser(t *testing.T) {
	for _, linger := range []int{-1, 0} {
		client, server := connect(t, "127.0.0.1", "127.0.0.1", new(net.Dialer).DialContext)
		require.NoError(t, client.(*net.TCPConn).SetLinger(linger))
		require.NoError(t, client.Close())
		require.ErrorIs(t, CheckConn(server), ErrRefused)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer ln.Close()
	require.ErrorIs(t, Check("127.0.0.1:1", ln.Addr().String()), ErrRefused, "a listener is no client")
	require.ErrorIs(t, Check("127.0.0.1:1", "rewritten by middleware"), ErrRefused)
}
