package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/peer"
	"github.com/leatlog/leat/internal/store"
)

// fetchFixture is a remote fetch of two partitions, without a network.
type fetchFixture struct {
	x    *remoteReads
	f    *remoteFlight
	woke chan struct{}
	a, b *reader
}

func newFetchFixture(at base.Offset) *fetchFixture {
	c := &Node{clock: base.SystemClock{}}
	l := &fetchFixture{x: newRemoteReads(c), woke: make(chan struct{}, 1)}
	l.f = &remoteFlight{remoteSource: remoteSource{node: 2}, cancel: func() {}, index: make(map[*Partition]int)}
	topic := &Topic{name: "t"}
	toRead := func(number int32) *reader {
		p := &Partition{c: c, topic: topic, number: number, shard: 16 + base.ShardID(number)}
		r := &reader{c: c, part: p, replica: p, wake: l.woke}
		r.remote.at, r.remote.flight = at, l.f
		l.f.add(r)
		return r
	}
	l.a, l.b = toRead(0), toRead(1)
	return l
}

// take returns how many batches a reader gets, and its next offset.
func (l *fetchFixture) take(t *testing.T, r *reader, from base.Offset) (batches int, next base.Offset) {
	t.Helper()
	var f store.Fetch
	require.NoError(t, l.x.take(r, &f, from))
	return len(f.Batches), f.HighWatermark
}

// A partition may be empty in a response only because the response was full. A reader that treated
// that as compaction would skip records.
func TestFetchStarvedPartitionSkipsNothing(t *testing.T) {
	t.Parallel()
	l := newFetchFixture(7)
	got := []peer.Fetched{
		{HighWatermark: 100, Batches: [][]byte{make([]byte, 61)}},
		{HighWatermark: 100},
	}
	require.Empty(t, l.x.handleResponse(l.f, got, nil))
	batches, _ := l.take(t, l.a, 7)
	require.Equal(t, 1, batches)
	batches, next := l.take(t, l.b, 7)
	require.Zero(t, batches)
	require.Equal(t, base.Offset(7), next)
	require.True(t, l.b.remote.queued, "the partition is fetched again")
	require.True(t, l.b.remote.alone, "the partition gets a fetch of its own")
}

// A response may be older than the bounds known from another. It says nothing about the offsets in
// between.
func TestFetchStaleResponseSkipsNothing(t *testing.T) {
	t.Parallel()
	l := newFetchFixture(7)
	l.a.replica.learn(0, 60)
	require.Empty(t, l.x.handleResponse(l.f, []peer.Fetched{{HighWatermark: 7}, {HighWatermark: 7}}, nil))
	require.Equal(t, base.Offset(60), l.a.HighWatermark())
	batches, next := l.take(t, l.a, 7)
	require.Zero(t, batches)
	require.Equal(t, base.Offset(7), next)
	require.True(t, l.a.remote.queued)
	require.False(t, l.a.remote.has)
}

// An empty response that had space means that compaction removed everything up to its high
// watermark, and no further.
func TestFetchEmptyResponseSkipsToHighWatermark(t *testing.T) {
	t.Parallel()
	l := newFetchFixture(7)
	l.a.replica.learn(0, 60)
	require.Empty(t, l.x.handleResponse(l.f, []peer.Fetched{{HighWatermark: 20}, {HighWatermark: 7}}, nil))
	<-l.woke
	batches, next := l.take(t, l.a, 7)
	require.Zero(t, batches)
	require.Equal(t, base.Offset(20), next)
	require.True(t, l.b.remote.queued)
}

// A response for an offset that the reader no longer wants is dropped, or it would be mistaken for
// the wanted data.
func TestFetchDropsResponseForOldOffset(t *testing.T) {
	t.Parallel()
	l := newFetchFixture(7)
	require.False(t, l.x.want(l.a, 3))
	require.Empty(t, l.x.handleResponse(l.f, []peer.Fetched{{HighWatermark: 20}, {HighWatermark: 20}}, nil))
	require.False(t, l.a.remote.has)
	require.True(t, l.b.remote.has)
	batches, next := l.take(t, l.a, 3)
	require.Zero(t, batches)
	require.Equal(t, base.Offset(3), next)
}

// A failed fetch is retried on another node. A fetch that was canceled to be resent is not a
// failure.
func TestFetchRetriesAfterFailure(t *testing.T) {
	t.Parallel()
	l := newFetchFixture(7)
	l.x.c.leaders.Learn(routing.Leadership{Shard: 16, Node: 2, Term: 3})
	l.x.c.leaders.Learn(routing.Leadership{Shard: 17, Node: 3, Term: 3})
	require.Empty(t, l.x.handleResponse(l.f, nil, &peer.UnreachableError{Node: 2, Addr: "two", Err: errors.New("no route")}))
	require.Zero(t, l.x.c.leaders.Get(16).Node, "an unreachable node is no longer the known leader")
	require.Equal(t, routing.Leadership{Shard: 17, Node: 3, Term: 3}, l.x.c.leaders.Get(17), "this shard has another leader")
	require.True(t, l.a.remote.queued)
	require.True(t, l.a.remote.leaderOnly)
	require.True(t, l.a.remote.notBefore.After(time.Now()))

	l = newFetchFixture(7)
	l.f.joined = true
	require.Empty(t, l.x.handleResponse(l.f, nil, context.Canceled))
	require.True(t, l.a.remote.queued)
	require.False(t, l.a.remote.leaderOnly)
	require.Zero(t, l.a.remote.notBefore)
}
