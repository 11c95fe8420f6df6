package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication/replicationtest"
)

// shop is a cluster of three with the table "rows" and the topics "mails" and "jobs" in one shard, and the topic
// "far" in another.
type shop struct {
	*testCluster
	t *testing.T
}

func newShop(t *testing.T, options ...leattest.Option) shop {
	s := shop{newCluster(t, 3, options...), t}
	for _, topic := range []struct {
		name string
		leat.TopicConfig
	}{{"rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact}}, {name: "mails"}, {name: "jobs"}, {"far", leat.TopicConfig{Spread: true}}} {
		_, err := s.Node(1).CreateTopic(t.Context(), topic.name, topic.TopicConfig)
		require.NoError(t, err)
	}
	time.Sleep(5 * time.Second) // until the preferred replicas lead, so that the roles stay the same
	return s
}

// roles returns the leader of the common shard, and another node.
func (s shop) roles() (leader, follower int) {
	leader = s.Leader("rows", 0)
	return leader, leader%3 + 1
}

// increment adds one to a row, and produces the new value to the topics.
func increment(ctx context.Context, l *leat.Log, key string, topics ...string) error {
	return l.Update(ctx, func(tx *leat.Tx) error { return incrementTx(ctx, l, tx, key, topics...) })
}

func incrementTx(ctx context.Context, l *leat.Log, tx *leat.Tx, key string, topics ...string) error {
	rows, err := l.Table(ctx, "rows")
	if err != nil {
		return err
	}
	row, _, err := tx.Get(rows, []byte(key))
	n, _ := strconv.Atoi(string(row)) // 0 without a row
	value := []byte(strconv.Itoa(n + 1))
	for _, topic := range topics {
		err = errors.Join(err, tx.Produce(leat.Record{Topic: topic, Key: []byte(key), Value: value}))
	}
	return errors.Join(err, tx.Put(rows, []byte(key), value))
}

func rowNumber(t *testing.T, l *leat.Log, key string) int {
	t.Helper()
	rows, err := l.Table(t.Context(), "rows")
	require.NoError(t, err)
	row, _, err := rows.Get(t.Context(), []byte(key))
	require.NoError(t, err)
	n, _ := strconv.Atoi(string(row.Value)) // 0 without a row
	return n
}

// takeJobs produces n jobs, and returns them from a new worker on a node.
func (s shop) takeJobs(node, n int) (*leat.Worker, []*leat.Job) {
	l := s.Node(node)
	w, err := l.NewWorker(s.t.Context(), "workers", []string{"jobs"})
	require.NoError(s.t, err)
	require.NoError(s.t, l.Update(s.t.Context(), func(tx *leat.Tx) error {
		return tx.Produce(slices.Repeat([]leat.Record{{Topic: "jobs", Value: []byte("job")}}, n)...)
	}))
	var jobs []*leat.Job
	for len(jobs) < n {
		more, err := w.Take(s.t.Context(), n-len(jobs))
		require.NoError(s.t, err)
		jobs = append(jobs, more...)
	}
	return w, jobs
}

// sum adds up a metric of the running nodes.
func (s shop) sum(metric func(leat.ClusterMetrics) int64) (n int64) {
	for id := 1; id <= s.Len(); id++ {
		if l := s.Node(id); l != nil {
			n += metric(l.Metrics().Cluster)
		}
	}
	return n
}

func proposals(m leat.ClusterMetrics) int64       { return m.Proposals }
func onePhaseCommits(m leat.ClusterMetrics) int64 { return m.OnePhaseCommits }
func twoPhaseCommits(m leat.ClusterMetrics) int64 { return m.TwoPhaseCommits }

// Only the network takes virtual time, so a call's duration counts its round trips.
func TestUpdateEntriesAndRoundTrips(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const roundTrip, calls = 200 * time.Microsecond, 9
		const settle = 10 * time.Millisecond // a share partition delays the step that finishes a job
		s, ctx := newShop(t), t.Context()
		leader, follower := s.roles()
		for hops, node := range []int{leader, follower} {
			l := s.Node(node)
			p, err := l.NewProducer()
			require.NoError(t, err)
			w, jobs := s.takeJobs(node, calls+1)
			s.SlowAll(replicationtest.Link{Latency: roundTrip / 2})
			for _, tt := range []struct {
				name                string
				entries, roundTrips int // on the leader
				call                func() error
			}{
				{"ProduceSync", 1, 1, func() error { _, err := p.ProduceSync(ctx, leat.Record{Topic: "mails"}); return err }},
				{"a row", 1, 1, func() error { return increment(ctx, l, "k") }},
				{"a row and two records", 1, 1, func() error { return increment(ctx, l, "k", "mails", "rows") }},
				// The hold, the commit, and the step that finishes the job after the call has returned.
				{"a row and Tx.Ack", 3, 2, func() error {
					j := jobs[0]
					jobs = jobs[1:]
					return l.Update(ctx, func(tx *leat.Tx) error { return errors.Join(incrementTx(ctx, l, tx, "k"), tx.Ack(j)) })
				}},
			} {
				require.NoError(t, tt.call()) // opens the connections
				var entries, roundTrips []int
				for range calls {
					time.Sleep(settle)
					before, start := s.sum(proposals), time.Now()
					require.NoError(t, tt.call())
					roundTrips = append(roundTrips, int(time.Since(start)/roundTrip))
					time.Sleep(settle)
					entries = append(entries, int(s.sum(proposals)-before))
				}
				median := func(all []int) int { return slices.Sorted(slices.Values(all))[calls/2] } // ignores background work
				assert.Equal(t, [2]int{tt.entries, tt.roundTrips + hops}, [2]int{median(entries), median(roundTrips)}, "%s, %d hops from the leader", tt.name, hops)
			}
			s.Fast()
			require.NoError(t, errors.Join(w.Close(), p.Close()))
		}
		require.Zero(t, s.sum(twoPhaseCommits))
	})
}

