package leat

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/appendtest"
)

// bufferAppender counts the batches in each buffer. It keeps the buffers alive, so that two share an
// address only if the producer has reused one.
type bufferAppender struct {
	engine.Appender
	batches chan map[*byte]int
}

func (a bufferAppender) Append(appends []*engine.Append, hooks store.AppendHooks) error {
	batches := <-a.batches
	for _, x := range appends {
		batches[&x.Batch[0]]++
	}
	a.batches <- batches
	return a.Appender.Append(appends, hooks)
}

// numberedValue returns a value that differs from those of its neighbors in every byte.
func numberedValue(i int) []byte { return bytes.Repeat([]byte{byte(i)}, 3000+i%3*100) }

// While a small tail cache returns buffers to producers that overwrite them, retried batches, the
// records that a consumer keeps, and a table's rows stay intact.
func TestReusedBuffersCorruptNothing(t *testing.T) {
	const rounds, perRound = 60, 4
	for _, tt := range []struct {
		name    string
		options []ProducerOption
		wrap    func(engine.Appender) engine.Appender
	}{
		{name: "acks=all"},
		{name: "acks=1", options: []ProducerOption{WithAcks(AcksLeader)}},
		{name: "acks=0", options: []ProducerOption{WithAcks(AcksNone)}},
		{name: "retries", wrap: func(a engine.Appender) engine.Appender { return appendtest.NewFlaky(a, 1) }},
		{name: "retries of copies", wrap: func(a engine.Appender) engine.Appender { return appendtest.NewFlaky(copyingAppender{a}, 1) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := openTest(t, Config{TailCacheBytes: 64 << 10})
				mustTopic(t, l, "t", TopicConfig{Partitions: 1, CleanupPolicy: Compact, Table: true})
				mustTopic(t, l, "unread", TopicConfig{Partitions: 2})
				watched := bufferAppender{l.appender, make(chan map[*byte]int, 1)}
				watched.batches <- make(map[*byte]int)
				p, err := l.NewProducer(append(tt.options, WithLinger(time.Hour))...)
				require.NoError(t, err)
				if tt.wrap != nil {
					p.do.Appender = tt.wrap(l.appender)
				}
				other, err := l.NewProducer()
				require.NoError(t, err)
				other.do.Appender = watched
				c, err := l.NewConsumer(Assign("t"), StartAt(Earliest))
				require.NoError(t, err)

				var kept []Record
				rng := rand.New(rand.NewPCG(1, 2))
				for n := 0; n < rounds*perRound; {
					noise := make([]Record, perRound)
					for i := range noise {
						p.Produce(t.Context(), Record{Topic: "t", Key: []byte(strconv.Itoa(n)), Value: numberedValue(n)}, nil)
						noise[i] = Record{Topic: "unread", Value: numberedValue(n + 99)}
						n++
					}
					flushed := make(chan error)
					go func() { flushed <- p.Flush(t.Context()) }()
					synctest.Wait() // the batch is stored, or waits for a retry
					_, err := other.ProduceSync(t.Context(), noise...)
					require.NoError(t, err)
					require.NoError(t, <-flushed)
					// The consumer reads some batches from the tail cache, and the rest after their eviction.
					for catchUp := rng.IntN(4) == 0 || n == rounds*perRound; catchUp && len(kept) < n; {
						rs, err := c.Poll(t.Context(), 0)
						require.NoError(t, err)
						kept = append(kept, rs...)
					}
				}

				require.Len(t, kept, rounds*perRound)
				table, err := l.Table(t.Context(), "t")
				require.NoError(t, err)
				for i, r := range kept {
					require.True(t, bytes.Equal(numberedValue(i), r.Value), "record %d", i)
					row, ok, err := table.Get(t.Context(), []byte(strconv.Itoa(i)))
					require.NoError(t, err)
					require.True(t, ok && bytes.Equal(numberedValue(i), row.Value), "row %d", i)
				}
				require.Less(t, len(<-watched.batches), rounds, "no buffer was reused")
			})
		})
	}
}

// A partition's first buffer is as large as its previous batch, but only within buffer.memory.
func TestBuffersSizedInAdvanceAreBounded(t *testing.T) {
	const partitions, bufferBytes = 8, 64 << 10
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Partitions: partitions})
	p, err := l.NewProducer(WithLinger(time.Hour), WithBufferBytes(bufferBytes), WithPartitioner(ManualPartitioner))
	require.NoError(t, err)
	for i := range int32(partitions) {
		_, err := p.ProduceSync(t.Context(), Record{Topic: "t", Partition: i, Value: make([]byte, bufferBytes/3)})
		require.NoError(t, err)
	}
	for i := range int32(partitions) {
		p.Produce(t.Context(), Record{Topic: "t", Partition: i, Value: fmt.Append(nil, i)}, nil)
	}
	require.InDelta(t, bufferBytes*2/3, p.do.Load().Guessed, 1000)
	require.NoError(t, p.Flush(t.Context()))
	require.Zero(t, p.do.Load().Guessed)
}
