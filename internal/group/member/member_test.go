package member

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
)

// aheadCoordinator simulates a coordinator on a node with newer topic metadata. Like a real one, it
// sends an assignment once, and again in response to a full heartbeat.
type aheadCoordinator struct {
	engine.Groups
	gives []coordinator.TopicPartitions
}

// FetchOffsets omits the member ID, which the real coordinator does not know.
func (c *aheadCoordinator) FetchOffsets(ctx context.Context, req coordinator.FetchRequest) ([]coordinator.CommittedOffset, error) {
	req.Member = ""
	return c.Groups.FetchOffsets(ctx, req)
}

func newAheadCoordinator(l *testLog, gives ...coordinator.TopicPartitions) *aheadCoordinator {
	return &aheadCoordinator{l.service, gives}
}

func (a *aheadCoordinator) Heartbeat(_ context.Context, req coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error) {
	resp := coordinator.HeartbeatResponse{Member: req.Member, Epoch: 1}
	if req.Epoch == coordinator.JoinEpoch || req.Topics != nil && req.RebalanceTimeout != 0 && req.Owned != nil {
		resp.Assignment = &coordinator.Assignment{Topics: a.gives}
	}
	return resp, nil
}

// Nodes apply metadata independently, so a member may be assigned a partition that its node does
// not know yet. It starts reading once the node catches up.
func TestMemberAssignmentAheadOfLocalMetadata(t *testing.T) {
	t.Parallel()
	again := func(t *testing.T, m *Member) []base.TopicPartition {
		require.NoError(t, m.heartbeat(t.Context()))
		require.NoError(t, m.reconcile(t.Context()))
		return m.Assignment()
	}
	t.Run("topic", func(t *testing.T) {
		l := open(t)
		id := coordinator.TopicID(l.CreateTopic("t", 1).ID)
		a := newAheadCoordinator(l, coordinator.TopicPartitions{ID: coordinator.TopicID{7}, Partitions: []int32{0}},
			coordinator.TopicPartitions{Topic: "t", ID: id, Partitions: []int32{0}})
		m := memberOf(t, l, a)
		require.NoError(t, m.reconcile(t.Context()))
		require.Equal(t, parts("t", 0), m.Assignment())
		id = coordinator.TopicID(l.CreateTopic("u", 1).ID)
		a.gives[0] = coordinator.TopicPartitions{Topic: "u", ID: id, Partitions: []int32{0}}
		require.Equal(t, append(parts("t", 0), parts("u", 0)...), again(t, m))
	})
	t.Run("partition", func(t *testing.T) {
		l := open(t)
		topic := l.CreateTopic("t", 1)
		a := newAheadCoordinator(l, coordinator.TopicPartitions{Topic: "t", ID: coordinator.TopicID(topic.ID), Partitions: []int32{0, 1}})
		m := memberOf(t, l, a)
		require.NoError(t, m.reconcile(t.Context()))
		require.Equal(t, parts("t", 0), again(t, m))
		l.AddPartitions("t", 2)
		require.Equal(t, parts("t", 0, 1), again(t, m))
		a.gives = nil
		require.Equal(t, parts("t", 0, 1), again(t, m), "it does not ask any more")
	})
}

// slowCoordinator responds only to the first heartbeat.
type slowCoordinator struct {
	*aheadCoordinator
	left []time.Duration // timeouts of the later heartbeats
}

func (s *slowCoordinator) Heartbeat(ctx context.Context, req coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error) {
	if req.Epoch == coordinator.JoinEpoch {
		return s.aheadCoordinator.Heartbeat(ctx, req)
	}
	end, _ := ctx.Deadline()
	s.left = append(s.left, time.Until(end))
	return coordinator.HeartbeatResponse{}, context.DeadlineExceeded
}

// A response that arrives after the session timeout may assign partitions that another member now
// owns.
func TestMemberHeartbeatTimesOutWithinSession(t *testing.T) {
	t.Parallel()
	l := openWith(t, groupconfig.Config{SessionTimeout: 3 * time.Second, HeartbeatInterval: time.Second}, base.SystemClock{})
	for _, tc := range []struct {
		session, most time.Duration
	}{
		{0, 3 * time.Second},
		{2 * time.Second, 2 * time.Second},
		{time.Minute, RequestTimeout},
	} {
		s := &slowCoordinator{aheadCoordinator: newAheadCoordinator(l)}
		m := memberOf(t, l, s, func(o *Options) { o.SessionTimeout = tc.session })
		require.ErrorIs(t, m.backgroundHeartbeat(), coordinator.ErrNotAvailable)
		require.Len(t, s.left, 1)
		require.LessOrEqual(t, s.left[0], tc.most)
	}
}

