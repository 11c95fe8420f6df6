// Package roundtrips counts the round trips and other waits of calls. The clock is virtual, so only those take time.
package table

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

const (
	partitions = 16
	roundTrip  = time.Millisecond
)

var quietNodes = leattest.WithConfig(func(c *leat.Config) { c.Logger = slog.New(slog.DiscardHandler) })

// dial returns a Log that reaches server over a slow network.
func dial(t *testing.T, server *leat.Log) *leat.Log {
	network := faultnet.New(testenv.Seed())
	network.SlowAll(faultnet.Conditions{Latency: roundTrip / 2})
	listener, err := network.Node("server").Listen("server:9092")
	require.NoError(t, err)
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	go func() { served <- server.ServeKafka(ctx, listener, leat.WithKafkaDial(), leat.WithKafkaInsecure()) }()
	l, err := leat.Dial(t.Context(), leat.DialConfig{Addrs: []string{"server:9092"}, Logger: slog.New(slog.DiscardHandler),
		Dialer: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return network.Node("client").Dial(ctx, addr)
		}})
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, l.Close())
		stop()
		<-served
	})
	return l
}

// dialed runs a test with a dialed Log.
func dialed(t *testing.T, test func(*testing.T, *leat.Log)) {
	synctest.Test(t, func(t *testing.T) { test(t, dial(t, leattest.New(t, quietNodes))) })
}

func newCluster(t *testing.T) *replicationtest.Cluster {
	c := replicationtest.NewCluster(t, 3, quietNodes)
	c.SlowAll(replicationtest.Link{Latency: roundTrip / 2})
	return c
}

// took returns the number of round trips that fn takes.
func took(fn func()) float64 {
	began := time.Now()
	fn()
	return float64(time.Since(began)) / float64(roundTrip)
}

type table = leat.TypedTable[string, int]

func keyOf(n int) string { return fmt.Sprintf("%05d", n) }

func numberedRows(n int) iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for i := 0; i < n && yield(keyOf(i), i); i++ {
		}
	}
}

func openTable(t *testing.T, l *leat.Log, name string, replicas int) *table {
	rows, err := leat.OpenTable(t.Context(), l, name, leat.StringCodec(), leat.IntCodec[int](),
		leat.TopicConfig{Partitions: partitions, ReplicationFactor: replicas})
	require.NoError(t, err)
	return rows
}

// counted returns the number of elements, up to limit.
func counted[T any](t *testing.T, seq iter.Seq2[T, error], limit int) (n int) {
	for _, err := range seq {
		require.NoError(t, err)
		if n++; n == limit {
			break
		}
	}
	return n
}
