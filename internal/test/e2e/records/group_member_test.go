package records

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// polling polls and marks in a goroutine until the member or the Log is closed, and sends the
// records on the returned channel.
func polling(t *testing.T, g *leat.ConsumerGroup) <-chan leat.Record {
	out := make(chan leat.Record, 10000)
	var wg sync.WaitGroup
	wg.Go(func() {
		defer close(out)
		for r, err := range g.Records(context.Background()) {
			if err != nil {
				if !errors.Is(err, leat.ErrClosed) {
					t.Error(err)
				}
				return
			}
			g.Mark(r)
			out <- r
		}
	})
	t.Cleanup(func() {
		if err := g.Close(); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
	return out
}

// event is a call of a member's callback.
type event struct {
	what string
	tps  []leat.TopicPartition
}

func recordEvents() (<-chan event, []leat.GroupOption) {
	c := make(chan event, 1000)
	on := func(what string) func(context.Context, []leat.TopicPartition) {
		return func(_ context.Context, tps []leat.TopicPartition) { c <- event{what, tps} }
	}
	return c, []leat.GroupOption{leat.OnAssigned(on("assigned")), leat.OnRevoked(on("revoked")), leat.OnLost(on("lost"))}
}

func await[T any](t testing.TB, c <-chan T) T {
	t.Helper()
	select {
	case v, ok := <-c:
		require.True(t, ok, "closed")
		return v
	case <-fixture.Context(t).Done():
		t.Fatal("timed out")
		panic("unreachable")
	}
}

func parts(topic string, numbers ...int32) []leat.TopicPartition {
	var tps []leat.TopicPartition
	for _, n := range numbers {
		tps = append(tps, leat.TopicPartition{Topic: topic, Partition: n})
	}
	return tps
}

// A member revokes partitions inside its own Poll, running the callback first. The new owner starts
// at the offset committed there.
func TestGroupRevokesInPoll(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	for p := range int32(2) {
		fixture.Produce(t, l, "t", p, "a", "b", "c", "d")
	}
	var a *leat.ConsumerGroup
	events, on := recordEvents()
	a = fixture.JoinGroup(t, l, "g", []string{"t"}, append(on, leat.WithAutoCommit(0), leat.OnRevoked(func(ctx context.Context, tps []leat.TopicPartition) {
		for _, tp := range tps {
			require.Contains(t, a.Assignment(), tp, "it has it still")
			require.NoError(t, a.CommitOffsets(ctx, map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: 3, Metadata: "so far"}}))
		}
	}))...)
	rs, err := a.Poll(fixture.Context(t), 0)
	require.NoError(t, err)
	require.Len(t, rs, 8)
	require.Equal(t, event{"assigned", parts("t", 0, 1)}, await(t, events))

	eventsB, on := recordEvents()
	b := fixture.JoinGroup(t, l, "g", []string{"t"}, on...)
	got := polling(t, b)
	short, cancel := context.WithCancel(t.Context())
	cancelled := make(chan error)
	go func() {
		_, err := a.Poll(short, 0)
		cancelled <- err
	}()
	e := await(t, eventsB)
	require.Equal(t, "assigned", e.what)
	require.Len(t, e.tps, 1)
	cancel()
	require.ErrorIs(t, await(t, cancelled), context.Canceled)

	r := await(t, got)
	require.Equal(t, leat.Offset(3), r.Offset)
	require.Equal(t, e.tps[0].Partition, r.Partition)
	committed, err := a.Committed(t.Context(), e.tps...)
	require.NoError(t, err)
	require.Contains(t, committed, e.tps[0])
	require.Len(t, a.Assignment(), 1)
	require.NotContains(t, a.Assignment(), e.tps[0])

	// The member cannot commit for a revoked partition.
	require.ErrorIs(t, a.CommitOffsets(t.Context(), map[leat.TopicPartition]leat.OffsetAndMetadata{e.tps[0]: {Offset: 1}}), leat.ErrNotAssigned)
	a.Mark(rs...)
	require.NoError(t, a.Commit(t.Context()))
	require.NoError(t, b.Commit(t.Context()))
	committed, err = b.Committed(t.Context(), e.tps...)
	require.NoError(t, err)
	require.Equal(t, leat.Offset(4), committed[e.tps[0]].Offset)
	require.NoError(t, a.Close())
}