func TestUpdateChoosesItsCommitPath(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newShop(t), t.Context()
		_, follower := s.roles()
		l := s.Node(follower)
		rows, err := l.Table(ctx, "rows")
		require.NoError(t, err)
		scan := func(keys leat.KeyRange) func(*leat.Tx) error {
			return func(tx *leat.Tx) error {
				for _, err := range tx.Scan(rows, keys) {
					if err != nil {
						return err
					}
				}
				return incrementTx(ctx, l, tx, "k")
			}
		}
		for name, tt := range map[string]struct {
			onePhase bool
			fn       func(*leat.Tx) error
		}{
			"two shards":    {false, func(tx *leat.Tx) error { return incrementTx(ctx, l, tx, "k", "far") }},
			"a whole table": {true, scan(leat.KeyRange{})},
			"a key range":   {false, scan(leat.KeyRange{From: []byte("a"), To: []byte("b")})},
			"an expected offset": {true, func(tx *leat.Tx) error {
				return errors.Join(tx.ExpectPartition(leat.TopicPartition{Topic: "jobs"}, leat.NoOffset), incrementTx(ctx, l, tx, "k", "mails"))
			}},
		} {
			before := s.sum(onePhaseCommits)
			require.NoError(t, l.Update(ctx, tt.fn), name)
			require.Equal(t, tt.onePhase, s.sum(onePhaseCommits) > before, name)
		}
		require.Equal(t, 4, rowNumber(t, l, "k"))

		processing, stop := context.WithCancel(ctx)
		before := s.sum(twoPhaseCommits)
		require.ErrorIs(t, l.Process(processing, "billing", []string{"mails"}, func(tx *leat.Tx, _ leat.Record) error {
			defer stop()
			return incrementTx(ctx, l, tx, "processed")
		}), context.Canceled)
		offsets, err := l.GroupOffsets(ctx, "billing")
		require.NoError(t, err)
		require.EqualValues(t, 1, offsets[leat.TopicPartition{Topic: "mails"}].Offset)
		require.Equal(t, 1, rowNumber(t, l, "processed"))
		require.Equal(t, before, s.sum(twoPhaseCommits), "the offsets of Process join its commit")
	})
}

// The leader commits, but its response is lost. The resent commit must report the first one's result, although
// its read is now stale, its job is finished and the leader may have changed.
func TestResentCommitIsStoredOnce(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"reset", "kill"} {
		synctest.Test(t, func(t *testing.T) {
			s, ctx := newShop(t), t.Context()
			leader, follower := s.roles()
			l := s.Node(follower)
			w, jobs := s.takeJobs(follower, 1)
			require.NoError(t, increment(ctx, l, "k"))
			s.Slow(leader, follower, replicationtest.Link{Latency: 50 * time.Millisecond})
			var runs int
			var call sync.WaitGroup
			call.Go(func() {
				assert.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
					runs++
					return errors.Join(incrementTx(ctx, l, tx, "k", "mails"), tx.Ack(jobs[0]))
				}), fault)
			})
			for s.partition(leader, "mails", 0).HighWatermark() == 0 {
				time.Sleep(time.Millisecond)
			}
			if s.ResetConnections(); fault == "kill" {
				s.Kill(leader)
			}
			call.Wait()
			require.Equal(t, 1, runs, fault)
			require.Equal(t, 2, rowNumber(t, l, "k"), fault)
			require.Equal(t, map[string]int{"2": 1}, committedValues(t, l, "mails"), fault)
			require.NoError(t, w.Close())
		})
	}
}

func TestCommitWithoutQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		leader, _ := s.roles()
		l := s.Node(leader)
		try := func(key string) error {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			return increment(ctx, l, key)
		}
		s.Isolate(leader)
		require.ErrorIs(t, try("proposed"), leat.ErrOutcomeUnknown)
		err := try("never sent") // the node knows by now that it does not lead
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, leat.ErrOutcomeUnknown)
		err = l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "mails"}) })
		require.ErrorIs(t, err, context.DeadlineExceeded, "the commit's own limit")
		s.Heal()
		require.NoError(t, try("later"))
		require.Zero(t, rowNumber(t, l, "never sent"))
	})
}

// A follower may apply a commit and the deletion of its topic together, and so never show the commit.
func TestUpdateDoesNotWaitForDeletedTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		leader, follower := s.roles()
		s.SlowAll(replicationtest.Link{Latency: 10 * time.Millisecond})
		for round := range 15 {
			topic := fmt.Sprint("deleted", round)
			_, err := s.Node(leader).CreateTopic(t.Context(), topic, leat.TopicConfig{})
			require.NoError(t, err)
			require.NoError(t, increment(t.Context(), s.Node(follower), "first", topic))
			var calls sync.WaitGroup
			for i := range 12 {
				if i == round%5 {
					calls.Go(func() { assert.NoError(t, s.Node(leader).DeleteTopic(t.Context(), topic)) })
				}
				calls.Go(func() {
					start := time.Now()
					if err := increment(t.Context(), s.Node(follower), strconv.Itoa(i), topic); !errors.Is(err, leat.ErrTopicDeleted) && !errors.Is(err, leat.ErrUnknownTopic) {
						assert.NoError(t, err)
					}
					assert.Less(t, time.Since(start), time.Second)
				})
				time.Sleep(10 * time.Millisecond)
			}
			calls.Wait()
		}
	})
}

// A cancellation while the commit is on its way does not hide its outcome.
func TestCanceledCommitReportsItsOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		_, follower := s.roles()
		require.NoError(t, increment(t.Context(), s.Node(follower), "k"))
		s.SlowAll(replicationtest.Link{Latency: 10 * time.Millisecond})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(15*time.Millisecond, cancel)
		require.NoError(t, increment(ctx, s.Node(follower), "k"))
		require.Error(t, ctx.Err())
		require.Equal(t, 2, rowNumber(t, s.Node(follower), "k"))
	})
}

// A leader fails between a hold and its commit. Its successor must not keep the job locked forever.
func TestNewLeaderAbortsHoldWithoutCommit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newShop(t), t.Context()
		leader, follower := s.roles()
		w, _ := s.takeJobs(follower, 1)
		require.NoError(t, w.Close()) // returns the job
		router, jobs, member := s.at(leader).Parts.Queues, s.partition(leader, "jobs", 0).Partition, queue.Member{ID: "m", Embedded: true}
		got, err := router.Leader(jobs, "workers").Exchange(ctx, sharetype.Request{Request: queue.Request{Member: member, MaxRecords: 1, MaxBytes: 1 << 20}})
		require.NoError(t, err)
		require.Len(t, got.Deliveries, 1)
		at := got.Deliveries[0].Offset
		_, err = router.HoldHere(ctx, jobs, "workers", member, []queue.Ack{{First: at, Last: at, Type: queue.Accept}})
		require.NoError(t, err)
		s.Kill(leader)

		w, err = s.Node(follower).NewWorker(ctx, "workers", []string{"jobs"})
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
		defer cancel()
		again, err := w.Take(ctx, 1)
		require.NoError(t, err)
		require.EqualValues(t, at, again[0].Offset)
		require.NoError(t, w.Close())
	})
}