// reassigningCoordinator changes the assignment while a member fetches its committed offsets.
type reassigningCoordinator struct {
	*aheadCoordinator
	meanwhile func() // called once, after the fetch
}

func (h *reassigningCoordinator) FetchOffsets(ctx context.Context, req coordinator.FetchRequest) ([]coordinator.CommittedOffset, error) {
	found, err := h.aheadCoordinator.FetchOffsets(ctx, req)
	if do := h.meanwhile; do != nil {
		h.meanwhile = nil
		do()
	}
	return found, err
}

// If a partition is revoked and reassigned while the member fetches its committed offset, the
// member resumes from the offset that the interim owner committed.
func TestMemberReassignmentDuringOffsetFetch(t *testing.T) {
	t.Parallel()
	l := open(t)
	id := coordinator.TopicID(l.CreateTopic("t", 1).ID)
	l.Produce("t", 0, "a", "b", "c")
	given := coordinator.TopicPartitions{Topic: "t", ID: id, Partitions: []int32{0}}
	h := &reassigningCoordinator{aheadCoordinator: newAheadCoordinator(l, given)}
	m := memberOf(t, l, h)
	gives := func(list ...coordinator.TopicPartitions) {
		h.gives = list
		m.full = true // a full heartbeat gets the assignment again
		require.NoError(t, m.heartbeat(t.Context()))
	}
	h.meanwhile = func() {
		gives()
		_, err := l.service.ResetOffsets(t.Context(), coordinator.ResetRequest{Group: "g", Offsets: []coordinator.OffsetCommit{{Topic: "t", ID: id, Offset: 2}}})
		require.NoError(t, err)
		gives(given)
	}
	require.NoError(t, m.reconcile(t.Context()))
	require.Equal(t, parts("t", 0), m.Assignment())
	at, err := m.consumer.Position(base.TopicPartition{Topic: "t", Partition: 0})
	require.NoError(t, err)
	require.Equal(t, base.Offset(2), at)
}

// The partition has just moved off this node, so a Start that reads it, such as AtTime, gets
// ErrTopicDeleted. The member starts reading shortly afterwards.
func TestMemberPartitionMovesDuringStart(t *testing.T) {
	l := open(t)
	l.CreateTopic("t", 1)
	moved := false
	start := func(ctx context.Context, p *catalog.Partition, committed bool) (base.Offset, error) {
		if !moved {
			moved = true
			return 0, p.MapError(storetype.ErrPartitionDropped)
		}
		return consume.Earliest().Offset(ctx, p, committed)
	}
	m := memberOf(t, l, l.service, func(o *Options) { o.Start.Offset = start })
	for range 20 {
		_ = m.reconcile(t.Context())
		require.NoError(t, m.heartbeat(t.Context()))
	}
	require.Equal(t, parts("t", 0), m.Assignment())
}

// failingCoordinator notifies its members after every failure.
type failingCoordinator struct {
	*aheadCoordinator
	news     chan struct{}
	attempts chan time.Time
}

func (f *failingCoordinator) Heartbeat(ctx context.Context, req coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error) {
	if req.Epoch == coordinator.JoinEpoch {
		return f.aheadCoordinator.Heartbeat(ctx, req)
	}
	select {
	case f.attempts <- time.Now():
	case <-ctx.Done():
	}
	f.news <- struct{}{}
	return coordinator.HeartbeatResponse{}, coordinator.ErrNotAvailable
}

// On a node with a failed disk, the coordinator fails immediately and notifies the member, which
// must still back off.
func TestMemberMemberBacksOffAfterFailures(t *testing.T) {
	t.Parallel()
	l := open(t)
	f := &failingCoordinator{newAheadCoordinator(l), make(chan struct{}, 1), make(chan time.Time)}
	m := memberOf(t, l, f)
	m.groupChanged = f.news
	go m.run()
	f.news <- struct{}{}
	last := <-f.attempts
	for range 5 {
		now := <-f.attempts
		require.GreaterOrEqual(t, now.Sub(last), retryMin)
		last = now
	}
	m.cancel()
	<-m.ended
}

// A member that was removed without knowing it must not start reading its old assignment, which
// another member now owns.
func TestMemberRemovedMemberTakesNoPartitions(t *testing.T) {
	t.Parallel()
	l := open(t)
	l.CreateTopic("t", 2)
	var taken []base.TopicPartition
	m := memberOf(t, l, l.service, func(o *Options) {
		o.OnAssigned = func(_ context.Context, tps []base.TopicPartition) { taken = append(taken, tps...) }
	})
	_, err := l.service.Heartbeat(t.Context(), coordinator.HeartbeatRequest{Group: "g", Member: m.id, Epoch: coordinator.LeaveEpoch})
	require.NoError(t, err)
	require.ErrorIs(t, m.reconcile(t.Context()), ErrLost)
	require.Empty(t, taken)
}