// A fenced member gets no more records, cannot commit, reports the cause once, and rejoins.
func TestGroupMemberFenced(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a", "b", "c")
	events, on := recordEvents()
	g := fixture.JoinGroup(t, l, "g", []string{"t"}, append(on, leat.WithAutoCommit(0))...)
	rs := fixture.Collect(t, g, 2)
	require.Equal(t, "assigned", await(t, events).what)

	fixture.RemoveMember(t, l, "g", g.MemberID())
	err := g.Commit(t.Context())
	var lost *leat.MemberLostError
	require.ErrorAs(t, err, &lost)
	require.ErrorIs(t, err, leat.ErrMemberLost)
	require.ErrorIs(t, err, leat.ErrUnknownMember)
	require.Equal(t, parts("t", 0), lost.Partitions)
	require.Empty(t, g.Assignment())
	g.Mark(rs...)
	require.ErrorIs(t, g.CommitOffsets(t.Context(), map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t", Partition: 0}: {Offset: 1}}), leat.ErrMemberLost)

	_, err = g.Poll(t.Context(), 0)
	require.ErrorIs(t, err, leat.ErrMemberLost)
	require.Equal(t, event{"lost", parts("t", 0)}, await(t, events))
	require.ErrorIs(t, g.Commit(t.Context()), leat.ErrMemberLost)

	require.Equal(t, []string{"0:0=a", "0:1=b", "0:2=c"}, fixture.Values(fixture.Collect(t, g, 3)), "nothing was committed")
	require.Equal(t, event{"assigned", parts("t", 0)}, await(t, events))
	require.NoError(t, g.Commit(t.Context()))
	require.NoError(t, g.Close())
	require.Equal(t, "revoked", await(t, events).what)
}

// A static member that rejoins gets its partitions back without affecting other members.
func TestGroupStaticMembers(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 4})
	eventsA, on := recordEvents()
	a := fixture.JoinGroup(t, l, "g", []string{"t"}, append(on, leat.WithInstanceID("a"))...)
	polling(t, a)
	require.Equal(t, event{"assigned", parts("t", 0, 1, 2, 3)}, await(t, eventsA))

	eventsB, on := recordEvents()
	b := fixture.JoinGroup(t, l, "g", []string{"t"}, append(on, leat.WithInstanceID("b"))...)
	polling(t, b)
	require.Equal(t, "revoked", await(t, eventsA).what)
	had := await(t, eventsB)
	require.Len(t, had.tps, 2)

	_, err := l.JoinGroup(t.Context(), "g", []string{"t"}, leat.WithInstanceID("b"))
	require.ErrorIs(t, err, leat.ErrUnreleasedInstance)

	require.NoError(t, b.Close())
	d, err := l.DescribeGroup(t.Context(), "g")
	require.NoError(t, err)
	i := slices.IndexFunc(d.Members, func(m leat.GroupMember) bool { return m.InstanceID == "b" })
	require.EqualValues(t, -2, d.Members[i].Epoch)
	require.Equal(t, had.tps, d.Members[i].Assigned)

	eventsB, on = recordEvents()
	b = fixture.JoinGroup(t, l, "g", []string{"t"}, append(on, leat.WithInstanceID("b"))...)
	polling(t, b)
	require.Equal(t, had, await(t, eventsB))
	require.Empty(t, eventsA)
}

