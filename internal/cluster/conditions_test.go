package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// conditionsTest has the table "table" and the topic "events", on a standalone Log or in a cluster.
type conditionsTest struct {
	*testing.T
	cluster *testCluster // nil if standalone
	logs    []*leat.Log
	tables  []*leat.Table
}

// testConditions runs fn standalone and on three nodes. With fewer replicas, nodes read from leaders.
func testConditions(t *testing.T, replicas int, fn func(x *conditionsTest)) {
	t.Parallel()
	for _, mode := range []string{"standalone", "cluster"} {
		t.Run(mode, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x, factor := &conditionsTest{T: t}, 1
				noDelay := leattest.WithConfig(func(c *leat.Config) { c.Groups.InitialRebalanceDelay = leat.AtOnce })
				if mode == "standalone" {
					l := leattest.New(t, noDelay, leattest.WithoutLeakCheck())
					x.logs = []*leat.Log{l, l, l}
				} else {
					x.cluster, factor = newCluster(t, 3, noDelay), replicas
					x.logs = []*leat.Log{x.cluster.Node(1), x.cluster.Node(2), x.cluster.Node(3)}
				}
				_, err := x.logs[0].CreateTopic(t.Context(), "table", leat.TopicConfig{Partitions: 3, ReplicationFactor: factor, CleanupPolicy: leat.Compact, Table: true})
				require.NoError(t, err)
				_, err = x.logs[0].CreateTopic(t.Context(), "events", leat.TopicConfig{Partitions: 1, ReplicationFactor: factor})
				require.NoError(t, err)
				for _, l := range x.logs {
					table, err := l.Table(t.Context(), "table")
					require.NoError(t, err)
					x.tables = append(x.tables, table)
				}
				fn(x)
			})
		})
	}
}

var eventsPartition = leat.TopicPartition{Topic: "events"}

// write puts each key, or deletes it if it starts with "-", in a transaction of its own.
func (x *conditionsTest) write(keys ...string) {
	x.Helper()
	for _, key := range keys {
		require.NoError(x, x.logs[1].Update(x.Context(), func(tx *leat.Tx) error {
			if key[0] == '-' {
				return tx.Delete(x.tables[1], []byte(key[1:]))
			}
			return tx.Put(x.tables[1], []byte(key), nil)
		}))
	}
}

// appendEvents appends n events at an expected offset, and returns the offset of the last.
func (x *conditionsTest) appendEvents(node int, expected leat.Offset, n int) (leat.Offset, error) {
	stored, err := x.logs[node].UpdateWithMetadata(x.Context(), func(tx *leat.Tx) error {
		for range n {
			if err := tx.Produce(leat.Record{Topic: "events", Value: fmt.Append(nil, int64(expected))}); err != nil {
				return err
			}
		}
		return tx.ExpectPartition(eventsPartition, expected)
	})
	if err != nil {
		return leat.NoOffset, err
	}
	return stored[n-1].Offset, nil
}

// committedEvents returns the committed records of "events".
func (x *conditionsTest) committedEvents(node int) (all []leat.Record) {
	x.Helper()
	c, err := x.logs[node].NewConsumer(leat.Assign("events"), leat.StartAt(leat.Earliest))
	require.NoError(x, err)
	for r, err := range c.RecordsToEnd(x.Context()) {
		require.NoError(x, err)
		r.Value = append([]byte{}, r.Value...)
		all = append(all, r)
	}
	require.NoError(x, c.Close())
	return all
}

// concurrently runs two workers for each node, and kills the leader of a topic's partition 0 when one
// of them calls halfway. It returns a node that is running.
func (x *conditionsTest) concurrently(topic string, work func(node, worker int, r *rand.Rand, halfway func()) error) int {
	victim := -1
	if x.cluster != nil {
		x.cluster.SlowAll(loadLink)
		victim = x.cluster.Leader(topic, 0) - 1
	}
	half := make(chan struct{})
	halfway := sync.OnceFunc(func() { close(half) })
	var workers sync.WaitGroup
	for worker := range 6 {
		workers.Go(func() {
			defer halfway()
			if err := work(worker%3, worker, rand.New(rand.NewPCG(testenv.Seed(), uint64(worker))), halfway); err != nil && worker%3 != victim {
				x.Errorf("worker %d: %v", worker, err)
			}
		})
	}
	if <-half; victim >= 0 {
		x.cluster.Kill(victim + 1)
	}
	workers.Wait()
	time.Sleep(20 * time.Second) // the victim's transactions time out
	return (victim + 1) % 3
}

