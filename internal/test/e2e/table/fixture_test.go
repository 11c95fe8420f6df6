package table

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// tableFixture is a standalone Log, or three nodes of which each partition has a replica on two.
type tableFixture struct {
	t       *testing.T
	ctx     context.Context
	cluster *fixture.Cluster // nil if standalone
	log     *leat.Log        // nil in a cluster
	dir     string
	spread  bool // for the tables that create makes
}

// withTableFixtures runs fn in a bubble with each kind of fixture.
func withTableFixtures(t *testing.T, fn func(t *testing.T, x *tableFixture)) {
	for name, clustered := range map[string]bool{"standalone": false, "cluster": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { fn(t, newTableFixture(t, clustered)) })
		})
	}
}

func newTableFixture(t *testing.T, clustered bool, options ...leattest.Option) *tableFixture {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	x := &tableFixture{t: t, ctx: ctx}
	if clustered {
		x.cluster = fixture.NewCluster(t, 3, options...)
	} else {
		x.open(t.TempDir())
	}
	return x
}

// open opens the standalone Log.
func (x *tableFixture) open(dir string) {
	x.dir, x.log = dir, fixture.New(x.t, leattest.WithDir(dir), leattest.WithoutLeakCheck())
}

// node returns the Log of any node, chosen by a non-negative number.
func (x *tableFixture) node(n int) *leat.Log {
	if x.cluster == nil {
		return x.log
	}
	return x.cluster.Node(1 + n%3)
}

func (x *tableFixture) restart(n int) {
	if x.cluster != nil {
		x.cluster.Restart(1 + n%3)
		return
	}
	require.NoError(x.t, x.log.Close())
	x.open(x.dir)
}

func (x *tableFixture) create(name string, partitions int) {
	config := leat.TopicConfig{Partitions: partitions, CleanupPolicy: leat.Compact, Table: true, DeleteRetention: leat.AtOnce, Spread: x.spread}
	if x.cluster != nil {
		config.ReplicationFactor = 2
	}
	_, err := x.node(0).CreateTopic(x.ctx, name, config)
	require.NoError(x.t, err)
}

func (x *tableFixture) table(n int, name string) *leat.Table {
	table, err := x.node(n).Table(x.ctx, name)
	require.NoError(x.t, err)
	return table
}

// write commits keys and values, which alternate, to a table. An empty value deletes the row.
func (x *tableFixture) write(n int, name string, rows ...string) {
	table := x.table(n, name)
	require.NoError(x.t, x.node(n).Update(x.ctx, func(tx *leat.Tx) (err error) {
		for rows := rows; len(rows) > 0 && err == nil; rows = rows[2:] {
			if rows[1] == "" {
				err = tx.Delete(table, []byte(rows[0]))
			} else {
				err = tx.Put(table, []byte(rows[0]), []byte(rows[1]))
			}
		}
		return err
	}))
}

// transactional returns a transactional Kafka client.
func (x *tableFixture) transactional() *kgo.Client {
	var addr string
	var dial func(context.Context, string, string) (net.Conn, error)
	if x.cluster != nil {
		addr, dial = x.cluster.ClientAddrs()[0], x.cluster.Dial
	} else {
		addr, dial = leattest.ServeKafkaInMemory(x.t, fixture.Server(x.log))
	}
	return kafkatest.Client(x.t, addr, kgo.Dialer(dial), kgo.TransactionalID("x"), kgo.ProducerLinger(0), kgo.TransactionTimeout(5*time.Minute))
}
