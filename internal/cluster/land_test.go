package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/peer"
	"github.com/leatlog/leat/internal/store"
)

// landing is a fetch of two partitions from another node, of which no network is needed.
type landing struct {
	x    *remoteReads
	f    *remoteFlight
	woke chan struct{}
	a, b *reader
}

func newLanding(at base.Offset) *landing {
	c := &Node{clock: base.SystemClock{}}
	l := &landing{x: newRemoteReads(c), woke: make(chan struct{}, 1)}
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

// take returns where a reader goes on, and how many batches it gets.
func (l *landing) take(t *testing.T, r *reader, from base.Offset) (batches int, next base.Offset) {
	t.Helper()
	var f store.Fetch
	require.NoError(t, l.x.take(r, &f, from))
	return len(f.Batches), f.HighWatermark
}

// What an answer has no room for is there all the same: a reader that takes it for
// compacted skips it.
func TestAnEmptyAnswerBesideOthersSkipsNothing(t *testing.T) {
	t.Parallel()
	l := newLanding(7)
	got := []peer.Fetched{
		{HighWatermark: 100, Batches: [][]byte{make([]byte, 61)}},
		{HighWatermark: 100},
	}
	require.Empty(t, l.x.land(l.f, got, nil))
	batches, _ := l.take(t, l.a, 7)
	require.Equal(t, 1, batches)
	batches, next := l.take(t, l.b, 7)
	require.Zero(t, batches)
	require.Equal(t, base.Offset(7), next)
	require.True(t, l.b.remote.queued, "it is fetched again")
	require.True(t, l.b.remote.alone, "and on its own, where there is room")
}

// An answer may be older than what is known by another: it tells nothing of what is
// between.
func TestAnOldAnswerSkipsNothing(t *testing.T) {
	t.Parallel()
	l := newLanding(7)
	l.a.replica.learn(0, 60)
	require.Empty(t, l.x.land(l.f, []peer.Fetched{{HighWatermark: 7}, {HighWatermark: 7}}, nil))
	require.Equal(t, base.Offset(60), l.a.HighWatermark())
	batches, next := l.take(t, l.a, 7)
	require.Zero(t, batches)
	require.Equal(t, base.Offset(7), next)
	require.True(t, l.a.remote.queued)
	require.False(t, l.a.remote.has)
}

// An answer that is empty although there was room says that compaction left nothing up
// to its high watermark, and no further.
func TestAnEmptyAnswerSkipsToItsHighWatermark(t *testing.T) {
	t.Parallel()
	l := newLanding(7)
	l.a.replica.learn(0, 60)
	require.Empty(t, l.x.land(l.f, []peer.Fetched{{HighWatermark: 20}, {HighWatermark: 7}}, nil))
	<-l.woke
	batches, next := l.take(t, l.a, 7)
	require.Zero(t, batches)
	require.Equal(t, base.Offset(20), next)
	require.True(t, l.b.remote.queued)
}

// What a reader does not want any more is not handed out: it would be taken for what it
// wants.
func TestAnAnswerForAnotherOffsetIsDropped(t *testing.T) {
	t.Parallel()
	l := newLanding(7)
	require.False(t, l.x.want(l.a, 3))
	require.Empty(t, l.x.land(l.f, []peer.Fetched{{HighWatermark: 20}, {HighWatermark: 20}}, nil))
	require.False(t, l.a.remote.has)
	require.True(t, l.b.remote.has)
	batches, next := l.take(t, l.a, 3)
	require.Zero(t, batches)
	require.Equal(t, base.Offset(3), next)
}

// A fetch that fails is tried again, and elsewhere; what it was sent again for is no
// failure.
func TestAFetchThatFailsIsTriedAgain(t *testing.T) {
	t.Parallel()
	l := newLanding(7)
	l.x.c.leaders.learn(leadership{Shard: 16, Node: 2, Term: 3})
	l.x.c.leaders.learn(leadership{Shard: 17, Node: 3, Term: 3})
	require.Empty(t, l.x.land(l.f, nil, &peer.UnreachableError{Node: 2, Addr: "two", Err: errors.New("no route")}))
	require.Zero(t, l.x.c.leaders.get(16).Node, "who does not answer is not taken for the leader")
	require.Equal(t, leadership{Shard: 17, Node: 3, Term: 3}, l.x.c.leaders.get(17), "another one leads")
	require.True(t, l.a.remote.queued)
	require.True(t, l.a.remote.leaderOnly)
	require.True(t, l.a.remote.notBefore.After(time.Now()))

	l = newLanding(7)
	l.f.joined = true
	require.Empty(t, l.x.land(l.f, nil, context.Canceled))
	require.True(t, l.a.remote.queued)
	require.False(t, l.a.remote.leaderOnly)
	require.Zero(t, l.a.remote.notBefore)
}