func TestScanConflictsOnlyWithItsRange(t *testing.T) {
	testConditions(t, 1, func(x *conditionsTest) {
		x.write("c", "e", "g")
		for _, c := range []struct {
			name    string
			reverse bool
			rows    int // after which the loop over [b, h) stops
			writes  []string
			runs    int
		}{
			{"outside", false, 9, []string{"a", "h", "-a"}, 1},
			{"update", false, 9, []string{"e"}, 2},
			{"phantom at the lower bound", false, 9, []string{"b"}, 2},
			{"delete", true, 9, []string{"-b"}, 2},
			{"inserted and deleted", false, 9, []string{"gg", "-gg"}, 2},
			{"after the last row", false, 2, []string{"e\x00", "g", "-e\x00"}, 1},
			{"last row", false, 2, []string{"e"}, 2},
			{"before the last row", false, 2, []string{"d", "-d"}, 2},
			{"reverse, after the last row", true, 2, []string{"d", "c", "-d"}, 1},
			{"reverse, last row", true, 2, []string{"e"}, 2},
			{"reverse, before the first row", true, 1, []string{"gg", "-gg"}, 2},
		} {
			runs := 0
			require.NoError(x, x.logs[0].Update(x.Context(), func(tx *leat.Tx) error {
				n := 0
				for r, err := range tx.Scan(x.tables[0], leat.KeyRange{From: []byte("b"), To: []byte("h"), Reverse: c.reverse}) {
					if err != nil {
						return err
					}
					clear(r.Key) // the caller owns it
					if n++; n == c.rows {
						break
					}
				}
				if runs++; runs == 1 {
					x.write(c.writes...)
				}
				return tx.Put(x.tables[0], []byte("c"), nil) // its own write is no conflict
			}))
			require.Equal(x, c.runs, runs, c.name)
		}
	})
}

// Each transaction finds the highest number under two prefixes and inserts the next under one, with a key
// of its own. Only the ranges conflict, and a missed phantom or write skew repeats a number.
func TestScansAreSerializable(t *testing.T) {
	testConditions(t, 3, func(x *conditionsTest) {
		const steps = 8
		var committed atomic.Int64
		left := x.concurrently("table", func(node, worker int, r *rand.Rand, halfway func()) error {
			for step := range steps {
				if step == steps/2 {
					halfway()
				}
				group, side, reverse := r.IntN(2), r.IntN(2), r.IntN(2) == 0
				err := x.logs[node].Update(x.Context(), func(tx *leat.Tx) error {
					highest := 0
					for side := range 2 {
						keys := leat.Prefix(fmt.Appendf(nil, "%d/%d/", group, side))
						keys.Reverse = reverse
						for row, err := range tx.Scan(x.tables[node], keys) {
							if err != nil {
								return err
							}
							if highest = max(highest, int(row.Value[0])); reverse {
								break
							}
						}
					}
					return tx.Put(x.tables[node], fmt.Appendf(nil, "%d/%d/%03d/%d", group, side, highest+1, worker), []byte{byte(highest + 1)})
				})
				if err == nil {
					committed.Add(1)
				} else if !errors.Is(err, leat.ErrOutcomeUnknown) {
					return err
				}
			}
			return nil
		})
		numbers := make(map[[2]byte]string)
		for r, err := range x.tables[left].Scan(x.Context(), leat.KeyRange{}) {
			require.NoError(x, err)
			number := [2]byte{r.Key[0], r.Value[0]}
			require.Empty(x, numbers[number], "repeated by %s", r.Key)
			numbers[number] = string(r.Key)
		}
		require.GreaterOrEqual(x, len(numbers), int(committed.Load()))
		require.Greater(x, len(numbers), 3*steps)
	})
}

