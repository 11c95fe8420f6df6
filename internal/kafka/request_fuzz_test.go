package kafka

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/accesstest"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/alloctest"
)

// sink is a connection that discards all writes.
type sink struct{ net.Conn }

func (sink) Read([]byte) (int, error)         { return 0, io.EOF }
func (sink) Write(b []byte) (int, error)      { return len(b), nil }
func (sink) Close() error                     { return nil }
func (sink) LocalAddr() net.Addr              { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 9092} }
func (sink) SetReadDeadline(time.Time) error  { return nil }
func (sink) SetWriteDeadline(time.Time) error { return nil }

// fuzzNode is a node that returns empty responses to the group APIs.
type fuzzNode struct {
	*fakeNode
}

func (fuzzNode) Clock() base.Clock { return new(fakeclock.Instant) }

// Book returns an empty cache each time, so that inputs are independent.
func (fuzzNode) Book() *access.Book { return access.NewBook(new(accesstest.Store)) }

func (fuzzNode) ServeGroup(_ context.Context, _ Client, req kmsg.Request) kmsg.Response {
	return req.ResponseKind()
}

// FuzzHandle sends well-formed requests with arbitrary values to a complete server. No request may
// panic or leak memory or watches, and allocations must be bounded by the size of the request and
// the stored data.
func FuzzHandle(f *testing.F) {
	r := rand.New(rand.NewPCG(5, 6))
	for i := range apis() {
		for version := apis()[i].Min; version <= apis()[i].Max; version++ {
			for range 3 {
				f.Add(randomRequest(r, &apis()[i], version))
			}
		}
	}
	s, err := store.Open(db.Options{Dir: "node", FS: db.NewMemFS()})
	require.NoError(f, err)
	f.Cleanup(func() { require.NoError(f, s.Close()) })
	fc := &fakeCluster{coordinator: 1, deposed: make(map[int32]bool), draining: make(map[int32]bool)}
	node := &fakeNode{cluster: fc, id: 1, store: s, addr: "127.0.0.1:1"}
	fc.nodes = append(fc.nodes, node)
	// The random requests use the names "", "n", "na", ... and arbitrary partition numbers.
	for _, name := range []string{"n", "name"} {
		fc.addTopic(f, name, 3, 1)
	}
	// The second server's client is authorized for only some of the resources.
	permissions := []access.Rule{parsePermission(f, "all on topic:n"), parsePermission(f, "describe on cluster"), parsePermission(f, "all on group:n*")}
	var servers []*Server
	for _, p := range []*access.Policy{nil, {Anonymous: true, Rules: access.NewRules(permissions)}} {
		server, err := NewServer(fuzzNode{fakeNode: node}, Options{Limits: Limits{FetchBytes: 1 << 20, FetchSessions: 10}, Access: p})
		require.NoError(f, err)
		f.Cleanup(server.Close)
		servers = append(servers, server)
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		for _, server := range servers {
			handleAny(t, fc, server, input)
		}
	})
}

func handleAny(t *testing.T, fc *fakeCluster, server *Server, input []byte) {
	parsed, err := parseRequest(input)
	if err != nil || parsed.api == nil {
		return
	}
	c := newConn(server, sink{}, "fuzz")
	c.requests = budgetShare{newBudget(server.limits.MemoryBytesPerAddr), server.requests}
	c.responses = budgetShare{newBudget(server.limits.MemoryBytesPerAddr), server.responses}
	c.in = newReader(c.net, server.buffers)
	fc.mu.Lock()
	fc.moving = nil
	fc.mu.Unlock()
	got := alloctest.Of(func() {
		if err := c.handle(frame{bytes: input}); err == nil {
			c.wg.Wait()
		}
	})
	c.wg.Wait()
	c.close(ClosedByClient)
	server.sessions.drop(c)
	server.shareSessions.drop(c)
	require.Empty(t, server.shareSessions.byKey)
	require.Zero(t, server.shareSessions.entries)
	if bound := uint64(4<<20 + 16*len(input) + 16*int(parsed.cost)); got > bound && parsed.key != int16(kmsg.Produce) {
		t.Errorf("%s %d: %d bytes with estimated cost %d allocated %d bytes, more than %d", parsed.api.Key.Name(), parsed.version, len(input), parsed.cost, got, bound)
	}
	require.Zero(t, c.requests.addr.used())
	require.Zero(t, c.responses.addr.used())
	require.Empty(t, c.pipeline.responses)
	for _, topic := range fc.topics {
		for _, p := range topic.parts {
			require.Empty(t, p.replicas[1].watchers)
		}
	}
}
