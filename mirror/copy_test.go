package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/mirror"
)

func TestCopyPreservesRecords(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		in := w.source.create("in", leat.TopicConfig{Partitions: 3, MaxMessageBytes: 5000})
		at := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
		records := []leat.Record{
			{Topic: "in", Partition: 2, Timestamp: at, Key: []byte("k"), Value: []byte("v"), Headers: []leat.Header{{Key: "h", Value: []byte("1")}, {Key: "h"}}},
			{Topic: "in", Partition: 2, Timestamp: at.Add(-time.Second), Key: []byte{}},
			{Topic: "in", Partition: 2, Timestamp: at, Value: []byte(padded([]string{"the largest"}, 5000-70)[0])},
		}
		w.source.write(records...)
		m := run(t, mirror.Local(w.source.Log), mirror.Local(w.target.Log), w.config())
		m.flush()

		got := w.target.read("out")
		require.Len(t, got, len(records))
		for i, want := range records {
			want.Topic, want.Offset = "out", got[i].Offset
			want.Headers = append(want.Headers, leat.Header{Key: mirror.OriginHeader, Value: fmt.Appendf(nil, "%s/2/%d", in.ID(), i)})
			assert.True(t, want.Timestamp.Equal(got[i].Timestamp))
			want.Timestamp = got[i].Timestamp
			assert.Equal(t, want, got[i])
		}
		assert.Equal(t, 3, fixture.Topic(t, w.target.Log, "out").NumPartitions())
		s := m.Status()
		assert.Equal(t, mirror.Status{Name: "m", Role: mirror.Active, Partitions: s.Partitions, Records: 3, Bytes: 4935}, s)
		assert.Equal(t, mirror.PartitionStatus{Topic: "in", Partition: 2, Offset: 3, LastCopy: s.Partitions[2].LastCopy}, s.Partitions[2])
		assert.WithinDuration(t, time.Now(), s.Partitions[2].LastCopy, time.Minute)
		assert.Zero(t, s.Partitions[0].LastCopy)
		assert.Zero(t, s.Lag())
		assert.NotContains(t, w.logs.String(), "level=WARN")
	})
}

func TestCopyOmitsAbortedAndOpenTransactions(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		p := w.source.client(kgo.TransactionalID("p"), kgo.DefaultProduceTopic("in"), kgo.TransactionTimeout(10*time.Minute))
		begin := func(value string) {
			require.NoError(t, p.BeginTransaction())
			require.NoError(t, p.ProduceSync(t.Context(), kgo.StringRecord(value)).FirstErr())
			time.Sleep(time.Second)
		}
		for i, commit := range []kgo.TransactionEndTry{true, false, true, false} {
			begin(fmt.Sprint(i))
			require.NoError(t, p.EndTransaction(t.Context(), commit))
		}
		m := w.start()
		m.flush()
		assert.Zero(t, m.Status().Lag(), "markers and aborted records are not lag")

		begin("open")
		require.ErrorIs(t, m.tryFlush(time.Minute), context.DeadlineExceeded)
		assert.Equal(t, []string{"0", "2"}, w.target.copies(0))
		assert.EqualValues(t, 1, m.Status().Lag())
		require.NoError(t, p.EndTransaction(t.Context(), kgo.TryCommit))
		m.flush()
		assert.Equal(t, []string{"0", "2", "open"}, w.target.copies(0))
	})
}

func TestCopyBetweenPartitionCounts(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 5})
		w.target.create("out", leat.TopicConfig{Partitions: 2})
		for round := range 2 { // the second mirror resumes from checkpoints that share their offsets
			for p := range int32(5) {
				w.source.write(leat.Record{Topic: "in", Partition: p, Key: fmt.Append(nil, "key", p, round), Value: []byte{byte(p)}},
					leat.Record{Topic: "in", Partition: p, Value: []byte{byte(p)}})
			}
			m := w.start()
			m.flush()
			m.stop()
			if w.exactlyOnce {
				require.NoError(t, w.source.DeleteGroup(t.Context(), group))
			}
		}
		got := w.target.read("out")
		require.Len(t, got, 20)
		for _, r := range got {
			want := int32(r.Value[0]) % 2
			if r.Key != nil {
				want = leat.KeyPartitioner(&r, 2)
			}
			assert.Equal(t, want, r.Partition, "key %q", r.Key)
		}
	})
}

func TestCopyFollowsNewTopicsAndPartitions(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		m := w.start()
		assert.ErrorContains(t, m.tryFlush(time.Minute), `source topic "in": does not exist`)
		assert.EqualValues(t, -1, m.Status().Lag())
		assert.EqualValues(t, -1, m.partition(0).Partition)

		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "a")
		m.flush()
		w.target.grow("out", 2)
		w.source.grow("in", 2)
		w.source.add(1, "b")
		m.flush()
		assert.Equal(t, []string{"a"}, w.target.copies(0))
		assert.Equal(t, []string{"b"}, w.target.copies(1))
		assert.NoError(t, m.Status().Err())
	})
}