// An open Kafka transaction delays only the scans of a key that it has written, and the expectations of a
// partition that it has written.
func TestConditionsWaitForKafkaTransaction(t *testing.T) {
	testConditions(t, 3, func(x *conditionsTest) {
		var client *kgo.Client
		if x.cluster != nil {
			client = x.cluster.client(x, kgo.TransactionalID("x"))
		} else {
			addr, dial := leattest.ServeKafkaInMemory(x, x.logs[0])
			client = kafkatest.Client(x, addr, kgo.Dialer(dial), kgo.TransactionalID("x"))
		}
		require.NoError(x, client.BeginTransaction())
		require.NoError(x, client.ProduceSync(x.Context(), &kgo.Record{Topic: "table", Key: []byte("b1"), Value: []byte("v")}, &kgo.Record{Topic: "events"}).FirstErr())
		count := func(prefix string) (n int, err error) {
			err = x.logs[1].Update(x.Context(), func(tx *leat.Tx) error {
				n = 0
				for _, err := range tx.Scan(x.tables[1], leat.Prefix([]byte(prefix))) {
					if n++; err != nil {
						return err
					}
				}
				return tx.Put(x.tables[1], []byte("count"), []byte{byte(n)})
			})
			return n, err
		}
		_, err := count("a")
		require.NoError(x, err)

		var rows int
		var scanErr, appendErr error
		var waiting sync.WaitGroup
		waiting.Go(func() { rows, scanErr = count("b") })
		waiting.Go(func() { _, appendErr = x.appendEvents(2, leat.NoOffset, 1) })
		time.Sleep(500 * time.Millisecond)
		require.NoError(x, client.EndTransaction(x.Context(), kgo.TryCommit))
		waiting.Wait()
		require.NoError(x, scanErr)
		require.Equal(x, 1, rows)
		require.Equal(x, &leat.ConflictError{Topic: "events", Expected: leat.NoOffset, Actual: 0}, appendErr)
	})
}

// A node without a quorum can read its replicas, but returns no result that depends on them.
func TestConditionsNeedQuorum(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		c := newCluster(t, 3, path)
		table, l := c.createTable(t, "table", 1)[1], c.Node(1)
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Delete(table, []byte("k")) }))
		c.Isolate(1)
		defer c.Heal()
		for _, fn := range []func(tx *leat.Tx) error{
			func(tx *leat.Tx) (err error) {
				for _, err = range tx.Scan(table, leat.Prefix([]byte("k"))) {
				}
				return err
			},
			func(tx *leat.Tx) error { return tx.ExpectPartition(leat.TopicPartition{Topic: "table"}, 0) },
			func(tx *leat.Tx) error { return tx.ExpectPartition(leat.TopicPartition{Topic: "table"}, 7) },
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := l.Update(ctx, fn)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.NotErrorIs(t, err, leat.ErrConflict)
		}
	})
}

// Contending calls share a commit, and each gets the offsets of its own records.
func TestUpdateWithMetadataUnderContention(t *testing.T) {
	testConditions(t, 3, func(x *conditionsTest) {
		const callers = 12
		offsets := make([]leat.Offset, callers)
		var read, done sync.WaitGroup
		read.Add(callers)
		for n := range callers {
			hasRead := sync.OnceFunc(read.Done)
			done.Go(func() {
				stored, err := x.logs[0].UpdateWithMetadata(x.Context(), func(tx *leat.Tx) error {
					_, _, err := tx.Get(x.tables[0], []byte("hot"))
					hasRead()
					read.Wait()
					return errors.Join(err, tx.Put(x.tables[0], []byte("hot"), nil), tx.Produce(leat.Record{Topic: "events", Value: []byte{byte(n)}}))
				})
				if err != nil || len(stored) != 2 {
					x.Errorf("stored %v: %v", stored, err)
					return
				}
				offsets[n] = stored[1].Offset
			})
		}
		done.Wait()
		all := x.committedEvents(0)
		require.Len(x, all, callers)
		for _, r := range all {
			require.Equal(x, r.Offset, offsets[r.Value[0]])
		}
	})
}

