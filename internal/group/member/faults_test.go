package member

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/test/testenv"
)

// steppedClock advances only when the test advances it. Its timers never fire; the coordinator
// checks the time on each request.
type steppedClock struct{ passed atomic.Int64 }

func (c *steppedClock) Now() time.Time {
	return time.Unix(1e9, 0).Add(time.Duration(c.passed.Load()))
}

func (c *steppedClock) NewTimer(time.Duration) base.Timer { return stoppedTimer{} }

type stoppedTimer struct{}

func (stoppedTimer) C() <-chan time.Time      { return nil }
func (stoppedTimer) Reset(time.Duration) bool { return false }
func (stoppedTimer) Stop() bool               { return false }

// flakyCoordinator drops requests and responses, and handles some requests twice, as happens with
// retries.
type flakyCoordinator struct {
	engine.Groups
	rng    *rand.Rand
	healed bool
	late   []func() // abandoned requests that are still in flight
}

func callFlaky[Q, A any](s *flakyCoordinator, ctx context.Context, req Q, call func(context.Context, Q) (A, error)) (A, error) {
	var none A
	if s.healed {
		return call(ctx, req)
	}
	switch s.rng.IntN(8) {
	case 0:
		return none, context.DeadlineExceeded
	case 1:
		_, _ = call(ctx, req)
		return none, context.DeadlineExceeded
	case 2:
		_, _ = call(ctx, req)
	case 3:
		s.late = append(s.late, func() { _, _ = call(ctx, req) })
		return none, context.DeadlineExceeded
	}
	return call(ctx, req)
}

func (s *flakyCoordinator) Heartbeat(ctx context.Context, req coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error) {
	return callFlaky(s, ctx, req, s.Groups.Heartbeat)
}

func (s *flakyCoordinator) FetchOffsets(ctx context.Context, req coordinator.FetchRequest) ([]coordinator.CommittedOffset, error) {
	return callFlaky(s, ctx, req, s.Groups.FetchOffsets)
}

// Despite lost messages and coordinator moves, each partition has exactly one owner soon after the
// last fault.
func TestMemberConvergesAfterFaults(t *testing.T) {
	for seed := range testenv.Size[uint64](15, 100) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { healGroup(t, seed) })
	}
}

func healGroup(t *testing.T, seed uint64) {
	const heartbeat, session = 300 * time.Millisecond, 3 * time.Second
	clock := new(steppedClock)
	l := openWith(t, groupconfig.Config{OffsetsPartitions: 1, SessionTimeout: session, HeartbeatInterval: heartbeat}, clock)
	partitions := 4
	l.CreateTopic("t", partitions)
	rng := rand.New(rand.NewPCG(seed, 1))
	s := &flakyCoordinator{Groups: l.service, rng: rng, healed: true}
	join := func() *Member {
		s.healed = true
		defer func() { s.healed = false }()
		return memberOf(t, l, s)
	}
	settle := func(m *Member) {
		m.reconcileFailure = statelog.Pace{} // skip the error backoff
		_ = m.reconcile(t.Context())
	}
	members := []*Member{join(), join(), join()}
	for range 30 + rng.IntN(150) {
		i := rng.IntN(len(members))
		m := members[i]
		switch rng.IntN(20) {
		case 0:
			_ = m.sendLeave(t.Context()) // otherwise it dies without leaving
			members[i] = join()
		case 1:
			l.env.Groups.Existing().Unload(0)
		case 2:
			if partitions < 8 {
				partitions++
				l.AddPartitions("t", partitions)
			}
		case 3:
			clock.passed.Add(rng.Int64N(int64(session)))
		case 4:
			if len(s.late) > 0 {
				n := rng.IntN(len(s.late))
				s.late[n]()
				s.late = append(s.late[:n], s.late[n+1:]...)
			}
		case 5, 6, 7, 8, 9, 10:
			settle(m)
		default:
			_ = m.heartbeat(t.Context())
			clock.passed.Add(rng.Int64N(int64(heartbeat)))
		}
	}
	s.healed = true
	for _, arrive := range s.late {
		arrive()
	}
	for range 2 * session / heartbeat {
		clock.passed.Add(int64(heartbeat))
		for _, m := range members {
			settle(m)
			require.NoError(t, m.heartbeat(t.Context()))
		}
	}
	readers := make(map[base.TopicPartition]int)
	for i, m := range members {
		for _, tp := range m.Assignment() {
			require.NotContains(t, readers, tp, "seed %d", seed)
			readers[tp] = i
		}
		require.Equal(t, m.Assignment(), m.consumer.Assignment(), "seed %d", seed)
	}
	require.Len(t, readers, partitions, "seed %d: %v", seed, readers)
}

// lossyCoordinator handles a heartbeat and drops the response.
type lossyCoordinator struct {
	engine.Groups
	deaf bool
}

func (d *lossyCoordinator) Heartbeat(ctx context.Context, req coordinator.HeartbeatRequest) (coordinator.HeartbeatResponse, error) {
	resp, err := d.Groups.Heartbeat(ctx, req)
	if d.deaf {
		d.deaf = false
		return coordinator.HeartbeatResponse{}, context.DeadlineExceeded
	}
	return resp, err
}

// A partition is assigned in a lost response and revoked before the next heartbeat. The member
// never saw it, so it never explicitly acknowledges the revocation.
func TestMemberRevokesAssignmentFromLostResponse(t *testing.T) {
	l := open(t)
	l.CreateTopic("t", 2)
	d := &lossyCoordinator{Groups: l.service}
	a := memberOf(t, l, d)
	require.NoError(t, a.reconcile(t.Context()))
	b := memberOf(t, l, l.service)
	require.NoError(t, a.heartbeat(t.Context()))
	require.NoError(t, a.reconcile(t.Context()))
	require.NoError(t, a.heartbeat(t.Context()))
	require.Len(t, a.Assignment(), 1)
	require.NoError(t, b.sendLeave(t.Context()))
	d.deaf = true
	require.Error(t, a.heartbeat(t.Context())) // assigns the other partition; the response is lost
	c := memberOf(t, l, l.service)             // the partition's new target
	for range 20 {
		require.NoError(t, a.heartbeat(t.Context()))
		require.NoError(t, a.reconcile(t.Context()))
		require.NoError(t, c.heartbeat(t.Context()))
		require.NoError(t, c.reconcile(t.Context()))
	}
	require.Len(t, c.Assignment(), 1, "nobody reads the partition until a's rebalance timeout")
}
