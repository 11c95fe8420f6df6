package leat

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

func TestConsumerOptionsAreChecked(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Partitions: 2})
	for _, tt := range []struct {
		opt  ConsumerOption
		want error
	}{
		{Assign("nope"), ErrUnknownTopic},
		{Assign("nope", 0), ErrUnknownTopic},
		{Assign("t", 2), ErrUnknownPartition},
		{Assign("t", -1), ErrUnknownPartition},
		{StartAt(nil), ErrInvalidConfig},
		{WithResetPolicy(3), ErrInvalidConfig},
		{WithMaxPollRecords(0), ErrInvalidConfig},
		{WithMaxPollRecords(1 << 30), ErrInvalidConfig},
		{WithMaxPollBytes(-1), ErrInvalidConfig},
		{WithFetchBytes(0), ErrInvalidConfig},
		{StartAt(AtOffset(-1)), ErrOffsetOutOfRange},
	} {
		_, err := l.NewConsumer(Assign("t"), tt.opt)
		require.ErrorIs(t, err, tt.want)
	}
	require.Empty(t, l.children)
	require.Zero(t, l.catalog.Watchers())
	c := mustConsumer(t, l, nil, Assign("t"), Assign("t", 1))
	require.Equal(t, []TopicPartition{{"t", 0}, {"t", 1}}, c.Assignment())
}

func TestPollWakes(t *testing.T) {
	tp := TopicPartition{Topic: "t", Partition: 1}
	for name, event := range map[string]struct {
		do   func(t *testing.T, l *Log, c *Consumer) error
		want error
	}{
		"produce": {func(t *testing.T, l *Log, _ *Consumer) error { produceTo(t, l, "t", 0, "new"); return nil }, nil},
		"seek": {func(_ *testing.T, _ *Log, c *Consumer) error {
			return c.Seek(TopicPartition{Topic: "t", Partition: 0}, 0)
		}, nil},
		"seek to":     {func(_ *testing.T, _ *Log, c *Consumer) error { return c.SeekToBeginning() }, nil},
		"add":         {func(_ *testing.T, _ *Log, c *Consumer) error { return c.AddPartitions(Earliest, tp) }, nil},
		"resume":      {func(_ *testing.T, _ *Log, c *Consumer) error { return c.Resume() }, nil},
		"close":       {func(_ *testing.T, _ *Log, c *Consumer) error { return c.Close() }, ErrClosed},
		"close log":   {func(_ *testing.T, l *Log, _ *Consumer) error { return l.Close() }, ErrClosed},
		"delete":      {func(t *testing.T, l *Log, _ *Consumer) error { return l.DeleteTopic(t.Context(), "t") }, ErrTopicDeleted},
		"interrupt":   {func(_ *testing.T, _ *Log, c *Consumer) error { c.interrupt(); return nil }, errInterrupted},
		"closed with": {func(_ *testing.T, _ *Log, c *Consumer) error { c.closeWith(errors.ErrUnsupported); return nil }, errors.ErrUnsupported},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, err := Open(t.Context(), Config{InMemory: true})
				require.NoError(t, err)
				defer l.Close()
				mustTopic(t, l, "t", TopicConfig{Partitions: 3})
				produceTo(t, l, "t", 0, "old")
				produceTo(t, l, "t", 1, "old")
				produceTo(t, l, "t", 2, "old")
				c := mustConsumer(t, l, Assign("t", 0, 2), StartAt(Latest))
				require.NoError(t, c.Seek(TopicPartition{Topic: "t", Partition: 2}, 0))
				require.NoError(t, c.Pause(TopicPartition{Topic: "t", Partition: 2}))
				var rs []Record
				done := false
				go func() {
					rs, err = c.Poll(context.Background(), 0)
					done = true
				}()
				synctest.Wait()
				require.False(t, done, "it must wait")
				if name == "delete" {
					require.NoError(t, c.RemovePartitions(TopicPartition{Topic: "t", Partition: 2}))
				}
				before := time.Now()
				require.NoError(t, event.do(t, l, c))
				synctest.Wait()
				require.True(t, done, "it must have been woken")
				require.Zero(t, time.Since(before), "by the event, not by a timer")
				if event.want != nil {
					require.ErrorIs(t, err, event.want)
					return
				}
				require.NoError(t, err)
				require.Len(t, rs, 1)
			})
		})
	}
}

func TestConcurrentPollIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := Open(t.Context(), Config{InMemory: true})
		require.NoError(t, err)
		defer l.Close()
		mustTopic(t, l, "t", TopicConfig{})
		c := mustConsumer(t, l, Assign("t"))
		var wg sync.WaitGroup
		wg.Go(func() {
			_, err := c.Poll(context.Background(), 0)
			if !errors.Is(err, ErrClosed) {
				t.Error(err)
			}
		})
		synctest.Wait()
		_, err = c.Poll(t.Context(), 0)
		require.ErrorIs(t, err, ErrConcurrentPoll)
		n := 0
		for _, err := range c.Records(t.Context()) {
			require.ErrorIs(t, err, ErrConcurrentPoll)
			n++
		}
		require.Equal(t, 1, n)
		require.NoError(t, c.Close())
		require.NoError(t, c.Close())
		wg.Wait()
		for _, err := range c.Records(t.Context()) {
			require.ErrorIs(t, err, ErrClosed)
			n++
		}
		require.Equal(t, 2, n)
		require.ErrorIs(t, c.Seek(TopicPartition{Topic: "t", Partition: 0}, 0), ErrClosed)
		require.ErrorIs(t, c.Pause(), ErrClosed)
		require.ErrorIs(t, c.AddPartitions(nil, TopicPartition{Topic: "t", Partition: 0}), ErrClosed)
		require.Empty(t, l.children)
		require.Zero(t, l.catalog.Watchers())
	})
}

// corruptReader simulates corrupt batches at a range of offsets.
type corruptReader struct {
	engine.Reader
	from, to Offset
}

func (d *corruptReader) Read(f *store.Fetch, from Offset, maxBytes int) error {
	bad := &store.CorruptBatchError{Partition: 1, Offset: d.from, Cause: errors.New("flipped")}
	if from >= d.from && from < d.to {
		*f = store.Fetch{HighWatermark: d.HighWatermark(), LogStart: d.LogStart()}
		return bad
	}
	err := d.Reader.Read(f, from, maxBytes)
	for i, b := range f.Batches {
		if h, _ := recordbatch.ParseHeader(b); h.BaseOffset == d.from {
			f.Batches = f.Batches[:i]
			return bad
		}
	}
	return err
}

func TestCorruptRecordsErrorReportsNextOffset(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Partitions: 2})
	produceTo(t, l, "t", 0, "0", "1")
	produceTo(t, l, "t", 0, "2", "3", "4")
	produceTo(t, l, "t", 0, "5")
	produceTo(t, l, "t", 1, "other")
	c := mustConsumer(t, l, Assign("t"))
	tp := TopicPartition{Topic: "t", Partition: 0}
	c.assigned[tp].r = &corruptReader{Reader: c.assigned[tp].r, from: 2, to: 5}

	rs, err := c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, []string{"0:0=0", "0:1=1", "1:0=other"}, values(rs))
	require.NoError(t, c.SeekToBeginning(TopicPartition{Topic: "t", Partition: 1}))
	var bad *CorruptRecordsError
	for range 3 {
		_, err = c.Poll(t.Context(), 0)
		require.ErrorIs(t, err, ErrCorrupt)
		require.ErrorAs(t, err, &bad)
		require.Equal(t, [2]Offset{2, 5}, [2]Offset{bad.Offset, bad.Next})
		require.Equal(t, tp, TopicPartition{bad.Topic, bad.Partition})
		at, err := c.Position(tp)
		require.NoError(t, err)
		require.Equal(t, Offset(2), at)
		rs, err = c.Poll(t.Context(), 0) // from the other partition
		require.NoError(t, err)
		require.Equal(t, "other", string(rs[0].Value))
		require.NoError(t, c.SeekToBeginning(TopicPartition{Topic: "t", Partition: 1}))
		require.NoError(t, c.Seek(tp, 2)) // Seek resets the error backoff
	}
	require.NoError(t, c.Seek(tp, bad.Next))
	require.NoError(t, c.Pause(TopicPartition{Topic: "t", Partition: 1}))
	rs, err = c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, []string{"0:5=5"}, values(rs))
}