func TestExpectRow(t *testing.T) {
	testConditions(t, 1, func(x *conditionsTest) {
		key, runs := []byte("k"), 0
		set := func(node int, expected leat.Offset, between ...string) (leat.Offset, error) {
			runs = 0
			stored, err := x.logs[node].UpdateWithMetadata(x.Context(), func(tx *leat.Tx) error {
				runs++
				if err := tx.ExpectRow(x.tables[node], key, expected); err != nil {
					return err
				}
				x.write(between...)
				return tx.Put(x.tables[node], key, nil)
			})
			if err != nil {
				require.Nil(x, stored)
				return leat.NoOffset, err
			}
			r, _, err := x.tables[node].Get(x.Context(), key)
			require.Equal(x, []leat.RecordMetadata{{Topic: "table", Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp}}, stored)
			return r.Offset, err
		}
		conflict := func(expected, actual leat.Offset) error {
			return &leat.ConflictError{Topic: "table", Partition: leat.KeyPartitioner(&leat.Record{Key: key}, 3), Key: key, Expected: expected, Actual: actual}
		}
		first, err := set(0, leat.NoOffset)
		require.NoError(x, err)
		second, err := set(2, first)
		require.NoError(x, err)
		for _, stale := range []leat.Offset{leat.NoOffset, first} {
			_, err = set(0, stale)
			require.Equal(x, conflict(stale, second), err)
			require.Equal(x, 1, runs)
		}
		_, err = set(0, second, "-k")
		require.Equal(x, conflict(second, leat.NoOffset), err)
		require.ErrorIs(x, err, leat.ErrConflict)
		_, err = set(2, leat.NoOffset)
		require.NoError(x, err)
		_, err = set(0, -2)
		require.ErrorIs(x, err, leat.ErrInvalidConfig)
		require.ErrorContains(x, x.logs[0].Update(x.Context(), func(tx *leat.Tx) error {
			return errors.Join(tx.Delete(x.tables[0], key), tx.ExpectRow(x.tables[0], key, leat.NoOffset))
		}), "call ExpectRow first")
	})
}

func TestExpectPartition(t *testing.T) {
	testConditions(t, 1, func(x *conditionsTest) {
		ctx := x.Context()
		// abort leaves an aborted record and a marker in a cluster.
		abort := func() {
			errRerun, runs := errors.New("rerun"), 0
			require.Equal(x, errRerun, x.logs[0].Update(ctx, func(tx *leat.Tx) error {
				if runs++; runs > 1 {
					return errRerun
				}
				_, _, err := tx.Get(x.tables[0], []byte("k"))
				x.write("k")
				return errors.Join(err, tx.Produce(leat.Record{Topic: "events"}))
			}))
		}
		requireAt := func(actual leat.Offset, stale ...leat.Offset) {
			x.Helper()
			for i, expected := range stale {
				_, err := x.appendEvents(i%3, expected, 1)
				require.Equal(x, &leat.ConflictError{Topic: "events", Expected: expected, Actual: actual}, err)
			}
		}
		abort()
		requireAt(leat.NoOffset, 0, 1, 7)
		require.NoError(x, x.logs[1].Update(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "events"}) }))
		last := x.committedEvents(1)[0].Offset
		for node := range 3 {
			abort()
			next, err := x.appendEvents(node, last, 2)
			require.NoError(x, err)
			requireAt(next, leat.NoOffset, last, next-1, next+1)
			last = next
		}
		all := x.committedEvents(0)
		require.Len(x, all, 7)
		require.Equal(x, last, all[6].Offset)

		abort()
		topic, err := x.logs[0].Topic(ctx, "events")
		require.NoError(x, err)
		p, err := topic.Partition(0)
		require.NoError(x, err)
		info, err := p.Info(ctx)
		require.NoError(x, err)
		require.NoError(x, p.DeleteRecords(ctx, info.HighWatermark))
		if x.cluster != nil {
			leader := x.cluster.Leader("events", 0)
			x.cluster.Restart(leader)
			x.logs[leader-1] = x.cluster.Node(leader)
		}
		requireAt(last, leat.NoOffset, all[4].Offset, last+1)
		_, err = x.appendEvents(1, last, 1)
		require.NoError(x, err)

		for tp, want := range map[leat.TopicPartition]error{
			{Topic: "missing"}: leat.ErrUnknownTopic, {Topic: "events", Partition: 1}: leat.ErrUnknownPartition, {Topic: "events", Partition: -1}: leat.ErrUnknownPartition,
		} {
			require.ErrorIs(x, x.logs[0].Update(ctx, func(tx *leat.Tx) error { return tx.ExpectPartition(tp, leat.NoOffset) }), want)
		}
	})
}

