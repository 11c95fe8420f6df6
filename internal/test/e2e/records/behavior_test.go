package records

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestConsumerStarts(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	p, err := l.NewProducer(leat.WithBatchBytes(1))
	require.NoError(t, err)
	base := time.UnixMilli(1_600_000_000_000)
	for i := range 10 {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte(strconv.Itoa(i)), Timestamp: base.Add(time.Duration(i) * time.Second)})
		require.NoError(t, err)
	}
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 2))
	own := errors.New("own")
	for _, tt := range []struct {
		name  string
		start leat.Start
		want  leat.Offset
	}{
		{"earliest", leat.Earliest, 2},
		{"latest", leat.Latest, 10},
		{"offset", leat.AtOffset(7), 7},
		{"time", leat.AtTime(base.Add(4 * time.Second)), 4},
		{"between two times", leat.AtTime(base.Add(4*time.Second + 1)), 4}, // times are in milliseconds
		{"between two times", leat.AtTime(base.Add(4*time.Second + time.Millisecond)), 5},
		{"time of a removed record", leat.AtTime(base), 2},
		{"time to come", leat.AtTime(base.Add(time.Hour)), 10},
		{"own", func(p *leat.Partition) (leat.Offset, error) { return leat.Offset(p.Number()) + 3, nil }, 3},
	} {
		c := fixture.NewConsumer(t, l, leat.Assign("t"), leat.StartAt(tt.start))
		at, err := c.Position(leat.TopicPartition{Topic: "t", Partition: 0})
		require.NoError(t, err)
		require.Equal(t, tt.want, at, tt.name)
		if at < 10 {
			rs, err := c.Poll(t.Context(), 1)
			require.NoError(t, err)
			require.Equal(t, at, rs[0].Offset, tt.name)
			require.True(t, rs[0].Timestamp.Equal(base.Add(time.Duration(at)*time.Second)))
		}
	}
	_, err = l.NewConsumer(leat.Assign("t"), leat.StartAt(func(*leat.Partition) (leat.Offset, error) { return 0, own }))
	require.ErrorIs(t, err, own)

	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	require.NoError(t, c.SeekToTime(t.Context(), base.Add(8*time.Second)))
	rs, err := c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, []string{"0:8=8", "0:9=9"}, fixture.Values(rs))
	require.NoError(t, c.SeekToEnd())
	require.Equal(t, int64(0), c.Lag()[leat.TopicPartition{Topic: "t", Partition: 0}])
	require.NoError(t, c.SeekToBeginning(leat.TopicPartition{Topic: "t", Partition: 0}))
	require.Equal(t, int64(8), c.Lag()[leat.TopicPartition{Topic: "t", Partition: 0}])
	require.ErrorIs(t, c.SeekToEnd(leat.TopicPartition{Topic: "t", Partition: 1}), leat.ErrNotAssigned)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, c.SeekToTime(ctx, base), context.Canceled)
}

