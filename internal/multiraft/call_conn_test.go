package multiraft

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// slowNetwork is a TCP network whose dials block until the test releases them.
type slowNetwork struct {
	TCP
	dialled atomic.Int32
	entered chan struct{} // receives when a dial starts
	connect chan struct{} // releases one dial
}

func (n *slowNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n.dialled.Add(1)
	n.entered <- struct{}{}
	select {
	case <-n.connect:
		return n.TCP.Dial(ctx, addr)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Without reuse, calls with a timeout shorter than the connect time would never succeed.
func TestCallReusesDialOfTimedOutCall(t *testing.T) {
	t.Parallel()
	b := startTransport(t, TransportConfig{NodeID: 2, ClusterID: "c",
		Call: func(context.Context, Peer, uint8, []byte) ([]byte, error) { return nil, nil }})
	network := &slowNetwork{entered: make(chan struct{}), connect: make(chan struct{})}
	a := startTransport(t, TransportConfig{NodeID: 1, ClusterID: "c", Network: network})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-network.entered
		cancel()
	}()
	if _, err := a.Call(ctx, b.Addr(), 1, nil); !errors.Is(err, context.Canceled) {
		t.Fatalf("a call that ends before it is connected: %v", err)
	}
	network.connect <- struct{}{}
	if _, err := a.Call(t.Context(), b.Addr(), 1, nil); err != nil {
		t.Fatal(err)
	}
	if n := network.dialled.Load(); n != 1 {
		t.Errorf("connected %d times for two calls, of which one had no time", n)
	}
}

// A node that has joined a cluster since the dial must present its new cluster id.
func TestCallSkipsDialWithStaleClusterID(t *testing.T) {
	t.Parallel()
	b := startTransport(t, TransportConfig{NodeID: 2, ClusterID: "c",
		Call: func(_ context.Context, from Peer, _ uint8, _ []byte) ([]byte, error) {
			return []byte(from.ClusterID), nil
		}})
	a := startTransport(t, TransportConfig{NodeID: 1})
	d, err := a.dialForCall(callPeer{addr: b.Addr()})
	if err != nil {
		t.Fatal(err)
	}
	a.parkDial(d)
	waitFor(t, "the greeting", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.accepted == 1 && b.handshaking == 0
	})
	if err := a.SetClusterID("c"); err != nil {
		t.Fatal(err)
	}
	if id, err := a.Call(t.Context(), b.Addr(), 1, nil); err != nil || string(id) != "c" {
		t.Errorf("the peer takes this node for one of cluster %q: %v", id, err)
	}
}

// observingNetwork counts the bytes that a transport reports as received.
type observingNetwork struct {
	TCP
	received atomic.Int64
}

func (n *observingNetwork) Observe(base.NodeID) func(received, sent int64) {
	return func(received, _ int64) { n.received.Add(received) }
}

func (*observingNetwork) Trickle(base.NodeID) {}

// A member keeps its connection to a node that then joins. Unless it is observed, the link seems silent.
func TestConnectionFromBeforeJoinIsObserved(t *testing.T) {
	t.Parallel()
	var ofMember, ofJoiner observingNetwork
	member := startTransport(t, TransportConfig{NodeID: 1, ClusterID: "c", Network: &ofMember})
	joiner := startTransport(t, TransportConfig{NodeID: 2, Network: &ofJoiner, Call: echoCall})
	_, err := member.Ask(t.Context(), joiner.Addr(), 1, nil)
	require.NoError(t, err)
	require.NoError(t, joiner.SetClusterID("c"))
	_, err = member.Ask(t.Context(), joiner.Addr(), 1, make([]byte, 1000))
	require.NoError(t, err)
	require.Greater(t, ofMember.received.Load(), int64(1000))
	require.Greater(t, ofJoiner.received.Load(), int64(1000))
}

// A process with a member's id that waits to join must not hide that member's silence.
func TestCallerIsObservedOnlyAfterItHasJoined(t *testing.T) {
	t.Parallel()
	var ofMember observingNetwork
	member := startTransport(t, TransportConfig{NodeID: 1, ClusterID: "c", Network: &ofMember, Call: echoCall})
	joiner := startTransport(t, TransportConfig{NodeID: 2})
	_, err := joiner.Ask(t.Context(), member.Addr(), 1, nil)
	require.NoError(t, err)
	require.Zero(t, ofMember.received.Load())
	require.NoError(t, joiner.SetClusterID("c"))
	_, err = joiner.Ask(t.Context(), member.Addr(), 1, nil)
	require.NoError(t, err)
	require.Positive(t, ofMember.received.Load())
}

func TestConnectionEndsWhenPeerJoinsAnotherCluster(t *testing.T) {
	t.Parallel()
	member := startTransport(t, TransportConfig{NodeID: 1, ClusterID: "c"})
	joiner := startTransport(t, TransportConfig{NodeID: 2, Call: echoCall})
	_, err := member.Ask(t.Context(), joiner.Addr(), 1, nil)
	require.NoError(t, err)
	require.NoError(t, joiner.SetClusterID("d"))
	_, err = member.Ask(t.Context(), joiner.Addr(), 1, nil)
	var refused *RefusedError
	require.ErrorAs(t, err, &refused)
	require.Equal(t, RefusedCluster, refused.Reason)
}

func echoCall(_ context.Context, _ Peer, _ uint8, req []byte) ([]byte, error) { return req, nil }

func TestUnclaimedCallConnectionIsClosed(t *testing.T) {
	t.Parallel()
	b := startTransport(t, TransportConfig{NodeID: 2, ClusterID: "c"})
	a := startTransport(t, TransportConfig{NodeID: 1, ClusterID: "c"})
	a.timeouts.dial = time.Second
	d, err := a.dialForCall(callPeer{addr: b.Addr()})
	if err != nil {
		t.Fatal(err)
	}
	a.parkDial(d)
	<-d.ended
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.conns) > 0 || len(a.idleDials) > 0 || d.err != nil {
		t.Errorf("%d connections and %d that are left, error %v", len(a.conns), len(a.idleDials), d.err)
	}
}

// Successive Asks share one connection, and succeed even if the peer has closed it.
func TestAskReusesConnection(t *testing.T) {
	t.Parallel()
	b := startTransport(t, TransportConfig{NodeID: 2, ClusterID: "c",
		Call: func(_ context.Context, _ Peer, _ uint8, body []byte) ([]byte, error) {
			if len(body) == 0 {
				return nil, errors.New("nothing was asked")
			}
			return body, nil
		}})
	network := &slowNetwork{entered: make(chan struct{}, 9), connect: make(chan struct{}, 9)}
	a := startTransport(t, TransportConfig{NodeID: 1, ClusterID: "c", Network: network})
	ask := func(dialled int32) {
		t.Helper()
		if answer, err := a.Ask(t.Context(), b.Addr(), 1, []byte("why")); err != nil || string(answer) != "why" {
			t.Fatalf("got %q, %v", answer, err)
		}
		if _, err := a.Ask(t.Context(), b.Addr(), 1, nil); err == nil {
			t.Fatal("no error of the peer's")
		}
		if n := network.dialled.Load(); n != dialled {
			t.Fatalf("connected %d times, want %d", n, dialled)
		}
	}
	network.connect <- struct{}{}
	ask(1)
	ask(1)
	b.mu.Lock()
	for c := range b.conns {
		c.raw.Close()
	}
	b.mu.Unlock()
	network.connect <- struct{}{}
	ask(2)
}