func TestLogAppendTimeOfCommitsNeverDecreases(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newShop(t), t.Context()
		_, err := s.Node(1).CreateTopic(ctx, "stamped", leat.TopicConfig{TimestampType: leat.LogAppendTime})
		require.NoError(t, err)
		leader, follower := s.roles()
		s.Slow(leader, follower, replicationtest.Link{Latency: 20 * time.Millisecond})
		var mu sync.Mutex
		reported := make(map[leat.Offset]time.Time)
		var callers sync.WaitGroup
		for _, node := range []int{leader, follower} {
			callers.Go(func() {
				for range 10 {
					stored, err := s.Node(node).UpdateWithMetadata(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "stamped"}, leat.Record{Topic: "mails"}) })
					if assert.NoError(t, err) {
						mu.Lock()
						reported[stored[0].Offset] = stored[0].Timestamp
						mu.Unlock()
					}
					time.Sleep(7 * time.Millisecond)
				}
			})
		}
		callers.Wait()
		require.EqualValues(t, 20, s.sum(onePhaseCommits))
		var last time.Time
		for _, r := range allRecords(t, s.Node(leader), "stamped") {
			require.False(t, r.Timestamp.Before(last), "offset %d", r.Offset)
			require.True(t, r.Timestamp.Equal(reported[r.Offset]), "offset %d", r.Offset)
			last = r.Timestamp
		}
	})
}

// allRecords returns the committed records of a topic.
func allRecords(t *testing.T, l *leat.Log, topic string) (all []leat.Record) {
	t.Helper()
	c, err := l.NewConsumer(leat.Assign(topic), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	defer c.Close()
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		all = append(all, r)
	}
	return all
}

// The queue of a backup is pinned one round trip before its end offsets are listed. Unless the backup notices
// the commits in between, it has their rows and would run their jobs again.
func TestCheckpointKeepsOnePhaseCommitsWhole(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		leader, follower := s.roles()
		disk := seam.Machine{FS: s.at(follower).Core.Store.FS()}
		const jobs = 200
		l := s.Node(leader)
		w, taken := s.takeJobs(leader, jobs)
		s.SlowAll(loadLink)
		var working sync.WaitGroup
		working.Go(func() {
			for _, j := range taken {
				assert.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
					return errors.Join(incrementTx(t.Context(), l, tx, "done", "mails"), tx.Ack(j))
				}))
			}
		})
		time.Sleep(100 * time.Millisecond)
		require.NoError(t, s.Node(follower).Checkpoint(t.Context(), "/copy"))
		working.Wait()
		require.NoError(t, w.Close())

		restored, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "/copy", Logger: slog.New(slog.DiscardHandler)}, disk))
		require.NoError(t, err)
		defer restored.Close()
		done := rowNumber(t, restored, "done")
		require.Less(t, done, jobs, "the backup ran under load")
		require.Len(t, allRecords(t, restored, "mails"), done)
		q, err := restored.DescribeQueue(t.Context(), "workers")
		require.NoError(t, err)
		require.EqualValues(t, jobs-done, q.Ready+q.InFlight+q.Delayed)
	})
}

func TestOnePhaseCommitsBeginUnderLoad(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newShop(t, lowestVersion), t.Context()
		l := s.Node(2)
		version := func() int {
			info, err := l.ClusterInfo(ctx)
			require.NoError(t, err)
			return info.MetadataVersion
		}
		require.NoError(t, increment(ctx, l, "k", "mails"))
		s.Restart(1)
		require.EqualValues(t, raftmeta.MetadataV3, version())
		require.Zero(t, s.sum(onePhaseCommits))

		s.SlowAll(loadLink)
		const calls = 20
		var callers sync.WaitGroup
		for id := 1; id <= 3; id++ {
			callers.Go(func() {
				for range calls {
					assert.NoError(t, increment(ctx, s.Node(id), "k", "mails"))
				}
			})
		}
		time.Sleep(300 * time.Millisecond)
		require.NoError(t, l.FinalizeUpgrade(ctx))
		callers.Wait()
		require.NoError(t, l.FinalizeUpgrade(ctx))
		require.EqualValues(t, raftmeta.MetadataVersionMax, version())
		require.Positive(t, s.sum(onePhaseCommits))
		require.Equal(t, 1+3*calls, rowNumber(t, l, "k"))
	})
}

func TestPlacementOfTopics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, ctx := newShop(t), t.Context()
		shards := func(topic string) (all []string) {
			for _, p := range s.at(1).Core.Topic(topic).Partitions() {
				all = append(all, fmt.Sprint(p.Shard))
			}
			return all
		}
		for _, name := range []string{"left", "right"} {
			_, err := s.Node(1).CreateTopic(ctx, name, leat.TopicConfig{Partitions: 3})
			require.NoError(t, err)
		}
		w, _ := s.takeJobs(1, 1) // creates the topic of offsets
		require.NoError(t, w.Close())
		first := shards("rows")
		require.Equal(t, first, shards("mails"))
		require.Equal(t, first, slices.Compact(shards(engine.OffsetsTopic)))
		require.NotEqual(t, first, shards("far"))
		require.Equal(t, first, shards("left")[:1])
		require.Len(t, slices.Compact(shards("left")), 3)
		require.Equal(t, shards("left"), shards("right"))
	})
}
