package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// addTo adds n to a counter, and returns its new value.
func addTo(tx *leat.Tx, table *leat.Table, key string, n int) (int, error) {
	v, ok, err := tx.Get(table, []byte(key))
	before := 0
	if ok {
		before, err = strconv.Atoi(string(v))
	}
	if err != nil {
		return 0, err
	}
	return before + n, tx.Put(table, []byte(key), []byte(strconv.Itoa(before+n)))
}

// contendedCluster has three nodes with network delay, and the table "t".
type contendedCluster struct {
	*testCluster
	tables map[int]*leat.Table
	leader int // of partition 0
}

func newContendedCluster(t *testing.T, partitions int, options ...leattest.Option) *contendedCluster {
	c := &contendedCluster{testCluster: newCluster(t, 3, options...)}
	c.tables = c.createTable(t, "t", partitions)
	for id := 1; id <= 3; id++ {
		require.NoError(t, c.increment(t.Context(), id, "warm"))
	}
	c.leader = c.Leader("t", 0)
	c.SlowAll(replicationtest.Link{Latency: 5 * time.Millisecond})
	return c
}

func (c *contendedCluster) increment(ctx context.Context, id int, key string) error {
	return c.Node(id).Update(ctx, func(tx *leat.Tx) error {
		_, err := addTo(tx, c.tables[id], key, 1)
		return err
	})
}

// createBacklog creates the topic "in" with that many empty records.
func createBacklog(t *testing.T, l *leat.Log, records int) {
	_, err := l.CreateTopic(t.Context(), "in", leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		return tx.Produce(slices.Repeat([]leat.Record{{Topic: "in"}}, records)...)
	}))
}

// repeat calls do from several goroutines until stop is called, which returns the number of calls by each.
func repeat(t *testing.T, goroutines int, do func(g int) error) (stop func() []int) {
	var all sync.WaitGroup
	calls := make([]int, goroutines)
	running, cancel := context.WithCancel(t.Context())
	for g := range calls {
		all.Go(func() {
			for ; running.Err() == nil; calls[g]++ {
				if err := do(g); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	return func() []int { cancel(); all.Wait(); return calls }
}

// 64 callers on three nodes commit more than one caller on the leader, and each gets a fair share.
func TestHotRowKeepsItsRate(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		testenv.GateRuns(t, "one-phase")
		c := newContendedCluster(t, 1, path)
		measure := func(callers int, do func(id int) error) (perSecond float64, total int, calls []int) {
			start := time.Now()
			stop := repeat(t, callers, func(g int) error { return do(1 + (c.leader-1+g)%3) })
			time.Sleep(1500 * time.Millisecond)
			calls = stop()
			for _, n := range calls {
				total += n
			}
			return float64(total) / time.Since(start).Seconds(), total, calls
		}
		one, _, _ := measure(1, func(id int) error { return c.increment(t.Context(), id, "one") })
		many, total, calls := measure(64, func(id int) error { return c.increment(t.Context(), id, "many") })
		t.Logf("commits per second: %.0f by one caller, %.0f by 64; per caller %d to %d", one, many, slices.Min(calls), slices.Max(calls))
		require.Greater(t, many, one) // by how much depends on how the callers of a node fall into groups
		require.LessOrEqual(t, slices.Max(calls), 3*slices.Min(calls))
		row, _, err := c.tables[1].Get(t.Context(), []byte("many"))
		require.NoError(t, err)
		require.Equal(t, strconv.Itoa(total), string(row.Value))
		var retries int64
		for id := 1; id <= 3; id++ {
			retries += c.Node(id).Metrics().Update.Retries
		}
		require.Less(t, retries, int64(2*total))

		var mu sync.Mutex
		runs := 0
		blind, total, _ := measure(64, func(id int) error {
			return c.Node(id).Update(t.Context(), func(tx *leat.Tx) error {
				mu.Lock()
				defer mu.Unlock()
				runs++
				return tx.Put(c.tables[id], []byte("blind"), nil)
			})
		})
		require.Greater(t, blind, 2*one)
		require.Equal(t, total, runs, "a function that reads nothing runs once")
	})
}

// Callers on different nodes share no commit, so their total depends on few handovers of the turn.
func TestHotRowStaysOnNodeForSeveralCommits(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		testenv.GateRuns(t, "one-phase")
		c := newContendedCluster(t, 1, path)
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
		for _, callers := range []int{3, 6} {
			var mu sync.Mutex
			var nodes []int // of the commits, in order
			stop := repeat(t, callers, func(g int) error {
				err := c.increment(t.Context(), 1+g%3, "n")
				mu.Lock()
				defer mu.Unlock()
				nodes = append(nodes, 1+g%3)
				return err
			})
			time.Sleep(1500 * time.Millisecond)
			calls := stop()
			commits, turns := len(nodes), len(slices.Compact(nodes))
			t.Logf("%d commits in %d turns; per caller %v", commits, turns, calls)
			require.Greater(t, commits, 3*turns)
			require.Greater(t, slices.Min(calls), 2, "no node keeps the turn indefinitely")
		}
	})
}