func TestCopyOfTableIsTable(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true, Partitions: 2})
		in, err := w.source.Table(t.Context(), "in")
		require.NoError(t, err)
		m := w.start()
		require.NoError(t, w.source.Update(t.Context(), func(tx *leat.Tx) error {
			return errors.Join(tx.Put(in, []byte("a"), []byte("1")), tx.Put(in, []byte("b"), []byte("2")))
		}))
		require.NoError(t, w.source.Update(t.Context(), func(tx *leat.Tx) error { return tx.Delete(in, []byte("a")) }))
		m.flush()
		table, err := w.target.Table(t.Context(), "out")
		require.NoError(t, err)
		rows := make(map[string]string)
		for r, err := range table.Scan(t.Context(), leat.KeyRange{}) {
			require.NoError(t, err)
			rows[string(r.Key)] = string(r.Value)
		}
		assert.Equal(t, map[string]string{"b": "2"}, rows)
	})
}

func TestLoopsEndAtTheOrigin(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		ring := []*site{w.source, w.target, newSite(t)}
		var mirrors []*running
		for i, s := range ring {
			s.create("in", leat.TopicConfig{})
			s.add(0, fmt.Sprint(i))
		}
		for i, s := range ring {
			cfg := w.config()
			cfg.Topics["in"], cfg.Map = "", func(r *leat.Record) (bool, error) {
				r.Headers = nil
				return true, nil
			}
			mirrors = append(mirrors, run(t, mirror.Local(s.Log), mirror.Local(ring[(i+1)%len(ring)].Log), cfg))
		}
		time.Sleep(time.Minute)
		for i, s := range ring {
			assert.ElementsMatch(t, numbers(0, 3), valuesOf(s.read("in")))
			assert.EqualValues(t, 1, mirrors[i].Status().Skipped)
			assert.Zero(t, mirrors[i].Status().Lag())
		}
	})
}

func TestMapEditsDropsAndPauses(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 2})
		w.source.add(0, "a", "drop", "fail", "panic", "b", "drop")
		w.source.add(1, "other")
		errMap := errors.New("no mapping")
		var fixed atomic.Int32
		mapper := func(c *mirror.Config) {
			c.Map = func(r *leat.Record) (bool, error) {
				switch v := string(r.Value); {
				case v == "fail" && fixed.Load() < 1:
					return false, errMap
				case v == "panic" && fixed.Load() < 2:
					panic("bug")
				}
				copy(r.Value, strings.ToUpper(string(r.Value))) // in place, which must not affect the checkpoint
				return string(r.Value) != "DROP", nil
			}
		}
		m := w.start(mapper)
		assert.Equal(t, &mirror.RecordError{Topic: "in", Offset: 2, Err: errMap}, errors.Unwrap(m.tryFlush(time.Minute)))
		time.Sleep(time.Minute)
		assert.Equal(t, []string{"A"}, w.target.copies(0))
		assert.Equal(t, []string{"OTHER"}, w.target.copies(1))
		fixed.Add(1)
		assert.ErrorContains(t, m.tryFlush(time.Minute), "in/0@3")
		fixed.Add(1)
		m.flush()
		assert.EqualValues(t, 2, m.Status().Skipped)
		m.stop()
		w.start(mapper).flush()
		assert.Equal(t, []string{"A", "FAIL", "PANIC", "B"}, w.target.copies(0))
	})
}

func TestBytesPerSecondLimitsTheRate(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, padded(numbers(0, 600), 1000)...)
		m := w.start(func(c *mirror.Config) { c.BytesPerSecond = 10_000 })
		await(t, "first copy", func() bool { return m.Status().Records > 0 })
		began := time.Now()
		m.flush()
		assert.InDelta(t, 59, time.Since(began).Seconds(), 3)
		assert.Equal(t, numbers(0, 600), unpadded(w.target.copies(0)))
		assert.Zero(t, m.Status().Failures)
	})
}

func TestBusyPartitionDoesNotStarveOthers(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 3})
		for range 100 {
			w.source.add(0, padded(numbers(0, 10), 1000)...)
			w.source.add(1, padded(numbers(0, 10), 1000)...)
		}
		w.source.add(2, "quiet")
		m := w.start(func(c *mirror.Config) { c.BytesPerSecond = 10_000 })
		await(t, "the quiet partition", func() bool { return m.Status().Records > 0 && m.partition(2).Offset == 1 })
		assert.Less(t, m.Status().Records, int64(100))
	})
}

