package streams

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// meteredConn counts the bytes that it receives.
type meteredConn struct {
	net.Conn
	received *atomic.Int64
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(int64(n))
	return n, err
}

func TestDialedFollowDownloadsOnlyItsStream(t *testing.T) {
	standalone(t, onePartition, func(server *site) {
		var received atomic.Int64
		addr, dial := leattest.ServeKafkaInMemory(server, server.log, leat.WithKafkaDial())
		l, err := leat.Dial(server.ctx, leat.DialConfig{Addrs: []string{addr}, Logger: discard,
			Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
				conn, err := dial(ctx, network, addr)
				return meteredConn{conn, &received}, err
			}})
		require.NoError(server, err)
		server.Cleanup(func() { require.NoError(server, l.Close()) })
		elements := newSite(server.T, l, onePartition).follow("ann", 0)
		require.Empty(server, receive(elements))

		received.Store(0)
		for i := range 100 {
			server.append(fmt.Sprint(i), 0, strings.Repeat("x", 10_000))
		}
		server.append("ann", 0, "a")
		require.Equal(server, []element{{1, "a"}}, receive(elements))
		require.Less(server, received.Load(), int64(1000))
	})
}

func TestDialedFollowersLeaveRoomForOtherCalls(t *testing.T) {
	const limit = 4096
	standalone(t, onePartition, func(server *site) {
		s := newSite(server.T, leattest.Dial(server.T, server.log, quiet), onePartition)
		var served, refused atomic.Int64
		var followers sync.WaitGroup
		for range limit + 10 {
			followers.Go(func() {
				for _, err := range s.streams.Follow(s.ctx, "ann", 0) {
					if err == nil {
						served.Add(1)
					} else if strings.Contains(err.Error(), "dial another Log") {
						refused.Add(1)
					}
					return
				}
			})
		}
		time.Sleep(time.Second)
		require.NoError(s, fixture.OnlyError(s.streams.Append(s.ctx, "ann", 0, "a")))
		followers.Wait()
		require.EqualValues(s, limit, served.Load())
		require.EqualValues(s, 10, refused.Load())
	})
}
