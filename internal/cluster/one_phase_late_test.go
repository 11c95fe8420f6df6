package cluster_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/replication/replicationtest"
)

// put writes the row "k" without reading it, and a record to each of the topics.
func (s shop) put(node int, timeout time.Duration, value string, topics ...string) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), timeout)
	defer cancel()
	rows, err := s.Node(node).Table(ctx, "rows")
	require.NoError(s.t, err)
	return s.Node(node).Update(ctx, func(tx *leat.Tx) (err error) {
		for _, topic := range topics {
			err = errors.Join(err, tx.Produce(leat.Record{Topic: topic}))
		}
		return errors.Join(err, tx.Put(rows, []byte("k"), []byte(value)))
	})
}

// A commit is delayed on its connection, and the next call of the same node takes a faster one.
func TestAbandonedCommitPrecedesLaterCalls(t *testing.T) {
	t.Parallel()
	// Each call returns the number that the row must keep.
	for name, later := range map[string]func(s shop, node int) int{
		"one-phase commit": func(s shop, node int) int {
			require.NoError(s.t, s.put(node, time.Minute, "2"))
			return 2
		},
		"two-phase commit": func(s shop, node int) int {
			require.NoError(s.t, s.put(node, time.Minute, "2", "far"))
			return 2
		},
		"Get": func(s shop, node int) int { return rowNumber(s.t, s.Node(node), "k") },
		"View": func(s shop, node int) (n int) {
			rows, err := s.Node(node).Table(s.t.Context(), "rows")
			require.NoError(s.t, err)
			require.NoError(s.t, s.Node(node).View(s.t.Context(), func(tx *leat.Tx) error {
				v, _, err := tx.Get(rows, []byte("k"))
				n = int(v[0] - '0')
				return err
			}))
			return n
		},
		"restart": func(s shop, node int) int {
			s.Restart(node)
			require.NoError(s.t, s.put(node, time.Minute, "2"))
			return 2
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newShop(t)
				leader, follower := s.roles()
				require.NoError(t, s.put(follower, time.Minute, "0", "far"))
				s.abandon(follower, leader)
				want := later(s, follower)
				time.Sleep(10 * time.Second)
				require.Equal(t, want, rowNumber(t, s.Node(leader), "k"))
			})
		})
	}
}

// abandon has a node give up two commits of "1", which take 5 s to reach the leader. All other traffic is fast.
// There are two, because the next commit replaces the one whose slot it reuses.
func (s shop) abandon(node, leader int) {
	twice := func(latency, timeout time.Duration, value string, want error) {
		s.Slow(node, leader, replicationtest.Link{Latency: latency})
		time.AfterFunc(time.Microsecond, s.Fast)
		var calls sync.WaitGroup
		for range 2 {
			calls.Go(func() { assert.ErrorIs(s.t, s.put(node, timeout, value), want) })
		}
		calls.Wait()
	}
	twice(time.Millisecond, time.Minute, "0", nil) // opens the connections
	time.Sleep(1234 * time.Microsecond)            // between two Raft ticks
	twice(5*time.Second, 2*time.Microsecond, "1", leat.ErrOutcomeUnknown)
}

func TestDelayedCommitExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		leader, follower := s.roles()
		require.NoError(t, s.put(follower, time.Minute, "0"))
		synctest.Wait() // a heartbeat that is due now must not take the idle connection
		s.CutOneWay(follower, leader)
		require.ErrorIs(t, s.put(follower, time.Millisecond, "1"), leat.ErrOutcomeUnknown)
		time.Sleep(20 * time.Second)
		require.NoError(t, s.put(leader, time.Minute, "2"))
		s.Heal()
		time.Sleep(5 * time.Second)
		require.Equal(t, 2, rowNumber(t, s.Node(leader), "k"))
	})
}

func TestLeaderChecksTimestampsOfAllWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var clocks [4]fakeclock.Shifted
		s := newShop(t, replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) { cfg.Clock = &clocks[node] }))
		_, err := s.Node(1).CreateTopic(t.Context(), "recent", leat.TopicConfig{MessageTimestampBeforeMax: time.Hour})
		require.NoError(t, err)
		_, follower := s.roles()
		p, err := s.Node(follower).NewProducer()
		require.NoError(t, err)
		rejected := func(err error) {
			t.Helper()
			require.ErrorIs(t, err, leat.ErrInvalidRecord)
			require.ErrorAs(t, err, new(*leat.InvalidRecordError))
			require.ErrorContains(t, err, "clocks")
		}
		clocks[follower].Shift(2 * time.Hour)
		rejected(s.put(follower, time.Minute, "1"))
		rejected(s.put(follower, time.Minute, "1", "far"))
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "mails"})
		rejected(err)
		clocks[follower].Shift(-4 * time.Hour)
		rejected(s.put(follower, time.Minute, "1", "recent"))
		require.Zero(t, rowNumber(t, s.Node(follower), "k"))
		clocks[follower].Shift(2 * time.Hour)
		require.NoError(t, s.put(follower, time.Minute, "1", "recent"))
		_ = p.Close() // may repeat the rejection
	})
}

// loops returns the calls that run until their context ends.
func loops(l *leat.Log) map[string]func(context.Context) error {
	return map[string]func(context.Context) error{
		"Work": func(ctx context.Context) error {
			return l.Work(ctx, "workers", []string{"jobs"}, func(context.Context, *leat.Job) error { return nil })
		},
		"Process": func(ctx context.Context) error {
			return l.Process(ctx, "billing", []string{"jobs"}, func(*leat.Tx, leat.Record) error { return nil })
		},
	}
}

func TestLoopsStartedOnIsolatedNodeWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.Isolate(1)
		for name, loop := range loops(s.Node(1)) {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(70*time.Second, cancel)
			err := loop(ctx)
			require.Error(t, ctx.Err(), "%s returned %v", name, err)
			require.ErrorIs(t, err, context.Canceled, name)
		}
		s.Heal()
	})
}

func TestLoopsStartedOnFailedNodeReportIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		leader, _ := s.roles()
		w, _ := s.takeJobs(leader, 1) // creates the topic of offsets
		require.NoError(t, w.Close())
		s.FillDisk(leader)
		require.ErrorIs(t, s.put(leader, time.Minute, "1"), leat.ErrStorageFailed)
		for name, loop := range loops(s.Node(leader)) {
			require.ErrorIs(t, loop(t.Context()), leat.ErrStorageFailed, name)
		}
		s.RepairDisk(leader)
		s.Kill(leader)
	})
}

func TestUpdateOfJobNamesItsClosedWorker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		_, follower := s.roles()
		l := s.Node(follower)
		require.NoError(t, s.put(follower, time.Minute, "1", "jobs"))
		working, stop := context.WithCancel(t.Context())
		var result error
		_ = l.Work(working, "workers", []string{"jobs"}, func(ctx context.Context, j *leat.Job) error {
			s.Isolate(follower)
			stop()
			result = l.Update(ctx, func(tx *leat.Tx) error { return tx.Ack(j) })
			s.Heal()
			return result
		}, leat.WithShutdownTimeout(time.Second))
		require.ErrorContains(t, result, "worker is closed")
	})
}
