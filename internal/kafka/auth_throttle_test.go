package kafka

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

type authOutcome int

const (
	authAccepted authOutcome = iota
	authRejected
	authDisconnected
)

// signedTokens accepts the token "right", and cannot check the token "unverifiable".
type signedTokens struct{}

func (signedTokens) Verify(_ context.Context, token string) (access.Identity, error) {
	switch token {
	case "right":
		return access.Identity{User: "shop"}, nil
	case "unverifiable":
		return access.Identity{}, fmt.Errorf("%w: no keys", access.ErrUnverified)
	}
	return access.Identity{}, fmt.Errorf("token %q has a bad signature", token)
}

// systemClockNode follows the time of a synctest bubble.
type systemClockNode struct{ *fakeNode }

func (systemClockNode) Clock() base.Clock { return base.SystemClock{} }

// newAuthAttempt serves a listener on a simulated network, where user shop has the password
// "right". It returns a function that authenticates once, always from the same address.
func newAuthAttempt(t *testing.T, node Backend) func(mechanism, secret string) authOutcome {
	const addr = "broker:9092"
	keys := make(access.UserKeys)
	for _, m := range scramMechanisms {
		k, err := sasl.NewKeys(m, "right")
		require.NoError(t, err)
		keys[m] = k
	}
	s, err := NewServer(node, Options{Insecure: true, Advertised: addr, Access: &access.Policy{
		Users: map[string]access.UserKeys{"shop": keys}, Tokens: signedTokens{}}})
	require.NoError(t, err)
	s.auth.private = true
	network := faultnet.New(1)
	ln, err := network.Node("broker").Listen(addr)
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- s.Serve(t.Context(), ln) }()
	t.Cleanup(func() { require.NoError(t, <-served) })

	return func(mechanism, secret string) authOutcome {
		conn, err := network.Node("nat").Dial(t.Context(), addr)
		if !assert.NoError(t, err) {
			return authDisconnected
		}
		defer conn.Close()
		return authenticate(t, conn, mechanism, secret)
	}
}

func authenticate(t *testing.T, conn net.Conn, mechanism, secret string) authOutcome {
	ask := func(req kmsg.Request, resp kmsg.Response) bool {
		var size [4]byte
		if _, err := conn.Write(kafkatest.Frame(req)); err != nil {
			return false
		}
		if _, err := io.ReadFull(conn, size[:]); err != nil {
			return false
		}
		body := make([]byte, binary.BigEndian.Uint32(size[:]))
		_, err := io.ReadFull(conn, body)
		return err == nil && assert.NoError(t, resp.ReadFrom(body[4:]))
	}
	if !ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: mechanism}, new(kmsg.SASLHandshakeResponse)) {
		return authDisconnected
	}
	var next func(response []byte) (message []byte, done bool, err error)
	switch {
	case mechanism == sasl.Plain:
		next = script("\x00shop\x00" + secret)
	case mechanism == sasl.OAuthBearer && secret == "right":
		next = script("n,,\x01auth=Bearer right\x01\x01")
	case mechanism == sasl.OAuthBearer:
		next = script("n,,\x01auth=Bearer "+secret+"\x01\x01", "\x01")
	case secret != "right": // without the cost of hashing a wrong password
		next = script("n,,n=shop,r=x", "c=biws,r=x,p=AAAA")
	default:
		client, err := kafkatest.NewSCRAM(mechanism, "shop", secret)
		assert.NoError(t, err)
		next = client.Next
	}
	for resp := new(kmsg.SASLAuthenticateResponse); resp.ErrorCode == 0; {
		message, done, err := next(resp.SASLAuthBytes)
		if assert.NoError(t, err); done {
			return authAccepted
		}
		if !ask(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: message}, resp) {
			return authDisconnected
		}
	}
	return authRejected
}

// script plays a SASL client that sends fixed messages.
func script(messages ...string) func([]byte) ([]byte, bool, error) {
	return func([]byte) ([]byte, bool, error) {
		if len(messages) == 0 {
			return nil, true, nil
		}
		message := messages[0]
		messages = messages[1:]
		return []byte(message), false, nil
	}
}

var allMechanisms = []string{sasl.Plain, sasl.ScramSHA256, sasl.ScramSHA512, sasl.OAuthBearer}

// While 60 clients at an address keep failing, correct credentials of every mechanism from that address
// are never rejected, and passwords are checked no faster than the throttle allows.
func TestAuthThrottleNeverRejectsValidCredentials(t *testing.T) {
	const duration = 15 * time.Second
	for _, failing := range allMechanisms {
		t.Run(failing, func(t *testing.T) {
			node := systemClockNode{newFakeCluster(t, Limits{}).nodes[0]}
			synctest.Test(t, func(t *testing.T) {
				try := newAuthAttempt(t, node)
				end := time.Now().Add(duration)
				var wg sync.WaitGroup
				var checked, disconnected atomic.Int32
				for client := range 60 {
					wg.Go(func() {
						for attempt := 0; time.Now().Before(end); attempt++ {
							switch try(failing, fmt.Sprint("guess-", client, "-", attempt)) {
							case authAccepted:
								t.Error("wrong credentials were accepted")
							case authRejected:
								checked.Add(1)
							case authDisconnected:
								disconnected.Add(1)
							}
							time.Sleep(time.Second)
						}
					})
				}
				for _, mechanism := range allMechanisms {
					wg.Go(func() {
						time.Sleep(3 * time.Second)
						for outcome := authDisconnected; outcome != authAccepted; time.Sleep(time.Second) {
							if outcome = try(mechanism, "right"); outcome == authRejected {
								t.Errorf("correct credentials of %s were rejected", mechanism)
							}
						}
					})
				}
				wg.Wait()
				if failing != sasl.OAuthBearer {
					require.Positive(t, disconnected.Load(), "the throttle was saturated")
					require.LessOrEqual(t, int(checked.Load()), 60+int((duration+authDelayMax)/userThrottle.interval))
				}
			})
		})
	}
}

// A repeated stale password and bad signatures do not count as guesses, and do not delay the user's
// other clients.
func TestAuthThrottleIgnoresStaleCredentials(t *testing.T) {
	node := systemClockNode{newFakeCluster(t, Limits{}).nodes[0]}
	synctest.Test(t, func(t *testing.T) {
		try := newAuthAttempt(t, node)
		for i := range 3 * int(userThrottle.free) {
			require.Equal(t, authRejected, try(sasl.Plain, "stale"))
			require.Equal(t, authRejected, try(sasl.OAuthBearer, fmt.Sprint("expired-", i)))
		}
		begun := time.Now()
		for _, mechanism := range allMechanisms {
			require.Equal(t, authAccepted, try(mechanism, "right"))
		}
		require.Zero(t, time.Since(begun))
		require.Equal(t, authDisconnected, try(sasl.OAuthBearer, "unverifiable"))
	})
}
