package records

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// A Log without groups has no offsets topic and no coordinator goroutine, and read-only calls do
// not create them.
func TestGroupCoordinatorIsCreatedLazily(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	ctx := t.Context()
	groups, err := l.Groups(ctx)
	require.NoError(t, err)
	require.Empty(t, groups)
	_, err = l.DescribeGroup(ctx, "g")
	require.ErrorIs(t, err, leat.ErrUnknownGroup)
	_, err = l.GroupLag(ctx, "g")
	require.ErrorIs(t, err, leat.ErrUnknownGroup)
	_, err = l.ResetGroupOffsets(ctx, "g", leat.Earliest)
	require.ErrorIs(t, err, leat.ErrUnknownGroup)
	require.ErrorIs(t, l.DeleteGroup(ctx, "g"), leat.ErrUnknownGroup)
	require.ErrorIs(t, l.DeleteGroupOffsets(ctx, "g", parts("t", 0)...), leat.ErrUnknownGroup)
	offsets, err := l.GroupOffsets(ctx, "g")
	require.NoError(t, err)
	require.Empty(t, offsets)
	topics, err := l.Topics(ctx)
	require.NoError(t, err)
	require.Empty(t, topics)
}

func TestGroupAdmin(t *testing.T) {
	dir := t.TempDir()
	l := fixture.Open(t, leat.Config{Dir: dir})
	ctx := t.Context()
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	fixture.CreateTopic(t, l, "u", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a", "b", "c")
	fixture.Produce(t, l, "u", 0, "x", "y")
	g := fixture.JoinGroup(t, l, "g", []string{"t"}, leat.WithClientID("me"), leat.WithAssignor(leat.Range), leat.WithAutoCommit(0))
	_ = fixture.Collect(t, g, 2)
	require.NoError(t, g.CommitOffsets(ctx, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t", Partition: 0}: {Offset: 1, LeaderEpoch: 0, Metadata: "note"}}))

	groups, err := l.Groups(ctx)
	require.NoError(t, err)
	require.Equal(t, []leat.GroupInfo{{Group: "g", State: leat.GroupStable}}, groups)
	d, err := l.DescribeGroup(ctx, "g")
	require.NoError(t, err)
	require.Equal(t, leat.GroupStable, d.State)
	require.Equal(t, leat.Range, d.Assignor)
	require.Len(t, d.Members, 1)
	m := d.Members[0]
	require.Equal(t, g.MemberID(), m.ID)
	require.Equal(t, "me", m.ClientID)
	require.Equal(t, d.Epoch, m.Epoch)
	require.Equal(t, []string{"t"}, m.Topics)
	require.Equal(t, parts("t", 0, 1), m.Assigned)
	require.Equal(t, parts("t", 0, 1), m.Target)
	require.Empty(t, m.Revoking)
	require.Equal(t, 5*time.Minute/4*5, m.RebalanceTimeout)

	lags, err := l.GroupLag(ctx, "g")
	require.NoError(t, err)
	require.Len(t, lags, 2)
	require.False(t, lags[0].CommittedAt.IsZero())
	lags[0].CommittedAt = lags[1].CommittedAt
	require.Equal(t, []leat.PartitionLag{
		{TopicPartition: leat.TopicPartition{Topic: "t", Partition: 0}, Committed: 1, Metadata: "note", HighWatermark: 3, Lag: 2, Member: g.MemberID()},
		{TopicPartition: leat.TopicPartition{Topic: "t", Partition: 1}, Committed: -1, Member: g.MemberID()},
	}, lags)
	require.Equal(t, map[leat.TopicPartition]int64{{Topic: "t", Partition: 0}: 1, {Topic: "t", Partition: 1}: 0}, g.Lag(), "from the position")

	// Admin calls cannot change offsets while the group has members.
	_, err = l.ResetGroupOffsets(ctx, "g", leat.Earliest)
	require.ErrorIs(t, err, leat.ErrGroupNotEmpty)
	var ge *leat.GroupError
	require.ErrorAs(t, err, &ge)
	require.Equal(t, "g", ge.Group)
	require.ErrorIs(t, l.SetGroupOffsets(ctx, "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t", Partition: 0}: {}}), leat.ErrGroupNotEmpty)
	require.ErrorIs(t, l.DeleteGroup(ctx, "g"), leat.ErrGroupNotEmpty)
	require.ErrorIs(t, l.DeleteGroupOffsets(ctx, "g", parts("t", 0)...), leat.ErrGroupSubscribed)
	require.Equal(t, 1, l.Metrics().GroupMembers)
	require.NoError(t, g.Close())
	require.Zero(t, l.Metrics().GroupMembers)
	// The explicit commit rewound the marks, so Close committed only the start offset of the other partition.
	require.Equal(t, leat.GroupMetrics{CommittedOffsets: 2, PartitionsAssigned: 2, PartitionsRevoked: 2}, l.Metrics().Groups)

	at, err := l.ResetGroupOffsets(ctx, "g", leat.AtOffset(99))
	require.NoError(t, err)
	require.Equal(t, map[leat.TopicPartition]leat.Offset{{Topic: "t", Partition: 0}: 3, {Topic: "t", Partition: 1}: 0}, mergeOffsets(at, map[leat.TopicPartition]leat.Offset{{Topic: "t", Partition: 1}: 0}))
	at, err = l.ResetGroupOffsets(ctx, "g", leat.Latest, "t", "u")
	require.NoError(t, err)
	require.Equal(t, map[leat.TopicPartition]leat.Offset{{Topic: "t", Partition: 0}: 3, {Topic: "t", Partition: 1}: 0, {Topic: "u", Partition: 0}: 2}, at)
	require.NoError(t, l.SetGroupOffsets(ctx, "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "u", Partition: 0}: {Offset: 1, Metadata: "from u"}}))
	require.ErrorIs(t, l.DeleteGroupOffsets(ctx, "g", parts("nope", 0)...), leat.ErrUnknownTopic)
	require.NoError(t, l.DeleteGroupOffsets(ctx, "g", parts("t", 0, 1)...))

	require.NoError(t, l.Close())
	l = fixture.Open(t, leat.Config{Dir: dir})
	offsets, err := l.GroupOffsets(ctx, "g")
	require.NoError(t, err)
	require.Equal(t, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "u", Partition: 0}: {Offset: 1, Metadata: "from u"}}, offsets)
	require.NoError(t, l.DeleteGroup(ctx, "g"))
	require.ErrorIs(t, l.DeleteGroup(ctx, "g"), leat.ErrUnknownGroup)
	groups, err = l.Groups(ctx)
	require.NoError(t, err)
	require.Empty(t, groups)

	// Offsets can be set for a group that has never had members.
	at, err = l.ResetGroupOffsets(ctx, "new", leat.AtOffset(2), "t")
	require.NoError(t, err)
	require.Len(t, at, 2)
	g = fixture.JoinGroup(t, l, "new", []string{"t"})
	require.Equal(t, []string{"0:2=c"}, fixture.Values(fixture.Collect(t, g, 1)))
}

func mergeOffsets(a, b map[leat.TopicPartition]leat.Offset) map[leat.TopicPartition]leat.Offset {
	for tp, o := range b {
		if _, ok := a[tp]; !ok {
			a[tp] = o
		}
	}
	return a
}

func TestGroupBadInput(t *testing.T) {
	l := fixture.Open(t, leat.Config{Groups: leat.GroupsConfig{MaxMembers: 1}})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	ctx := t.Context()
	for _, tc := range []struct {
		what   string
		group  string
		topics []string
		opts   []leat.GroupOption
		is     error
		text   string
	}{
		{"no group", "", []string{"t"}, nil, leat.ErrInvalidName, "group"},
		{"long group", strings.Repeat("g", 40000), []string{"t"}, nil, leat.ErrInvalidName, "32767"},
		{"no topics", "g", nil, nil, leat.ErrInvalidConfig, "at least one topic"},
		{"bad topic", "g", []string{"a/b"}, nil, leat.ErrInvalidName, "a/b"},
		{"assign", "g", []string{"t"}, []leat.GroupOption{leat.Assign("t", 0)}, leat.ErrInvalidConfig, "the group assigns"},
		{"assignor", "g", []string{"t"}, []leat.GroupOption{leat.WithAssignor("sticky")}, leat.ErrInvalidConfig, "uniform, range or roundrobin"},
		{"instance", "g", []string{"t"}, []leat.GroupOption{leat.WithInstanceID(strings.Repeat("i", 40000))}, leat.ErrInvalidConfig, "32767"},
		{"client", "g", []string{"t"}, []leat.GroupOption{leat.WithClientID(strings.Repeat("i", 40000))}, leat.ErrInvalidConfig, "32767"},
		{"session", "g", []string{"t"}, []leat.GroupOption{leat.WithSessionTimeout(1)}, leat.ErrInvalidConfig, "session.timeout.ms"},
		{"poll interval", "g", []string{"t"}, []leat.GroupOption{leat.WithMaxPollInterval(-1)}, leat.ErrInvalidConfig, "max.poll.interval.ms"},
		{"rebalance", "g", []string{"t"}, []leat.GroupOption{leat.WithRebalanceTimeout(1)}, leat.ErrInvalidConfig, "rebalance.timeout.ms"},
		{"poll records", "g", []string{"t"}, []leat.GroupOption{leat.WithMaxPollRecords(-1)}, leat.ErrInvalidConfig, "max.poll.records"},
		{"start", "g", []string{"t"}, []leat.GroupOption{leat.StartAt(nil)}, leat.ErrInvalidConfig, "StartAt"},
	} {
		_, err := l.JoinGroup(ctx, tc.group, tc.topics, append(tc.opts, nil)...)
		require.ErrorIs(t, err, tc.is, tc.what)
		require.ErrorContains(t, err, tc.text, tc.what)
	}
	topics, err := l.Topics(ctx)
	require.NoError(t, err)
	require.Len(t, topics, 1, "invalid calls create no topic")

	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	_, err = l.JoinGroup(cancelled, "g", []string{"t"})
	require.ErrorIs(t, err, context.Canceled)

	g := fixture.JoinGroup(t, l, "g", []string{"t"})
	_, err = l.JoinGroup(ctx, "g", []string{"t"})
	require.ErrorIs(t, err, leat.ErrGroupFull)
	_, err = g.Poll(cancelled, 0)
	require.ErrorIs(t, err, context.Canceled)
	fixture.Produce(t, l, "t", 0, "a")
	_ = fixture.Collect(t, g, 1)
	tp := leat.TopicPartition{Topic: "t", Partition: 0}
	require.ErrorIs(t, g.CommitOffsets(ctx, map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Metadata: strings.Repeat("m", 5000)}}), leat.ErrOffsetMetadataTooLarge)
	err = g.CommitOffsets(ctx, map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: -1}})
	var oe *leat.OffsetError
	require.ErrorAs(t, err, &oe)
	require.ErrorIs(t, g.CommitOffsets(ctx, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t", Partition: 7}: {}}), leat.ErrNotAssigned)
	g.Mark(leat.Record{Topic: "t", Offset: 1 << 40}, leat.Record{Topic: "nope"}, leat.Record{Topic: "t", Partition: -1}, leat.Record{Topic: "t", Offset: -5})
	require.NoError(t, g.Commit(ctx))
	committed, err := g.Committed(ctx)
	require.NoError(t, err)
	require.Equal(t, map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: 1}}, committed)

	require.ErrorIs(t, l.AddPartitions(ctx, offsetsTopic, 99), leat.ErrInvalidName)
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(ctx, leat.Record{Topic: offsetsTopic, Key: []byte("k")})
	require.ErrorIs(t, err, leat.ErrInvalidName)
	require.NoError(t, p.Close())
	require.ErrorIs(t, l.SetGroupOffsets(ctx, "h", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "nope", Partition: 0}: {}}), leat.ErrUnknownTopic)
	_, err = l.ResetGroupOffsets(ctx, "h", nil, "t")
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
	_, err = l.ResetGroupOffsets(ctx, "h", leat.Latest, "nope")
	require.ErrorIs(t, err, leat.ErrUnknownTopic)
	_, err = leat.Open(ctx, leat.Config{InMemory: true, Groups: leat.GroupsConfig{SessionTimeout: 1}})
	require.ErrorIs(t, err, leat.ErrInvalidConfig)
}