// An expectation holds until the commit, also for a partition that the transaction does not write.
func TestExpectPartitionWithoutAppend(t *testing.T) {
	testConditions(t, 1, func(x *conditionsTest) {
		last := leat.NoOffset
		for node := range 3 {
			expected := last
			put := func(between func()) error {
				return x.logs[node].Update(x.Context(), func(tx *leat.Tx) error {
					if err := tx.ExpectPartition(eventsPartition, expected); err != nil {
						return err
					}
					between()
					return tx.Put(x.tables[node], []byte("snapshot"), nil)
				})
			}
			require.NoError(x, put(func() {}))
			err := put(func() {
				var err error
				last, err = x.appendEvents(1, last, 1)
				require.NoError(x, err)
			})
			require.Equal(x, &leat.ConflictError{Topic: "events", Expected: expected, Actual: last}, err)
		}
	})
}

// Each event holds the offset that its writer expected, which must be that of the event before it.
func TestExpectPartitionAdmitsOneAppender(t *testing.T) {
	testConditions(t, 3, func(x *conditionsTest) {
		const steps = 12
		var acknowledged sync.Map
		left := x.concurrently("events", func(node, _ int, r *rand.Rand, halfway func()) error {
			last := leat.NoOffset
			for step := range steps {
				if step == steps/2 {
					halfway()
				}
				time.Sleep(time.Duration(r.IntN(3)) * 10 * time.Millisecond)
				next, err := x.appendEvents(node, last, 1)
				conflict, conflicts := errors.AsType[*leat.ConflictError](err)
				switch {
				case err == nil:
					acknowledged.Store(next, last)
					last = next
				case conflicts && conflict.Actual > last:
					last = conflict.Actual
				case !errors.Is(err, leat.ErrOutcomeUnknown):
					return err
				}
			}
			return nil
		})
		last, all := leat.NoOffset, x.committedEvents(left)
		for _, r := range all {
			require.Equal(x, strconv.Itoa(int(last)), string(r.Value), "event %d", r.Offset)
			acknowledged.CompareAndDelete(r.Offset, last)
			last = r.Offset
		}
		for lost := range acknowledged.Range {
			x.Errorf("event %v is missing", lost)
		}
		require.GreaterOrEqual(x, len(all), steps/2)
	})
}

// Process commits records together, but each one's expectations see the writes of those before it.
func TestExpectInProcess(t *testing.T) {
	testConditions(t, 3, func(x *conditionsTest) {
		const commands = 4
		l, table := x.logs[0], x.tables[0]
		_, err := l.CreateTopic(x.Context(), "commands", leat.TopicConfig{Partitions: 1})
		require.NoError(x, err)
		require.NoError(x, l.Update(x.Context(), func(tx *leat.Tx) (err error) {
			for n := range 2 * commands {
				err = errors.Join(err, tx.Produce(leat.Record{Topic: "commands", Value: []byte{byte(n)}}))
			}
			return err
		}))
		ctx, cancel := context.WithTimeout(x.Context(), time.Minute)
		defer cancel()
		processing, stop := context.WithCancel(ctx)
		var running errgroup.Group
		running.Go(func() error {
			return l.Process(processing, "group", []string{"commands"}, func(tx *leat.Tx, r leat.Record) (err error) {
				switch r.Value[0] / commands {
				case 0:
					if err = tx.ExpectPartition(eventsPartition, leat.NoOffset); err == nil {
						err = tx.Produce(leat.Record{Topic: "events", Value: r.Value})
					}
				case 1:
					if err = tx.ExpectRow(table, []byte("k"), leat.NoOffset); err == nil {
						err = tx.Put(table, []byte("k"), r.Value)
					}
				}
				return err
			}, leat.WithDeadLetters(""))
		})
		err = l.WaitProcessed(ctx, "group", "commands")
		stop()
		require.ErrorIs(x, running.Wait(), context.Canceled)
		require.NoError(x, err)
		require.Len(x, x.committedEvents(0), 1)
		row, _, err := table.Get(ctx, []byte("k"))
		require.NoError(x, err)
		require.Equal(x, []byte{commands}, row.Value)
	})
}