func TestDeleteAfter(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		in := w.source.create("in", leat.TopicConfig{Retention: leat.Forever})
		w.source.add(0, "old")
		m := w.start(func(c *mirror.Config) { c.DeleteAfter = 10 * time.Minute })
		time.Sleep(8 * time.Minute)
		w.source.add(0, "young")
		assert.Equal(t, [2]leat.Offset{0, 2}, fixture.Bounds(t, in, 0))
		time.Sleep(4 * time.Minute)
		assert.Equal(t, [2]leat.Offset{1, 2}, fixture.Bounds(t, in, 0))

		w.target.link.cut()
		w.source.add(0, "not copied")
		time.Sleep(30 * time.Minute)
		assert.Contains(t, valuesOf(w.source.read("in")), "not copied")
		w.target.link.restore()
		m.flush()
		time.Sleep(9 * time.Minute)
		assert.Equal(t, [2]leat.Offset{2, 3}, fixture.Bounds(t, in, 0))
		await(t, "deletion", func() bool { return fixture.Bounds(t, in, 0)[0] == 3 })
		m.stop()
		w.source.add(0, "after a restart")
		m = w.start()
		m.flush()
		assert.Equal(t, []string{"old", "young", "not copied", "after a restart"}, w.target.copies(0))
		assert.Zero(t, m.partition(0).Lost)
	})
}

func TestDeleteAfterOutlastsFutureTimestamp(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		in := w.source.create("in", leat.TopicConfig{})
		w.source.write(leat.Record{Topic: "in", Timestamp: time.Now().Add(time.Hour)}, leat.Record{Topic: "in"})
		w.start(func(c *mirror.Config) { c.DeleteAfter = 2 * time.Minute })
		time.Sleep(110 * time.Second)
		assert.Equal(t, [2]leat.Offset{0, 2}, fixture.Bounds(t, in, 0))
		time.Sleep(5 * time.Minute)
		assert.Equal(t, [2]leat.Offset{2, 2}, fixture.Bounds(t, in, 0))
	})
}

func TestDeleteAfterSparesCompactedTopics(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
		w.source.write(leat.Record{Topic: "in", Key: []byte("k"), Value: []byte("v")})
		m := w.start(func(c *mirror.Config) { c.DeleteAfter = time.Second })
		time.Sleep(time.Minute)
		assert.ErrorContains(t, m.Status().Err(), "compacted")
		assert.Len(t, w.source.read("in"), 1)
		assert.Len(t, w.target.read("out"), 1)
	})
}

func TestDeleteAfterWarnsOfSourceRetention(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		m := w.start(deleteAfter(time.Hour))
		m.flush()
		m.stop()
		assert.Contains(t, w.logs.String(), "the source's retention can delete records before they are copied")
	})
}

func TestLagStaysKnownUnderLoad(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.link.net.SlowAll(faultnet.Conditions{Latency: time.Millisecond, Jitter: 200 * time.Millisecond})
		m := w.start()
		m.flush()
		for i := range 3000 {
			if i%4 == 0 {
				w.source.add(0, "v")
			}
			time.Sleep(30 * time.Millisecond)
			require.GreaterOrEqual(t, m.Status().Lag(), int64(0))
		}
	})
}

func TestRoundsOfManyHeadersStaySmall(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.write(slices.Repeat([]leat.Record{{Topic: "in", Headers: make([]leat.Header, 50_000)}}, 10)...)
		var copiedBeforeSixth atomic.Int64
		m := w.start(func(c *mirror.Config) {
			c.Map = func(r *leat.Record) (bool, error) {
				if r.Offset == 5 {
					copiedBeforeSixth.Store(int64(len(w.target.read("out"))))
				}
				r.Headers = nil
				return true, nil
			}
		})
		m.flush()
		assert.EqualValues(t, 4, copiedBeforeSixth.Load(), "a header takes 40 bytes of the round's 8 MiB")
	})
}

func TestTimestampBeyondNanosecondsIsNotChanged(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		cfg := forever
		require.NoError(t, cfg.SetProperty("message.timestamp.after.max.ms", "9223372036854775807"))
		w.source.create("in", cfg)
		w.target.create("out", cfg)
		w.source.write(leat.Record{Topic: "in", Timestamp: time.UnixMilli(time.Now().UnixMicro())})
		m := w.start()
		require.ErrorAs(t, m.tryFlush(time.Minute), new(*mirror.RecordError))
		assert.Empty(t, w.target.read("out"))
		w.target.alter("out", func(c *leat.TopicConfig) { assert.NoError(t, c.SetProperty("message.timestamp.type", "LogAppendTime")) })
		await(t, "the copy", func() bool { return m.Status().Records == 1 })
	})
}