// Marks only move forward; CommitOffsets rewinds them.
func TestGroupSeekAndMarks(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a", "b", "c", "d")
	tp := leat.TopicPartition{Topic: "t", Partition: 0}
	g := fixture.JoinGroup(t, l, "g", []string{"t"}, leat.WithAutoCommit(0), leat.OnAssigned(func(context.Context, []leat.TopicPartition) {}))
	rs := fixture.Collect(t, g, 3)
	commit := func(want leat.Offset) {
		t.Helper()
		require.NoError(t, g.Commit(t.Context()))
		committed, err := g.Committed(t.Context(), tp)
		require.NoError(t, err)
		require.Equal(t, want, committed[tp].Offset)
	}
	commit(3)
	g.Mark(rs[0])
	commit(3)
	require.NoError(t, g.Seek(tp, 1))
	again, err := g.Poll(t.Context(), 1)
	require.NoError(t, err)
	require.Equal(t, []string{"0:1=b"}, fixture.Values(again))
	g.Mark(again...)
	commit(3)
	require.NoError(t, g.CommitOffsets(t.Context(), map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: 1}}))
	commit(1)
	g.Mark(again...)
	commit(2)
	pos, err := g.Position(tp)
	require.NoError(t, err)
	require.Equal(t, leat.Offset(2), pos)

	require.NoError(t, g.Pause())
	short, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = g.Poll(short, 0)
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, g.Resume(tp))
	require.Equal(t, []string{"0:2=c", "0:3=d"}, fixture.Values(fixture.Collect(t, g, 2)))
	require.ErrorIs(t, g.Seek(leat.TopicPartition{Topic: "t", Partition: 1}, 0), leat.ErrNotAssigned)
}

// The deletion takes several requests, and the first removes the group's last offset. As in Kafka,
// the group remains until it is deleted.
func TestDeleteGroupOffsetsAcrossRequests(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 100})
	group := strings.Repeat("g", 30_000)
	require.NoError(t, l.SetGroupOffsets(t.Context(), group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
	var all []leat.TopicPartition
	for n := range int32(100) {
		all = append(all, leat.TopicPartition{Topic: "t", Partition: n})
	}
	require.NoError(t, l.DeleteGroupOffsets(t.Context(), group, all...))
	require.NoError(t, l.DeleteGroupOffsets(t.Context(), group, all...))
	list, err := l.Groups(t.Context())
	require.NoError(t, err)
	require.Equal(t, []leat.GroupInfo{{Group: group, State: leat.GroupEmpty}}, list)
	require.NoError(t, l.DeleteGroup(t.Context(), group))
	require.ErrorIs(t, l.DeleteGroupOffsets(t.Context(), group, all...), leat.ErrUnknownGroup)
}
