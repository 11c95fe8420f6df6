package records

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestPoll(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	fixture.Produce(t, l, "t", 0, "a", "b", "c")
	fixture.Produce(t, l, "t", 1, "x")
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	rs, err := c.Poll(t.Context(), 2)
	require.NoError(t, err)
	require.Equal(t, []string{"0:0=a", "0:1=b"}, fixture.Values(rs))
	rs, err = c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, []string{"0:2=c", "1:0=x"}, fixture.Values(rs))
	require.Equal(t, "t", rs[0].Topic)
	require.Equal(t, map[leat.TopicPartition]int64{{Topic: "t", Partition: 0}: 0, {Topic: "t", Partition: 1}: 0}, c.Lag())

	got := make(chan []string)
	go func() {
		rs, err := c.Poll(context.Background(), 0)
		if err != nil {
			t.Error(err)
		}
		got <- fixture.Values(rs)
	}()
	fixture.Produce(t, l, "t", 1, "y")
	require.Equal(t, []string{"1:1=y"}, <-got)
}

func TestRecordsBreakKeepsThePosition(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
	var want []string
	for i := range 1000 {
		want = append(want, fmt.Sprint(i))
	}
	fixture.Produce(t, l, "t", 0, want...)
	c := fixture.NewConsumer(t, l, leat.Assign("t", 0))
	next := 0
	for next < 1000 {
		n := next
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			require.Equal(t, leat.Offset(next), r.Offset)
			require.Equal(t, want[next], string(r.Value))
			if next++; next-n == 1+n%7 || next == 1000 {
				break
			}
		}
		at, err := c.Position(leat.TopicPartition{Topic: "t", Partition: 0})
		require.NoError(t, err)
		require.Equal(t, leat.Offset(next), at)
		if next%3 == 0 && next < 1000 {
			rs, err := c.Poll(t.Context(), 2)
			require.NoError(t, err)
			require.Equal(t, leat.Offset(next), rs[0].Offset)
			next += len(rs)
		}
	}
}

// The caller owns delivered records: no later call modifies them, however they were obtained.
func TestRecordsBelongToTheCaller(t *testing.T) {
	const n = 10_000
	for _, codec := range []leat.Compression{leat.Uncompressed, leat.LZ4} {
		l := fixture.Open(t, leat.Config{})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 3})
		p, err := l.NewProducer(leat.WithCompression(codec))
		require.NoError(t, err)
		for i := range n {
			v := fmt.Append(nil, i)
			p.Produce(t.Context(), leat.Record{Topic: "t", Key: v, Value: v, Headers: []leat.Header{{Key: string(v), Value: v}}}, nil)
		}
		require.NoError(t, p.Close())
		c, g := fixture.NewConsumer(t, l, leat.Assign("t")), fixture.JoinGroup(t, l, "g", []string{"t"})
		for _, poll := range []func(context.Context, int) ([]leat.Record, error){c.Poll, g.Poll} {
			seen := make(map[string]bool)
			done := make(chan struct{})
			batches := make(chan []leat.Record, n)
			go func() { // like a program that passes batches to workers
				defer close(done)
				for rs := range batches {
					for i, r := range rs {
						v := string(r.Value)
						if string(r.Key) != v || r.Headers[0].Key != v || string(r.Headers[0].Value) != v {
							t.Errorf("record %d of a batch is of several", i)
						}
						seen[v] = true
						// Appending to one record's slices does not affect another record.
						_ = append(append(r.Value, "overwritten"...), append(r.Key, "overwritten"...)...)
						_ = append(r.Headers, leat.Header{Key: "overwritten"})
					}
					_ = append(rs, leat.Record{Value: []byte("overwritten")})
				}
			}()
			for left := n; left > 0; {
				rs, err := poll(t.Context(), 1+left%300)
				require.NoError(t, err)
				batches <- rs
				left -= len(rs)
			}
			close(batches)
			<-done
			require.Len(t, seen, n)
		}
	}
}

// WithRecordReuse overwrites only the slice; copies of the records stay valid.
func TestRecordReuse(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 1})
	fixture.Produce(t, l, "t", 0, "a", "b", "c")
	c := fixture.NewConsumer(t, l, leat.Assign("t"), leat.WithRecordReuse())
	first, err := c.Poll(t.Context(), 2)
	require.NoError(t, err)
	kept := first[0]
	second, err := c.Poll(t.Context(), 2)
	require.NoError(t, err)
	require.Equal(t, []string{"0:2=c"}, fixture.Values(second))
	require.Same(t, &first[0], &second[0])
	require.Equal(t, []string{"0:0=a"}, fixture.Values([]leat.Record{kept}))
}