// A member whose instance ID is taken over stops, and cannot rejoin until the other member has
// left.
func TestGroupDuplicateInstanceID(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a", "b", "c")
	events, on := recordEvents()
	g := fixture.JoinGroup(t, l, "g", []string{"t"}, append(on, leat.WithInstanceID("one"), leat.WithAutoCommit(0))...)
	rs := fixture.Collect(t, g, 1)
	require.NoError(t, g.Commit(t.Context()))
	require.Equal(t, "assigned", await(t, events).what)
	// Simulate a temporary leave, which frees the instance ID.
	fixture.SendHeartbeat(t, l, &kmsg.ConsumerGroupHeartbeatRequest{Group: "g", MemberID: g.MemberID(), InstanceID: new("one"), MemberEpoch: int32(coordinator.StaticLeaveEpoch)})
	twin := fixture.JoinGroup(t, l, "g", []string{"t"}, leat.WithInstanceID("one"), leat.WithAutoCommit(0))
	require.Equal(t, []string{"0:1=b"}, fixture.Values(fixture.Collect(t, twin, 1)))
	require.NoError(t, twin.Commit(t.Context()))

	tp := leat.TopicPartition{Topic: "t", Partition: 0}
	g.Mark(rs...)
	require.ErrorIs(t, g.CommitOffsets(t.Context(), map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: 0}}), leat.ErrMemberLost)
	offsets, err := l.GroupOffsets(t.Context(), "g")
	require.NoError(t, err)
	require.Equal(t, leat.Offset(2), offsets[tp].Offset, "it did not go back")
	_, err = g.Poll(t.Context(), 0)
	require.ErrorIs(t, err, leat.ErrMemberLost)
	require.Equal(t, event{"lost", parts("t", 0)}, await(t, events))
	_, err = g.Poll(fixture.Context(t), 0)
	require.ErrorIs(t, err, leat.ErrUnreleasedInstance)
	require.NoError(t, twin.Close())
	for { // the member keeps retrying
		rs, err = g.Poll(fixture.Context(t), 0)
		if err == nil {
			break
		}
		require.ErrorIs(t, err, leat.ErrUnreleasedInstance)
	}
	require.Equal(t, []string{"0:2=c"}, fixture.Values(rs))
	require.NoError(t, g.Close())
}

// A group handles added partitions, a topic created after the join, and a topic that is deleted and
// recreated.
func TestGroupFollowsTopics(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	events, on := recordEvents()
	g := fixture.JoinGroup(t, l, "g", []string{"t", "u"}, append(on, leat.WithAutoCommit(0))...)
	got := polling(t, g)

	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	require.Equal(t, event{"assigned", parts("t", 0)}, await(t, events))
	require.NoError(t, l.AddPartitions(t.Context(), "t", 3))
	require.Equal(t, event{"assigned", parts("t", 1, 2)}, await(t, events))
	fixture.Produce(t, l, "t", 2, "a", "b")
	require.Equal(t, "a", string(await(t, got).Value))
	require.Equal(t, "b", string(await(t, got).Value))
	require.NoError(t, g.Commit(t.Context()))

	require.NoError(t, l.DeleteTopic(t.Context(), "t"))
	require.Equal(t, event{"revoked", parts("t", 0, 1, 2)}, await(t, events))
	fixture.CreateTopic(t, l, "u", leat.TopicConfig{})
	require.Equal(t, event{"assigned", parts("u", 0)}, await(t, events))
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 3})
	require.Equal(t, event{"assigned", parts("t", 0, 1, 2)}, await(t, events))
	fixture.Produce(t, l, "t", 2, "new")
	r := await(t, got)
	require.Equal(t, "new", string(r.Value), "the offset of the old topic is not the new one's")
	require.Equal(t, leat.Offset(0), r.Offset)
}

func TestGroupCallbackPanics(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a")
	boom := func(context.Context, []leat.TopicPartition) { panic("mine") }
	g := fixture.JoinGroup(t, l, "g", []string{"t"}, leat.OnAssigned(boom), leat.OnRevoked(boom))
	_, err := g.Poll(t.Context(), 0)
	require.EqualError(t, err, "leat: OnAssigned function panicked: mine")
	require.Equal(t, []string{"0:0=a"}, fixture.Values(fixture.Collect(t, g, 1)))
	require.EqualError(t, g.Close(), "leat: OnRevoked function panicked: mine")
	committed, err := l.GroupOffsets(t.Context(), "g")
	require.NoError(t, err)
	require.Equal(t, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t", Partition: 0}: {Offset: 1}}, committed, "the member still left gracefully")
	d, err := l.DescribeGroup(t.Context(), "g")
	require.NoError(t, err)
	require.Empty(t, d.Members)
}

// Log.Close closes members in any state and commits their marks.
func TestLogCloseEndsMembers(t *testing.T) {
	dir := t.TempDir()
	l := fixture.Open(t, leat.Config{Dir: dir})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 4})
	for p := range int32(4) {
		fixture.Produce(t, l, "t", p, "a", "b")
	}
	var got []<-chan leat.Record
	for range 3 {
		got = append(got, polling(t, fixture.JoinGroup(t, l, "g", []string{"t"})))
	}
	idle := fixture.JoinGroup(t, l, "h", []string{"t"})
	_ = fixture.Collect(t, idle, 8)
	seen := make(map[leat.TopicPartition]leat.Offset)
	for len(seen) < 4 || slices.ContainsFunc(parts("t", 0, 1, 2, 3), func(tp leat.TopicPartition) bool { return seen[tp] != 2 }) {
		select {
		case r := <-got[0]:
			seen[leat.TopicPartition{Topic: r.Topic, Partition: r.Partition}] = r.Offset + 1
		case r := <-got[1]:
			seen[leat.TopicPartition{Topic: r.Topic, Partition: r.Partition}] = r.Offset + 1
		case r := <-got[2]:
			seen[leat.TopicPartition{Topic: r.Topic, Partition: r.Partition}] = r.Offset + 1
		case <-fixture.Context(t).Done():
			t.Fatal("timed out")
		}
	}
	require.NoError(t, l.Close())
	require.ErrorIs(t, idle.Commit(t.Context()), leat.ErrClosed)
	_, err := idle.Poll(t.Context(), 0)
	require.ErrorIs(t, err, leat.ErrClosed)
	_, err = l.JoinGroup(t.Context(), "g", []string{"t"})
	require.ErrorIs(t, err, leat.ErrClosed)

	l = fixture.Open(t, leat.Config{Dir: dir})
	for _, group := range []string{"g", "h"} {
		lags, err := l.GroupLag(t.Context(), group)
		require.NoError(t, err)
		require.Len(t, lags, 4)
		for _, p := range lags {
			require.Zero(t, p.Lag, "%s %v", group, p)
			require.Equal(t, leat.Offset(2), p.Committed)
		}
	}
}

