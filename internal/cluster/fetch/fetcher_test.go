package fetch

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/core/coretest"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
)

// fetchFixture is a remote fetch of two partitions, without a network.
type fetchFixture struct {
	x    *Fetcher
	f    *flight
	woke chan struct{}
	a, b *reader
}

func newFetchFixture(t *testing.T, at base.Offset) *fetchFixture {
	c := coretest.New(t, 3, 2, 1)
	l := &fetchFixture{x: New(c.Core), woke: make(chan struct{}, 1)}
	l.f = &flight{source: source{node: 2}, cancel: func() {}, index: make(map[*core.Partition]int)}
	toRead := func(number int32) *reader {
		r := &reader{fetcher: l.x, part: c.Topic("t").Partition(number), wake: l.woke}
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
	var f storetype.Fetch
	require.NoError(t, l.x.take(r, &f, from))
	return len(f.Batches), f.HighWatermark
}

// A partition may be empty in a response only because the response was full. A reader that treated
// that as compaction would skip records.
func TestFetchStarvedPartitionSkipsNothing(t *testing.T) {
	t.Parallel()
	l := newFetchFixture(t, 7)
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
	l := newFetchFixture(t, 7)
	l.a.part.Learn(0, 60)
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
	l := newFetchFixture(t, 7)
	l.a.part.Learn(0, 60)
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
	l := newFetchFixture(t, 7)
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
	l := newFetchFixture(t, 7)
	l.x.core.Leaders.Learn(routing.Leadership{Shard: l.a.part.Shard, Node: 2, Term: 3})
	l.x.core.Leaders.Learn(routing.Leadership{Shard: l.b.part.Shard, Node: 3, Term: 3})
	require.Empty(t, l.x.handleResponse(l.f, nil, &peer.UnreachableError{Node: 2, Addr: "two", Err: errors.New("no route")}))
	require.Zero(t, l.x.core.Leaders.Get(l.a.part.Shard).Node, "an unreachable node is no longer the known leader")
	require.Equal(t, routing.Leadership{Shard: l.b.part.Shard, Node: 3, Term: 3}, l.x.core.Leaders.Get(l.b.part.Shard), "this shard has another leader")
	require.True(t, l.a.remote.queued)
	require.True(t, l.a.remote.leaderOnly)
	require.True(t, l.a.remote.notBefore.After(time.Now()))

	l = newFetchFixture(t, 7)
	l.f.joined = true
	require.Empty(t, l.x.handleResponse(l.f, nil, context.Canceled))
	require.True(t, l.a.remote.queued)
	require.False(t, l.a.remote.leaderOnly)
	require.Zero(t, l.a.remote.notBefore)
}

// The first offsets of aborted transactions in a peer's Fetch response suffice to classify every
// batch.
func TestAbortedInFetched(t *testing.T) {
	t.Parallel()
	var f peer.Fetched
	at := base.Offset(10)
	add := func(batch []byte) {
		recordbatch.SetBaseOffset(batch, at)
		f.Batches = append(f.Batches, batch)
		at++
	}
	data := func(producer int64) {
		add(batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: producer, Transactional: true}, 1, "v"))
	}
	end := func(producer int64, commit bool) {
		add(recordbatch.BuildMarker(recordbatch.Marker{Commit: commit}, producer, 0, 1))
	}
	data(1)       // 10, in an aborted transaction that began at 5
	data(2)       // 11, committed
	end(1, false) // 12
	data(1)       // 13, committed
	end(2, true)  // 14
	end(1, true)  // 15
	data(2)       // 16, aborted after the fetched range
	f.Aborted = []peer.Aborted{{ProducerID: 2, First: 16}, {ProducerID: 1, First: 5}}

	read := storetype.Fetch{Aborted: abortedIn(&f)}
	require.Equal(t, []storetype.AbortedTransaction{{ProducerID: 1, First: 5, Marker: 12}, {ProducerID: 2, First: 16, Marker: math.MaxInt64}}, read.Aborted)
	var aborted []base.Offset
	for _, b := range f.Batches {
		h, err := recordbatch.ParseHeader(b)
		require.NoError(t, err)
		if read.IsAborted(&h) {
			aborted = append(aborted, h.BaseOffset)
		}
	}
	require.Equal(t, []base.Offset{10, 16}, aborted)
}
