package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication/replicationtest"
)

// With two of three nodes down, sends time out promptly, and the records are stored once when the
// nodes return. Close does not wait for a quorum.
func TestProduceWithoutQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		l := c.Node(1)
		topic, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, l.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
		p, err := l.NewProducer(leat.WithDeliveryTimeout(time.Second))
		require.NoError(t, err)
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("0")})
		require.NoError(t, err)
		c.Stop(2)
		c.Stop(3)
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("1")})
		require.ErrorIs(t, err, leat.ErrDeliveryTimeout)
		var reason *leat.LeaderError
		require.ErrorAs(t, err, &reason)
		t.Log(err)

		for what, call := range map[string]func(ctx context.Context) error{
			"CreateTopic":  func(ctx context.Context) error { _, err := l.CreateTopic(ctx, "u", leat.TopicConfig{}); return err },
			"AddPartition": func(ctx context.Context) error { return l.AddPartitions(ctx, "t", 2) },
			"DeleteRecord": func(ctx context.Context) error {
				part, err := topic.Partition(0)
				require.NoError(t, err)
				return part.DeleteRecords(ctx, 1)
			},
			"GroupOffsets": func(ctx context.Context) error { _, err := l.GroupOffsets(ctx, "g"); return err },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			began := time.Now()
			err := call(ctx)
			cancel()
			t.Logf("%s: %v after %v", what, err, time.Since(began))
			require.ErrorIs(t, err, context.DeadlineExceeded, what)
		}
		c.Start(2)
		m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("2")})
		for n := 3; errors.Is(err, leat.ErrDeliveryTimeout) && n < 60; n++ { // until there is a leader; a record that timed out may be stored
			m, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte(strconv.Itoa(n))})
		}
		require.NoError(t, err)
		seen := make(map[string]int)
		for _, r := range readAll(t, l, "t", int(m[0].Offset)+1) {
			seen[string(r.Value)]++
		}
		for v, n := range seen {
			require.Equal(t, 1, n, v)
		}
		c.Stop(2)
		c.Stop(1)
	})
}

// A node closes while its producers hold records that cannot be acknowledged. They get
// CloseTimeout, not their delivery timeout of minutes.
func TestCloseWithoutQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, stopAfter(time.Second))
		l := c.Node(1)
		_, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		var producers []*leat.Producer
		for range 3 {
			p, err := l.NewProducer()
			require.NoError(t, err)
			producers = append(producers, p)
		}
		_, err = producers[0].ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("0")})
		require.NoError(t, err)
		c.Stop(2)
		c.Stop(3)
		var mu sync.Mutex
		var reported []error
		for _, p := range producers {
			for n := range 10 {
				p.Produce(t.Context(), leat.Record{Topic: "t", Value: fmt.Append(nil, n)}, func(_ leat.RecordMetadata, err error) {
					mu.Lock()
					defer mu.Unlock()
					reported = append(reported, err)
				})
			}
		}
		waiting := make(chan error, 1)
		go func() {
			_, err := producers[0].ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("1")})
			waiting <- err
		}()
		began := time.Now()
		require.NoError(t, l.Close())
		require.Less(t, time.Since(began), 15*time.Second)
		require.Len(t, reported, 30)
		for _, err := range reported {
			require.ErrorIs(t, err, leat.ErrClosed)
		}
		require.ErrorIs(t, <-waiting, leat.ErrClosed)
	})
}

// callContext signals when a call is past its initial wait and blocked on the operation itself,
// which shows as a second call to Done.
type callContext struct {
	context.Context
	mu      sync.Mutex
	asked   int
	waiting chan struct{} // closed at the second call to Done
}

func (c *callContext) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked++; c.asked == 2 {
		close(c.waiting)
	}
	return c.Context.Done()
}

// A Commit without a deadline that waits for an unavailable coordinator does not block closing its
// member.
func TestCloseDuringCommitWithoutQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, stopAfter(time.Second))
		l := c.Node(1)
		_, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		p, err := l.NewProducer()
		require.NoError(t, err)
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("0")})
		require.NoError(t, err)
		g, err := l.JoinGroup(t.Context(), "g", []string{"t"})
		require.NoError(t, err)
		var rs []leat.Record
		for len(rs) == 0 {
			rs, err = g.Poll(t.Context(), 1)
			require.NoError(t, err)
		}
		c.Stop(2)
		c.Stop(3)
		g.Mark(rs...)
		ctx := &callContext{Context: context.WithoutCancel(t.Context()), waiting: make(chan struct{})}
		committed := make(chan error, 1)
		go func() { committed <- g.Commit(ctx) }()
		select {
		case <-ctx.waiting:
		case err := <-committed:
			t.Fatalf("committed without a majority: %v", err)
		}
		_ = l.Close() // the marks cannot be committed
		require.ErrorIs(t, <-committed, leat.ErrClosed)
	})
}