// trim removes the records of partition 0 below an offset.
func trim(t *testing.T, topic *Topic, before Offset) {
	t.Helper()
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), before))
}

// A loop that logs errors and continues sees any persistent error a few times a minute, keeps
// getting other partitions' records, and resumes as soon as the error clears.
func TestConsumerRepeatsPersistentErrorsWithBackoff(t *testing.T) {
	tp := TopicPartition{Topic: "t", Partition: 0}
	for name, tt := range map[string]struct {
		spoil func(t *testing.T, l *Log, c *Consumer)
		mend  func(t *testing.T, l *Log, c *Consumer)
		want  error
	}{
		"out of range": {
			func(t *testing.T, l *Log, _ *Consumer) { trim(t, l.topic(l.catalog.Topic("t")), 2) },
			func(t *testing.T, _ *Log, c *Consumer) { require.NoError(t, c.Seek(tp, 2)) },
			ErrOffsetOutOfRange,
		},
		"repaired corruption": {
			func(_ *testing.T, _ *Log, c *Consumer) {
				c.assigned[tp].r = &corruptReader{Reader: c.assigned[tp].r, from: 0, to: 2}
			},
			func(_ *testing.T, _ *Log, c *Consumer) {
				c.mu.Lock()
				defer c.mu.Unlock()
				c.assigned[tp].r = c.assigned[tp].r.(*corruptReader).Reader
			},
			ErrCorrupt,
		},
		"deleted": {
			func(t *testing.T, l *Log, _ *Consumer) { require.NoError(t, l.DeleteTopic(t.Context(), "t")) },
			func(t *testing.T, l *Log, _ *Consumer) {
				mustTopic(t, l, "t", TopicConfig{Partitions: 12})
				produceTo(t, l, "t", 0, "recreated")
			},
			ErrTopicDeleted,
		},
	} {
		for _, by := range []string{"Poll", "Records"} {
			t.Run(name+"/"+by, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					l := openTest(t, Config{})
					mustTopic(t, l, "t", TopicConfig{Partitions: 12})
					mustTopic(t, l, "other", TopicConfig{Partitions: 1})
					produceTo(t, l, "t", 0, "a", "b", "c")
					c := mustConsumer(t, l, Assign("t"), Assign("other"))
					tt.spoil(t, l, c)

					var errs, others int
					var over time.Time // when the error cleared
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					take := func(r Record, err error) {
						switch {
						case errors.Is(err, context.Canceled):
						case err != nil:
							errs++
							require.ErrorIs(t, err, tt.want)
							require.True(t, over.IsZero(), "error returned after it cleared")
						case r.Topic == "other":
							others++
						default:
							require.False(t, over.IsZero(), "%s", r.Value)
							require.Less(t, time.Since(over), time.Second)
							cancel()
						}
					}
					done := make(chan struct{})
					go func() {
						defer close(done)
						if by == "Records" {
							for r, err := range c.Records(ctx) {
								take(r, err)
							}
							return
						}
						for ctx.Err() == nil {
							rs, err := c.Poll(ctx, 1)
							take(append(rs, Record{})[0], err)
						}
					}()
					for i := range 60 {
						time.Sleep(time.Second)
						synctest.Wait()
						if i == 0 {
							require.Equal(t, 2, errs, "at once, and after a second")
						}
						produceTo(t, l, "other", 0, fmt.Sprint(i))
					}
					synctest.Wait()
					require.Equal(t, 60, others)
					require.Equal(t, 9, errs, "after 0, 1, 3, 7, 15, 25, 35, 45 and 55 s")
					over = time.Now()
					tt.mend(t, l, c)
					<-done
				})
			})
		}
	}
}