func TestSlowUpdateIsNotOvertakenByOtherNodes(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		testenv.GateRuns(t, "one-phase")
		c := newContendedCluster(t, 1, path)
		follower := 1 + c.leader%3
		put := func(id int) error {
			return c.Node(id).Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(c.tables[id], []byte("n"), []byte("1")) })
		}
		increment := func(id int) error { return c.increment(t.Context(), id, "n") }
		for _, x := range []struct {
			name       string
			slow, fast int
			scan       bool
			rival      func(id int) error
		}{
			{"beside the leader", follower, c.leader, false, increment},
			{"on the leader", c.leader, follower, false, increment},
			{"scan", follower, c.leader, true, increment},
			{"beside blind writes", c.leader, follower, false, put},
		} {
			stop := repeat(t, 1, func(int) error { return x.rival(x.fast) })
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			runs := 0
			err := c.Node(x.slow).Update(ctx, func(tx *leat.Tx) error {
				runs++
				defer time.Sleep(200 * time.Millisecond)
				if !x.scan {
					_, err := addTo(tx, c.tables[x.slow], "n", 1)
					return err
				}
				for _, err := range tx.Scan(c.tables[x.slow], leat.KeyRange{}) {
					if err != nil {
						return err
					}
				}
				return tx.Put(c.tables[x.slow], []byte("sum"), nil)
			})
			cancel()
			stop()
			require.NoError(t, err, x.name)
			require.LessOrEqual(t, runs, 6, x.name) // usually 2 or 3; without turns, it runs until ctx is done
		}
	})
}

// A slow Process commits beside fast Updates on another node.
func TestProcessTakesTurnsWithOtherNodes(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		const records = 3
		c := newContendedCluster(t, 1, path)
		follower := 1 + c.leader%3
		l := c.Node(follower)
		createBacklog(t, l, records)
		stop := repeat(t, 2, func(int) error { return c.increment(t.Context(), c.leader, "n") })
		ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		var err error
		var processing sync.WaitGroup
		processing.Go(func() {
			err = l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error {
				defer time.Sleep(100 * time.Millisecond)
				_, err := addTo(tx, c.tables[follower], "n", 1000)
				return err
			})
		})
		n := 0
		for n < records*1000 && ctx.Err() == nil {
			time.Sleep(100 * time.Millisecond)
			row, _, _ := c.tables[follower].Get(t.Context(), []byte("n")) // 0 until it exists
			n, _ = strconv.Atoi(string(row.Value))
		}
		stop()
		cancel()
		processing.Wait()
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, records, n/1000)
	})
}

// Transfers between few accounts keep their sum and never overdraw, while the leader of the turns is killed.
func TestContendedTransfersMatchModel(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		const accounts, callers, transfers = 4, 12, 8
		c := newContendedCluster(t, 3, path)
		model := make([]int, accounts)
		require.NoError(t, c.Node(1).Update(t.Context(), func(tx *leat.Tx) (err error) {
			for a := 0; a < accounts && err == nil; a++ {
				model[a], err = addTo(tx, c.tables[1], fmt.Sprint(a), 10)
			}
			return err
		}))
		overdrawn := errors.New("overdrawn")
		var mu sync.Mutex
		var all sync.WaitGroup
		for g := range callers {
			id, random := 1+(c.leader+g%2)%3, rand.New(rand.NewPCG(uint64(testenv.Seed()), uint64(g)))
			all.Go(func() {
				for range transfers {
					from, to, n := random.IntN(accounts), random.IntN(accounts), 1+random.IntN(9)
					err := c.Node(id).Update(t.Context(), func(tx *leat.Tx) error {
						left, err := addTo(tx, c.tables[id], fmt.Sprint(from), -n)
						if err == nil && left < 0 {
							return overdrawn
						} else if err == nil {
							_, err = addTo(tx, c.tables[id], fmt.Sprint(to), n)
						}
						return err
					})
					mu.Lock()
					if err == nil {
						model[from] -= n
						model[to] += n
					} else if err != overdrawn {
						t.Error(err)
					}
					mu.Unlock()
				}
			})
		}
		time.Sleep(700 * time.Millisecond)
		c.Kill(c.leader)
		all.Wait()
		for a, want := range model {
			row, _, err := c.tables[1+c.leader%3].Get(t.Context(), []byte(fmt.Sprint(a)))
			require.NoError(t, err)
			require.Equal(t, strconv.Itoa(want), string(row.Value))
			require.GreaterOrEqual(t, want, 0)
		}
	})
}