func TestResetPolicies(t *testing.T) {
	tp := leat.TopicPartition{Topic: "t", Partition: 0}
	for _, tt := range []struct {
		policy   leat.ResetPolicy
		from     leat.Offset
		want     leat.Offset // the position afterwards
		failures int
	}{
		{leat.ResetNone, 1, 1, 3},
		{leat.ResetNone, 99, 99, 3},
		{leat.ResetEarliest, 1, 3, 0},
		{leat.ResetEarliest, 99, 3, 0},
		{leat.ResetLatest, 1, 6, 0},
		{leat.ResetLatest, 99, 6, 0},
	} {
		t.Run(fmt.Sprintf("%v from %d", tt.policy, tt.from), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := fixture.Open(t, leat.Config{})
				topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
				fixture.Produce(t, l, "t", 0, "0", "1", "2", "3", "4", "5")
				part, err := topic.Partition(0)
				require.NoError(t, err)
				require.NoError(t, part.DeleteRecords(t.Context(), 3))
				c := fixture.NewConsumer(t, l, leat.Assign("t"), leat.StartAt(leat.AtOffset(0)), leat.WithResetPolicy(tt.policy))
				require.NoError(t, c.Seek(tp, tt.from))
				for range tt.failures {
					// The other partition is served in between.
					_, err := c.Poll(t.Context(), 0)
					var oor *leat.OffsetOutOfRangeError
					require.ErrorAs(t, err, &oor)
					require.Equal(t, leat.OffsetOutOfRangeError{Topic: "t", Offset: tt.from, LogStart: 3, HighWatermark: 6}, *oor)
					fixture.Produce(t, l, "t", 1, "other")
					rs, err := c.Poll(t.Context(), 0)
					require.NoError(t, err)
					require.Equal(t, "other", string(rs[0].Value))
				}
				if tt.failures == 0 {
					fixture.Produce(t, l, "t", 1, "other")
					for seen := false; !seen; {
						rs, err := c.Poll(t.Context(), 1)
						require.NoError(t, err)
						seen = rs[0].Partition == 1
						if !seen {
							require.GreaterOrEqual(t, rs[0].Offset, tt.want)
							tt.want = rs[0].Offset + 1
						}
					}
				}
				at, err := c.Position(tp)
				require.NoError(t, err)
				require.Equal(t, tt.want, at)
				require.NoError(t, c.Seek(tp, 4))
				rs, err := c.Poll(t.Context(), 1)
				require.NoError(t, err)
				require.Equal(t, []string{"0:4=4"}, fixture.Values(rs))
				require.ErrorIs(t, c.Seek(tp, -1), leat.ErrOffsetOutOfRange)
			})
		})
	}
}

// TestTrimmedWhileBuffered checks that buffered records are not delivered after DeleteRecords has
// removed them.
func TestTrimmedWhileBuffered(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "0", "1", "2", "3")
	c := fixture.NewConsumer(t, l, leat.Assign("t"), leat.WithResetPolicy(leat.ResetEarliest))
	for range c.Records(t.Context()) {
		break // the remaining records stay decoded
	}
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 3))
	rs, err := c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, []string{"0:3=3"}, fixture.Values(rs))
}

func TestPollEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		defer l.Close()
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		c := fixture.NewConsumer(t, l, leat.Assign("t"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		_, err := c.Poll(ctx, 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Minute, time.Since(start))

		fixture.Produce(t, l, "t", 0, "a", "b")
		ctx, cancel = context.WithCancel(t.Context())
		defer cancel()
		var seen []string
		for r, err := range c.Records(ctx) {
			if err != nil {
				seen = append(seen, err.Error())
				continue
			}
			seen = append(seen, string(r.Value))
			cancel()
		}
		require.Equal(t, []string{"a", context.Canceled.Error()}, seen)
		rs, err := c.Poll(t.Context(), 0)
		require.NoError(t, err)
		require.Equal(t, []string{"0:1=b"}, fixture.Values(rs))
	})
}

// When two goroutines range over one consumer, each record goes to exactly one of them.
func TestConcurrentRecordsLoopsDeliverOnce(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	vs := make([]string, 5000)
	for i := range vs {
		vs[i] = strconv.Itoa(i)
	}
	fixture.Produce(t, l, "t", 0, vs...)
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	var mu sync.Mutex
	seen := make(map[leat.Offset]int)
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			last := leat.Offset(-1)
			for {
				for r, err := range c.Records(t.Context()) {
					if errors.Is(err, leat.ErrConcurrentPoll) {
						break
					}
					if err != nil {
						if !errors.Is(err, leat.ErrClosed) {
							t.Error(err)
						}
						return
					}
					if r.Offset <= last {
						t.Errorf("offset %d after %d", r.Offset, last)
					}
					last = r.Offset
					mu.Lock()
					seen[r.Offset]++
					all := len(seen) == len(vs)
					mu.Unlock()
					if all {
						if err := c.Close(); err != nil {
							t.Error(err)
						}
					}
				}
			}
		})
	}
	wg.Wait()
	for o, n := range seen {
		require.Equal(t, 1, n, o)
	}
	require.Len(t, seen, len(vs))
}