// compactedReader simulates a partition whose records from an offset onward were removed by
// compaction.
type compactedReader struct {
	engine.Reader
	from Offset
}

func (e *compactedReader) Read(f *store.Fetch, from Offset, maxBytes int) error {
	if from < e.from {
		return e.Reader.Read(f, from, maxBytes)
	}
	*f = store.Fetch{HighWatermark: e.HighWatermark(), LogStart: e.LogStart()}
	return nil
}

func TestRecordsToEnd(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Partitions: 3})
	produceTo(t, l, "t", 0, "a", "b")
	produceTo(t, l, "t", 0, "removed", "removed")
	produceTo(t, l, "t", 1, "x")
	produceTo(t, l, "t", 2, "paused")
	c := mustConsumer(t, l, Assign("t"), WithFetchBytes(1))
	c.assigned[TopicPartition{Topic: "t", Partition: 0}].r = &compactedReader{c.assigned[TopicPartition{Topic: "t", Partition: 0}].r, 2}
	require.NoError(t, c.Pause(TopicPartition{Topic: "t", Partition: 2}))
	for _, want := range [][]string{{"0:0=a", "0:1=b", "1:0=x"}, nil} {
		var got []string
		for r, err := range c.RecordsToEnd(t.Context()) {
			require.NoError(t, err)
			got = append(got, values([]Record{r})...)
		}
		require.ElementsMatch(t, want, got)
	}
	require.Equal(t, map[TopicPartition]int64{{"t", 0}: 0, {"t", 1}: 0, {"t", 2}: 1}, c.Lag())
	require.NoError(t, l.DeleteTopic(t.Context(), "t"))
	for _, err := range c.RecordsToEnd(t.Context()) {
		require.ErrorIs(t, err, ErrTopicDeleted, "what was there is not known")
		break
	}
	require.NoError(t, c.Close())
	for _, err := range c.RecordsToEnd(t.Context()) {
		require.True(t, errors.Is(err, ErrClosed))
	}
}

// produceCopies sends one Produce with n copies of a zstd batch of one record, and counts the error codes.
func produceCopies(t *testing.T, c *kafkatest.Conn, topic string, n int, value []byte, headers []Header) map[int16]int {
	batch := batchtest.New(t, recordbatch.FinishOptions{Codec: recordbatch.Zstd, ProducerID: -1}, func(b *recordbatch.Builder) error {
		return b.Append(1, []byte("k"), value, headers)
	})
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = 9, -1, 60_000
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: topic}}
	for range n {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.ProduceRequestTopicPartition{Records: batch})
	}
	codes := make(map[int16]int)
	for _, p := range c.RoundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions {
		codes[p.ErrorCode]++
	}
	return codes
}

func TestConsumerBoundsDecompressedBytes(t *testing.T) {
	const batches, perPoll = 10, 8
	l, ctx := openTest(t, Config{}), kafkatest.Context(t)
	mustTopic(t, l, "t", TopicConfig{})
	value := make([]byte, decompressedBytesMax/perPoll)
	require.Equal(t, map[int16]int{0: batches}, produceCopies(t, kafkatest.Dial(t, listenForTables(t, l)), "t", batches, value, nil))
	c, err := l.NewConsumer(Assign("t"))
	require.NoError(t, err)
	for _, want := range []int{perPoll, batches - perPoll} {
		rs, err := c.Poll(ctx, 0)
		require.NoError(t, err)
		require.Equal(t, want, len(rs))
	}
	require.NoError(t, c.SeekToBeginning())
	for _, err := range c.Records(ctx) {
		require.NoError(t, err)
		break
	}
	require.Equal(t, perPoll-1, len(c.left.records), "records that were read ahead")
}

// A loop that continues after errors ends when the Log closes, even before the Log has closed its
// consumer.
func TestRecordsEndWhileTheLogCloses(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	c := mustConsumer(t, l, Assign("t"))
	l.calls.Stop()
	reported := 0
	for _, err := range c.Records(t.Context()) {
		require.ErrorIs(t, err, ErrClosed)
		reported++
		require.Equal(t, 1, reported)
	}
}