// A node that dies during its turn delays the others for no longer than the lease. A deadline during that
// wait is reported as contention wherever it falls, and a lost quorum as what it is.
func TestContentionErrorInCluster(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		c := newContendedCluster(t, 1, path)
		holder, other := 1+c.leader%3, 1+(c.leader+1)%3
		inTurn, killed := make(chan struct{}), make(chan struct{})
		var held sync.WaitGroup
		held.Go(func() {
			runs := 0
			_ = c.Node(holder).Update(t.Context(), func(tx *leat.Tx) error { // fails with its node
				_, _, err := tx.GetRecord(c.tables[holder], []byte("n"))
				if runs++; runs == 1 {
					err = c.increment(t.Context(), holder, "n")
				} else if runs == 2 {
					close(inTurn)
					<-killed
				}
				return errors.Join(err, tx.Put(c.tables[holder], []byte("n"), []byte("1")))
			})
		})
		release := sync.OnceFunc(func() { close(killed) })
		defer release() // or a failed assertion would block Close
		<-inTurn
		start := time.Now()
		var timeouts error // a slow first attempt ends before its conflict
		for wait := 100 * time.Millisecond; wait < 200*time.Millisecond; wait += 20 * time.Millisecond {
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			err := c.increment(ctx, other, "n")
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			timeouts = errors.Join(timeouts, err)
		}
		require.ErrorContains(t, timeouts, `1 attempt conflicted on rows that other transactions changed or locked (table "t")`)
		c.Isolate(holder)
		require.NoError(t, c.increment(t.Context(), other, "n"))
		require.Less(t, time.Since(start), 15*time.Second, "the turn expires; an election may follow")
		release()
		c.Kill(holder)
		held.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		runs := 0
		err := c.Node(other).Update(ctx, func(tx *leat.Tx) error {
			if runs++; runs == 2 {
				c.Isolate(other)
			}
			_, err := addTo(tx, c.tables[other], "n", 1)
			if runs == 1 {
				err = c.increment(ctx, other, "n")
			}
			return err
		})
		require.ErrorAs(t, err, new(*leat.LeaderError))
		c.Heal()
	})
}

// A context that interrupts an attempt on a locked row does not blame the leader.
func TestLockedRowIsNotReportedAsMissingLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newContendedCluster(t, 1, lowestVersion)
		holder, other := 1+c.leader%3, 1+(c.leader+1)%3
		stored := store.PartitionOf(c.partition(c.leader, "t", 0).Opened())
		end := stored.HighWatermark()
		var held sync.WaitGroup
		held.Go(func() { _ = c.increment(t.Context(), holder, "n") }) // fails with its node
		for stored.HighWatermark() == end {
			time.Sleep(time.Millisecond)
		}
		c.Kill(holder) // the row stays locked until the transaction times out
		held.Wait()
		require.NoError(t, c.increment(t.Context(), other, "warm"))                                  // waits for any elections
		for delay := time.Millisecond; delay < 90*time.Millisecond; delay += 12 * time.Millisecond { // covers each step of a commit
			ctx, cancel := context.WithCancel(t.Context())
			runs := 0
			err := c.Node(other).Update(ctx, func(tx *leat.Tx) error {
				if runs++; runs == 2 {
					time.AfterFunc(delay, cancel)
				}
				_, _, err := tx.GetRecord(c.tables[other], []byte("n"))
				return errors.Join(err, tx.Put(c.tables[other], []byte("n"), nil))
			})
			cancel()
			require.ErrorIs(t, err, context.Canceled)
			require.ErrorAs(t, err, new(*leat.ContentionError))
			require.NotErrorAs(t, err, new(*leat.LeaderError))
		}
	})
}

func TestUpdateOnLaggingReplicaAfterDeleteRecords(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		c := newContendedCluster(t, 1, path)
		follower := 1 + c.leader%3
		require.NoError(t, c.increment(t.Context(), follower, "n"))
		row, _, err := c.tables[follower].Get(t.Context(), []byte("n"))
		require.NoError(t, err)
		p, err := c.tables[c.leader].Topic().Partition(0)
		require.NoError(t, err)
		require.NoError(t, p.DeleteRecords(t.Context(), row.Offset+1))

		var sums []int
		require.NoError(t, c.Node(follower).Update(t.Context(), func(tx *leat.Tx) error {
			sum, err := addTo(tx, c.tables[follower], "n", 1)
			sums = append(sums, sum)
			return err
		}))
		require.Equal(t, 1, sums[len(sums)-1], "attempts: %v", sums)
	})
}