func TestCodecsAndHeaders(t *testing.T) {
	for codec := leat.Uncompressed; codec <= leat.Zstd; codec++ {
		t.Run(codec.String(), func(t *testing.T) {
			l := fixture.Open(t, leat.Config{TailCacheBytes: 1}) // from disk
			fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
			p, err := l.NewProducer(leat.WithCompression(codec))
			require.NoError(t, err)
			var want []leat.Record
			for i := range 300 {
				r := leat.Record{Topic: "t", Value: fmt.Appendf(nil, "value %d", i), Timestamp: time.UnixMilli(int64(1e12) + int64(i))}
				switch i % 3 {
				case 1:
					r.Key, r.Value = []byte("k"), nil
				case 2:
					r.Key = []byte{}
					r.Headers = []leat.Header{{Key: "a", Value: []byte{1}}, {Key: "a"}, {Key: "", Value: []byte{}}}
				}
				want = append(want, r)
			}
			_, err = p.ProduceSync(t.Context(), want...)
			require.NoError(t, err)
			_, err = p.ProduceSync(t.Context(), want...)
			require.NoError(t, err)
			c := fixture.NewConsumer(t, l, leat.Assign("t"), leat.StartAt(leat.AtOffset(150)))
			var kept []leat.Record
			for at := leat.Offset(150); at < 600; {
				rs, err := c.Poll(t.Context(), 7)
				require.NoError(t, err)
				kept = append(kept, rs...)
				at += leat.Offset(len(rs))
			}
			// Records delivered earlier are unchanged.
			for i, got := range kept {
				w := want[(i+150)%300]
				w.Offset = leat.Offset(i + 150)
				require.Equal(t, w, got)
			}
		})
	}
}

// The partition has transaction markers and offset gaps from compaction.
func TestConsumerSkipsMarkersAndOffsetGaps(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	control := func() []byte { return recordbatch.BuildMarker(recordbatch.Marker{Commit: true}, 1, 0, 1) }
	sparse := func(deltas ...int32) []byte {
		var b recordbatch.Builder
		for _, d := range deltas {
			require.NoError(t, b.AppendDelta(d, 1, nil, []byte(strconv.Itoa(int(d))), nil))
		}
		out, err := b.Finish(recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID})
		require.NoError(t, err)
		return out
	}
	fixture.AppendBatch(t, l, topic, 0, control())       // 0
	fixture.AppendBatch(t, l, topic, 0, sparse(0, 4, 9)) // 1 to 10
	fixture.AppendBatch(t, l, topic, 0, control())       // 11
	fixture.AppendBatch(t, l, topic, 0, sparse(3))       // 12 to 15
	fixture.AppendBatch(t, l, topic, 0, control())       // 16
	tp := leat.TopicPartition{Topic: "t", Partition: 0}
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	for _, limit := range []int{0, 1} {
		var got []string
		for len(got) < 4 {
			rs, err := c.Poll(t.Context(), limit)
			require.NoError(t, err)
			got = append(got, fixture.Values(rs)...)
		}
		require.Equal(t, []string{"0:1=0", "0:5=4", "0:10=9", "0:15=3"}, got)
		require.NoError(t, c.Seek(tp, 2))
		rs, err := c.Poll(t.Context(), 1)
		require.NoError(t, err)
		require.Equal(t, leat.Offset(5), rs[0].Offset)
		require.NoError(t, c.SeekToBeginning())
	}
	// A lone marker advances the position, and Poll keeps waiting.
	require.NoError(t, c.Seek(tp, 16))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		_, err := c.Poll(ctx, 0)
		done <- err
	}()
	for at := leat.Offset(0); at != 17; {
		var err error
		at, err = c.Position(tp)
		require.NoError(t, err)
	}
	cancel()
	require.ErrorIs(t, <-done, context.Canceled)
}

