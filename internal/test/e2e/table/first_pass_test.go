package table

import (
	"crypto/rand"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// readers returns a fixture for each node, and one for a Log that has dialed it.
func (x *tableFixture) readers() (all []*tableFixture) {
	nodes := 1
	if x.cluster != nil {
		nodes = 3
	}
	for n := range nodes {
		server := fixture.Server(x.node(n))
		addr, dialer := leattest.ServeKafkaInMemory(x.t, server, leat.WithKafkaDial(), leat.WithKafkaNoAuthentication())
		dialed, err := leat.Dial(x.ctx, leat.DialConfig{Addrs: []string{addr}, Dialer: dialer})
		require.NoError(x.t, err)
		x.t.Cleanup(func() { require.NoError(x.t, dialed.Close()) })
		all = append(all, &tableFixture{t: x.t, ctx: x.ctx, log: server}, &tableFixture{t: x.t, ctx: x.ctx, log: dialed})
	}
	return all
}

func TestFirstPassNeedsTombstonesOfItsValues(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.createTopic(leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce})
		// These records fill the first fetch, so that it has no gap.
		for _, key := range []string{"big1", "big2"} {
			r := leat.Record{Topic: "t", Key: []byte(key), Value: make([]byte, 700<<10)}
			rand.Read(r.Value)
			require.NoError(t, x.node(0).Update(x.ctx, func(tx *leat.Tx) error { return tx.Produce(r) }))
		}
		x.produceKeys("z", "old", "-old", "y")
		x.compact(3)
		x.produceKeys("x", "a", "-x", "d")
		readers := x.readers()
		for i, r := range readers {
			r.requireKeys(0, fmt.Sprint("g", i), 5, "big1", "big2", "z", "y", "x")
		}

		x.compact(3)
		for i, r := range readers {
			keys, err := r.processKeys(0, fmt.Sprint("g", i), -1)
			require.ErrorIs(t, err, leat.ErrOffsetOutOfRange, "reader %d got %q", i, keys)
			require.ErrorContains(t, err, "tombstone")
		}
	})
}