// Members of a Log that crashed do not delay the members of the reopened Log.
func TestGroupAfterACrash(t *testing.T) {
	dir := t.TempDir() + "/copy"
	l := fixture.Open(t, leat.Config{Dir: t.TempDir()})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	fixture.Produce(t, l, "t", 0, "a", "b")
	g := fixture.JoinGroup(t, l, "g", []string{"t"})
	_ = fixture.Collect(t, g, 1)
	require.NoError(t, g.Commit(t.Context()))
	s := fixture.JoinGroup(t, l, "s", []string{"t"}, leat.WithInstanceID("one"))
	_ = fixture.Collect(t, s, 1)
	require.NoError(t, s.Commit(t.Context()))
	require.NoError(t, fixture.Server(l).Checkpoint(t.Context(), dir)) // equivalent to the state after a crash

	l = fixture.Open(t, leat.Config{Dir: dir})
	g = fixture.JoinGroup(t, l, "g", []string{"t"})
	require.Equal(t, []string{"0:1=b"}, fixture.Values(fixture.Collect(t, g, 1)))
	require.Equal(t, parts("t", 0, 1), g.Assignment())
	s = fixture.JoinGroup(t, l, "s", []string{"t"}, leat.WithInstanceID("one"))
	require.Equal(t, []string{"0:1=b"}, fixture.Values(fixture.Collect(t, s, 1)))
}

// Work started in a callback can keep using its context, which is the context of Poll.
func TestGroupCallbackContextOutlivesCallback(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a")
	var given context.Context
	g := fixture.JoinGroup(t, l, "g", []string{"t"}, leat.OnAssigned(func(ctx context.Context, _ []leat.TopicPartition) { given = ctx }))
	rs, err := g.Poll(t.Context(), 1)
	require.NoError(t, err)
	require.Len(t, rs, 1)
	require.NoError(t, given.Err())
}

// A member whose committed offset is beyond the partition's end is reset, and then commits its
// actual progress.
func TestGroupMarksAfterOffsetBeyondEnd(t *testing.T) {
	t.Parallel()
	l := fixture.Open(t, leat.Config{})
	_, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
	require.NoError(t, err)
	p, err := l.NewProducer()
	require.NoError(t, err)
	for range 3 {
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t"})
		require.NoError(t, err)
	}
	tp := leat.TopicPartition{Topic: "t", Partition: 0}
	require.NoError(t, l.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: 100}}))
	g, err := l.JoinGroup(t.Context(), "g", []string{"t"}, leat.WithResetPolicy(leat.ResetEarliest))
	require.NoError(t, err)
	defer g.Close()
	rs, err := g.Poll(t.Context(), 10)
	require.NoError(t, err)
	g.Mark(rs...)
	require.NoError(t, g.Commit(t.Context()))
	got, err := g.Committed(t.Context())
	require.NoError(t, err)
	require.Equal(t, leat.Offset(3), got[tp].Offset)
}
