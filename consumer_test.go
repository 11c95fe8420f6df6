package leat

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// produceTo stores values in one partition, each call a batch of its own.
func produceTo(t testing.TB, l *Log, topic string, partition int32, values ...string) {
	t.Helper()
	p, err := l.NewProducer(WithPartitioner(ManualPartitioner))
	require.NoError(t, err)
	rs := make([]Record, len(values))
	for i, v := range values {
		rs[i] = Record{Topic: topic, Partition: partition, Value: []byte(v)}
	}
	_, err = p.ProduceSync(context.Background(), rs...)
	require.NoError(t, err)
	require.NoError(t, p.Close())
}

func mustConsumer(t testing.TB, l *Log, opts ...ConsumerOption) *Consumer {
	t.Helper()
	c, err := l.NewConsumer(opts...)
	require.NoError(t, err)
	return c
}

// values returns the records as "partition:offset=value".
func values(rs []Record) []string {
	var out []string
	for _, r := range rs {
		out = append(out, fmt.Sprintf("%d:%d=%s", r.Partition, r.Offset, r.Value))
	}
	return out
}

func TestPoll(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Partitions: 2})
	produceTo(t, l, "t", 0, "a", "b", "c")
	produceTo(t, l, "t", 1, "x")
	c := mustConsumer(t, l, Assign("t"))
	rs, err := c.Poll(t.Context(), 2)
	require.NoError(t, err)
	require.Equal(t, []string{"0:0=a", "0:1=b"}, values(rs))
	rs, err = c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, []string{"0:2=c", "1:0=x"}, values(rs))
	require.Equal(t, "t", rs[0].Topic)
	require.Equal(t, map[TopicPartition]int64{{"t", 0}: 0, {"t", 1}: 0}, c.Lag())

	got := make(chan []string)
	go func() {
		rs, err := c.Poll(context.Background(), 0)
		if err != nil {
			t.Error(err)
		}
		got <- values(rs)
	}()
	produceTo(t, l, "t", 1, "y")
	require.Equal(t, []string{"1:1=y"}, <-got)
}

func TestRecordsBreakKeepsThePosition(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Partitions: 1})
	var want []string
	for i := range 1000 {
		want = append(want, fmt.Sprint(i))
	}
	produceTo(t, l, "t", 0, want...)
	c := mustConsumer(t, l, Assign("t", 0))
	next := 0
	for next < 1000 {
		n := next
		for r, err := range c.Records(t.Context()) {
			require.NoError(t, err)
			require.Equal(t, Offset(next), r.Offset)
			require.Equal(t, want[next], string(r.Value))
			if next++; next-n == 1+n%7 || next == 1000 {
				break
			}
		}
		at, err := c.Position(TopicPartition{Topic: "t", Partition: 0})
		require.NoError(t, err)
		require.Equal(t, Offset(next), at)
		if next%3 == 0 && next < 1000 {
			rs, err := c.Poll(t.Context(), 2)
			require.NoError(t, err)
			require.Equal(t, Offset(next), rs[0].Offset)
			next += len(rs)
		}
	}
}

// The caller owns delivered records: no later call modifies them, however they were obtained.
func TestRecordsBelongToTheCaller(t *testing.T) {
	const n = 10_000
	for _, codec := range []Compression{Uncompressed, LZ4} {
		l := openTest(t, Config{})
		mustTopic(t, l, "t", TopicConfig{Partitions: 3})
		p, err := l.NewProducer(WithCompression(codec))
		require.NoError(t, err)
		for i := range n {
			v := fmt.Append(nil, i)
			p.Produce(t.Context(), Record{Topic: "t", Key: v, Value: v, Headers: []Header{{Key: string(v), Value: v}}}, nil)
		}
		require.NoError(t, p.Close())
		c, g := mustConsumer(t, l, Assign("t")), mustJoin(t, l, "g", []string{"t"})
		for _, poll := range []func(context.Context, int) ([]Record, error){c.Poll, g.Poll} {
			seen := make(map[string]bool)
			done := make(chan struct{})
			batches := make(chan []Record, n)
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
						_ = append(r.Headers, Header{Key: "overwritten"})
					}
					_ = append(rs, Record{Value: []byte("overwritten")})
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
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Partitions: 1})
	produceTo(t, l, "t", 0, "a", "b", "c")
	c := mustConsumer(t, l, Assign("t"), WithRecordReuse())
	first, err := c.Poll(t.Context(), 2)
	require.NoError(t, err)
	kept := first[0]
	second, err := c.Poll(t.Context(), 2)
	require.NoError(t, err)
	require.Equal(t, []string{"0:2=c"}, values(second))
	require.Same(t, &first[0], &second[0])
	require.Equal(t, []string{"0:0=a"}, values([]Record{kept}))
}
