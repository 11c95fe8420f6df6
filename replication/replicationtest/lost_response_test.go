package replicationtest

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
)

// losingNetwork breaks the connection when the response to the first request containing mark
// arrives.
type losingNetwork struct {
	seam.Network
	mark atomic.Pointer[string] // nil once matched
}

// Dial implements seam.Network.
func (n *losingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &losingConn{Conn: c, n: n}, nil
}

type losingConn struct {
	net.Conn
	n      *losingNetwork
	losing atomic.Bool
}

func (c *losingConn) Write(b []byte) (int, error) {
	if mark := c.n.mark.Load(); mark != nil && bytes.Contains(b, []byte(*mark)) && c.n.mark.CompareAndSwap(mark, nil) {
		c.losing.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *losingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.losing.Load() {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

// A topic change is applied, but its response is lost. The retry must neither fail nor apply the
// change twice.
func TestClusterTopicChangeWithLostResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var networks [4]losingNetwork
		c := NewCluster(t, 3, WithNodeConfig(func(id int, cfg *leat.Config) {
			networks[id].Network = seam.Of(cfg).Network
			seam.Of(cfg).Network = &networks[id]
		}))
		ctx := t.Context()
		info, err := c.Node(1).ClusterInfo(ctx)
		require.NoError(t, err)
		id := int(info.Controller)%3 + 1
		l := c.Node(id)
		losing := func(mark string, change func() error) {
			t.Helper()
			networks[id].mark.Store(&mark)
			require.NoError(t, change())
			require.Nil(t, networks[id].mark.Load(), "no response was lost")
		}

		var topic *leat.Topic
		losing("orders", func() (err error) {
			topic, err = l.CreateTopic(ctx, "orders", leat.TopicConfig{Partitions: 1, MaxMessageBytes: 1000})
			return err
		})
		of := topic.ID()
		losing(string(of[:]), func() error {
			return l.AlterTopic(ctx, "orders", func(cfg *leat.TopicConfig) { cfg.MaxMessageBytes++ })
		})
		require.Equal(t, 1001, topic.Config().MaxMessageBytes)
		losing(string(of[:]), func() error { return l.AddPartitions(ctx, "orders", 3) })
		require.Equal(t, 3, topic.NumPartitions())
		losing(string(of[:]), func() error { return l.DeleteTopic(ctx, "orders") })
		_, err = l.Topic(ctx, "orders")
		require.ErrorIs(t, err, leat.ErrUnknownTopic)
	})
}