func TestConsumerOptionsAreChecked(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	for _, tt := range []struct {
		opt  leat.ConsumerOption
		want error
	}{
		{leat.Assign("nope"), leat.ErrUnknownTopic},
		{leat.Assign("nope", 0), leat.ErrUnknownTopic},
		{leat.Assign("t", 2), leat.ErrUnknownPartition},
		{leat.Assign("t", -1), leat.ErrUnknownPartition},
		{leat.StartAt(nil), leat.ErrInvalidConfig},
		{leat.WithResetPolicy(3), leat.ErrInvalidConfig},
		{leat.WithMaxPollRecords(0), leat.ErrInvalidConfig},
		{leat.WithMaxPollRecords(1 << 30), leat.ErrInvalidConfig},
		{leat.WithMaxPollBytes(-1), leat.ErrInvalidConfig},
		{leat.WithFetchBytes(0), leat.ErrInvalidConfig},
		{leat.StartAt(leat.AtOffset(-1)), leat.ErrOffsetOutOfRange},
	} {
		_, err := l.NewConsumer(leat.Assign("t"), tt.opt)
		require.ErrorIs(t, err, tt.want)
	}
	require.Zero(t, l.Metrics().Consumers)
	c := fixture.NewConsumer(t, l, nil, leat.Assign("t"), leat.Assign("t", 1))
	require.Equal(t, parts("t", 0, 1), c.Assignment())
}

func TestPollWakes(t *testing.T) {
	tp := leat.TopicPartition{Topic: "t", Partition: 1}
	for name, event := range map[string]struct {
		do   func(t *testing.T, l *leat.Log, c *leat.Consumer) error
		want error
	}{
		"produce": {func(t *testing.T, l *leat.Log, _ *leat.Consumer) error {
			fixture.Produce(t, l, "t", 0, "new")
			return nil
		}, nil},
		"seek": {func(_ *testing.T, _ *leat.Log, c *leat.Consumer) error {
			return c.Seek(leat.TopicPartition{Topic: "t", Partition: 0}, 0)
		}, nil},
		"seek to":   {func(_ *testing.T, _ *leat.Log, c *leat.Consumer) error { return c.SeekToBeginning() }, nil},
		"add":       {func(_ *testing.T, _ *leat.Log, c *leat.Consumer) error { return c.AddPartitions(leat.Earliest, tp) }, nil},
		"resume":    {func(_ *testing.T, _ *leat.Log, c *leat.Consumer) error { return c.Resume() }, nil},
		"close":     {func(_ *testing.T, _ *leat.Log, c *leat.Consumer) error { return c.Close() }, leat.ErrClosed},
		"close log": {func(_ *testing.T, l *leat.Log, _ *leat.Consumer) error { return l.Close() }, leat.ErrClosed},
		"delete":    {func(t *testing.T, l *leat.Log, _ *leat.Consumer) error { return l.DeleteTopic(t.Context(), "t") }, leat.ErrTopicDeleted},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := fixture.Open(t, leat.Config{})
				defer l.Close()
				fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 3})
				fixture.Produce(t, l, "t", 0, "old")
				fixture.Produce(t, l, "t", 1, "old")
				fixture.Produce(t, l, "t", 2, "old")
				c := fixture.NewConsumer(t, l, leat.Assign("t", 0, 2), leat.StartAt(leat.Latest))
				require.NoError(t, c.Seek(leat.TopicPartition{Topic: "t", Partition: 2}, 0))
				require.NoError(t, c.Pause(leat.TopicPartition{Topic: "t", Partition: 2}))
				var rs []leat.Record
				var err error
				done := false
				go func() {
					rs, err = c.Poll(context.Background(), 0)
					done = true
				}()
				synctest.Wait()
				require.False(t, done, "it must wait")
				if name == "delete" {
					require.NoError(t, c.RemovePartitions(leat.TopicPartition{Topic: "t", Partition: 2}))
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
		l := fixture.Open(t, leat.Config{})
		defer l.Close()
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		c := fixture.NewConsumer(t, l, leat.Assign("t"))
		var wg sync.WaitGroup
		wg.Go(func() {
			_, err := c.Poll(context.Background(), 0)
			if !errors.Is(err, leat.ErrClosed) {
				t.Error(err)
			}
		})
		synctest.Wait()
		_, err := c.Poll(t.Context(), 0)
		require.ErrorIs(t, err, leat.ErrConcurrentPoll)
		n := 0
		for _, err := range c.Records(t.Context()) {
			require.ErrorIs(t, err, leat.ErrConcurrentPoll)
			n++
		}
		require.Equal(t, 1, n)
		require.NoError(t, c.Close())
		require.NoError(t, c.Close())
		wg.Wait()
		for _, err := range c.Records(t.Context()) {
			require.ErrorIs(t, err, leat.ErrClosed)
			n++
		}
		require.Equal(t, 2, n)
		require.ErrorIs(t, c.Seek(leat.TopicPartition{Topic: "t", Partition: 0}, 0), leat.ErrClosed)
		require.ErrorIs(t, c.Pause(), leat.ErrClosed)
		require.ErrorIs(t, c.AddPartitions(nil, leat.TopicPartition{Topic: "t", Partition: 0}), leat.ErrClosed)
		require.Zero(t, l.Metrics().Consumers)
	})
}
