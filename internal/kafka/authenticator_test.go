package kafka

import (
	"context"
	"crypto/rand"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// serveWithAccess serves a node of the cluster on another listener, which requires authentication.
func (fc *fakeCluster) serveWithAccess(t *testing.T, p access.Policy, changes ...func(*authenticator)) (addr string) {
	t.Helper()
	s, err := NewServer(fc.nodes[0], Options{Access: &p})
	require.NoError(t, err)
	for _, change := range changes {
		change(s.auth)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(context.Background(), ln) }()
	t.Cleanup(func() {
		s.Close()
		require.NoError(t, <-ended)
	})
	return ln.Addr().String()
}

// Cluster nodes authenticate with their shared secret and bypass the ACLs, even if SCRAM is
// unavailable to clients.
func TestNodesAuthenticateWithSecret(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	who := make(chan access.Identity, 10)
	addr := fc.serveWithAccess(t, access.Policy{Login: func(context.Context, access.Login) (access.Identity, error) { return access.Identity{User: "x"}, nil },
		Denied: func(d access.Denial) { who <- d.Who }})
	enter := func(secret string) (code int16) {
		c := kafkatest.Dial(t, addr)
		choice := kmsg.NewPtrSASLHandshakeRequest()
		choice.Version, choice.Mechanism = 1, sasl.ScramSHA256
		require.Zero(t, c.RoundTrip(choice).(*kmsg.SASLHandshakeResponse).ErrorCode)
		client, err := kafkatest.NewSCRAM(sasl.ScramSHA256, access.NodesUser, secret)
		require.NoError(t, err)
		message, done, err := client.Next(nil)
		for !done && err == nil {
			shown := kmsg.NewPtrSASLAuthenticateRequest()
			shown.Version, shown.SASLAuthBytes = 1, message
			response := c.RoundTrip(shown).(*kmsg.SASLAuthenticateResponse)
			if response.ErrorCode != 0 {
				require.Equal(t, access.NodesUser, (<-who).User)
				return response.ErrorCode
			}
			message, done, err = client.Next(response.SASLAuthBytes)
		}
		require.NoError(t, err)
		require.Zero(t, c.RoundTrip(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse).ErrorCode)
		return 0
	}
	// The client rejects an empty password. HMAC pads its key with zeros, so this one is equivalent.
	require.EqualValues(t, kafkatype.SASLAuthenticationFailed, enter("\x00"), "there is no secret")
	require.NoError(t, fc.book.MakeSecret(t.Context()))
	require.EqualValues(t, kafkatype.SASLAuthenticationFailed, enter("x"))
	require.Zero(t, enter(fc.book.Secret()))
}

// After a failed authentication the client disconnects first, because some clients ignore a
// response that is followed by a disconnect.
func TestAuthFailureWaitsForDisconnect(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	c := kafkatest.Dial(t, fc.serveWithAccess(t, access.Policy{}, func(d *authenticator) { d.hangUp = time.Minute }))
	choice := kmsg.NewPtrSASLHandshakeRequest()
	choice.Version, choice.Mechanism = 1, sasl.Plain
	require.Zero(t, c.RoundTrip(choice).(*kmsg.SASLHandshakeResponse).ErrorCode)
	shown := kmsg.NewPtrSASLAuthenticateRequest()
	shown.SASLAuthBytes = []byte("\x00ann\x00wrong")
	require.EqualValues(t, kafkatype.SASLAuthenticationFailed, c.RoundTrip(shown).(*kmsg.SASLAuthenticateResponse).ErrorCode)
	require.NoError(t, c.SetReadDeadline(time.Now().Add(10*time.Millisecond)))
	_, err := c.Read(make([]byte, 1))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded, "the connection is still open")
	require.NoError(t, c.Conn.(*net.TCPConn).CloseWrite())
	require.NoError(t, c.SetReadDeadline(time.Now().Add(30*time.Second)))
	c.AwaitClosed()
}

// shareBuckets reports whether any two of the addresses, or of the users at them, hash to the same
// bucket.
func shareBuckets(g *authThrottle, logins [][2]string) bool {
	lines, hosts := make(map[*throttleBucket]bool), make(map[string]bool)
	for _, l := range logins {
		ofAddr, ofUser := g.buckets(l[0], l[1])
		lines[ofAddr], lines[ofUser], hosts[l[0]] = true, true, true
	}
	return len(lines) < len(hosts)+len(logins)
}

// Guessing is throttled for one user at one address before other clients are affected.
func TestAuthThrottle(t *testing.T) {
	g := newAuthThrottle()
	for shareBuckets(g, [][2]string{{"10.0.0.1", "alice"}, {"10.0.0.1", "bob"}, {"10.0.0.2", "alice"}, {"2001:db8::2", "x"}, {"2001:db8:0:1::2", "x"}}) {
		g = newAuthThrottle()
	}
	now := time.Unix(1, 0)
	free := func(host, user string) time.Duration {
		wait, ok := g.reserve(now, host, user)
		require.True(t, ok)
		return wait
	}
	for range int(userThrottle.free) {
		require.Zero(t, free("10.0.0.1", "alice"))
		g.failed(now, "10.0.0.1", "alice", rand.Text())
	}
	require.Zero(t, free("10.0.0.1", "alice"))
	g.failed(now, "10.0.0.1", "alice", rand.Text())
	for i := range 40 { // valid attempts are throttled too
		require.Equal(t, time.Duration(i+1)*userThrottle.interval, free("10.0.0.1", "alice"))
	}
	_, ok := g.reserve(now, "10.0.0.1", "alice")
	require.False(t, ok, "waits longer than authDelayMax")
	require.Zero(t, free("10.0.0.1", "bob"))
	require.Zero(t, free("10.0.0.2", "alice"))
	now = now.Add(time.Minute)
	require.Zero(t, free("10.0.0.1", "alice"))

	for i := range 1000 { // one IPv6 network counts as one address, for any user
		g.failed(now, "2001:db8::1", string(rune('a'+i)), "guess")
	}
	require.NotZero(t, free("2001:db8::2", "x"))
	require.Zero(t, free("2001:db8:0:1::2", "x"))
	now = now.Add(2 * time.Minute)
	require.Zero(t, free("2001:db8::2", "x"))
}