// The batch has a valid CRC, but its third record is malformed.
func TestConsumerCorruptRecordInsideBatch(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	var b recordbatch.Builder
	for _, v := range []string{"a", "b", "c"} {
		require.NoError(t, b.Append(1, nil, []byte(v), nil))
	}
	batch, err := b.Finish(recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID})
	require.NoError(t, err)
	third := recordbatch.HeaderSize + 2*(len(batch)-recordbatch.HeaderSize)/3
	batch[third] = 0x7f
	recordbatch.Reseal(batch)
	fixture.AppendBatch(t, l, topic, 0, batch)
	fixture.Produce(t, l, "t", 0, "d")
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	var got []string
	for r, err := range c.Records(t.Context()) {
		if err != nil {
			var bad *leat.CorruptRecordsError
			require.ErrorAs(t, err, &bad)
			require.ErrorIs(t, err, leat.ErrCorrupt)
			require.Equal(t, [2]leat.Offset{2, 3}, [2]leat.Offset{bad.Offset, bad.Next})
			got = append(got, "error")
			require.NoError(t, c.Seek(leat.TopicPartition{Topic: "t", Partition: 0}, bad.Next))
			continue
		}
		got = append(got, string(r.Value))
		if string(r.Value) == "d" {
			break
		}
	}
	require.Equal(t, []string{"a", "b", "error", "d"}, got)
}

func TestConsumerDeletedTopicDoesNotAffectOthers(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "gone", leat.TopicConfig{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "gone", 0, "a", "b")
	fixture.Produce(t, l, "t", 0, "x", "y")
	c := fixture.NewConsumer(t, l, leat.Assign("gone", 0), leat.Assign("t"))
	rs, err := c.Poll(t.Context(), 1)
	require.NoError(t, err)
	require.Equal(t, "gone", rs[0].Topic)
	require.NoError(t, l.DeleteTopic(t.Context(), "gone"))
	fixture.CreateTopic(t, l, "gone", leat.TopicConfig{})
	fixture.Produce(t, l, "gone", 0, "ghost")
	_, err = c.Poll(t.Context(), 0)
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
	rs, err = c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, []string{"0:0=x", "0:1=y"}, fixture.Values(rs))
	gone := leat.TopicPartition{Topic: "gone", Partition: 0}
	require.NoError(t, c.Seek(gone, 0))
	_, err = c.Poll(t.Context(), 0)
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
	require.NoError(t, c.RemovePartitions(gone))
	require.ErrorIs(t, c.RemovePartitions(gone), leat.ErrNotAssigned)
	require.NoError(t, c.AddPartitions(nil, gone))
	rs, err = c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, "ghost", string(rs[0].Value))
}

// No partition waits for more than one fetch from each of the others.
func TestConsumerReadsPartitionsRoundRobin(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 3})
	for i := range int32(3) {
		for range 50 {
			fixture.Produce(t, l, "t", i, "v")
		}
	}
	c := fixture.NewConsumer(t, l, leat.Assign("t"), leat.WithFetchBytes(1)) // one batch per fetch
	var visited []int32
	for len(visited) < 150 {
		rs, err := c.Poll(t.Context(), 4)
		require.NoError(t, err)
		for _, r := range rs {
			visited = append(visited, r.Partition)
		}
	}
	for i, p := range visited {
		require.Equal(t, int32(i%3), p)
	}
	// WithMaxPollBytes limits what a Poll reads.
	c = fixture.NewConsumer(t, l, leat.Assign("t"), leat.WithMaxPollBytes(1), leat.WithMaxPollRecords(1000))
	for range 3 {
		rs, err := c.Poll(t.Context(), 0)
		require.NoError(t, err)
		require.Len(t, rs, 50)
	}
}

func TestPollAllocatesNothingPerRecord(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	vs := make([]string, 10000)
	fixture.Produce(t, l, "t", 0, vs...)
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	all := func() {
		for n := 0; n < len(vs); {
			rs, err := c.Poll(t.Context(), 0)
			require.NoError(t, err)
			n += len(rs)
		}
		require.NoError(t, c.Seek(leat.TopicPartition{Topic: "t", Partition: 0}, 0))
	}
	all()
	require.Less(t, testing.AllocsPerRun(5, all), 200.0) // 10 per Poll, for its context and the test's checks
}
