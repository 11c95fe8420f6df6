package consume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/enginetest"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// follow returns a consumer of whole topics, which is closed when the test ends.
func follow(t *testing.T, l *enginetest.Log, opts Options, topics ...string) *Consumer {
	t.Helper()
	c := New(Env{Catalog: l.Catalog, Calls: l.Calls, Logger: l.Logger, Metrics: new(Metrics)}, opts)
	t.Cleanup(c.Close)
	for _, name := range topics {
		require.NoError(t, c.AssignTopic(name, nil, Earliest()))
	}
	return c
}

// partition returns the name of a partition of topic t.
func partition(n int32) base.TopicPartition { return base.TopicPartition{Topic: "t", Partition: n} }

// values returns the records as "partition:offset=value".
func values(rs []engine.Record) []string {
	var out []string
	for _, r := range rs {
		out = append(out, fmt.Sprintf("%d:%d=%s", r.Partition, r.Offset, r.Value))
	}
	return out
}

func TestInterruptEndsBlockedPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := enginetest.Open(t)
		l.CreateTopic("t", 1)
		c := follow(t, l, DefaultOptions(), "t")
		ended := make(chan error, 1)
		go func() {
			_, err := c.Poll(t.Context(), 0)
			ended <- err
		}()
		synctest.Wait()
		require.True(t, c.Polling())
		c.Interrupt()
		synctest.Wait()
		require.False(t, c.Polling())
		require.ErrorIs(t, <-ended, ErrInterrupted)
		c.Close()
		require.Zero(t, l.Catalog.Watchers())
	})
}

func TestPollWakesOnlyForItsTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := enginetest.Open(t)
		l.CreateTopic("t", 1)
		l.CreateTopic("removed", 1)
		var waits atomic.Int32
		opts := DefaultOptions()
		opts.BeforeWait = func(context.Context) error { waits.Add(1); return nil }
		c := follow(t, l, opts, "t", "removed")
		require.NoError(t, c.RemovePartitions(base.TopicPartition{Topic: "removed"}))
		polled := make(chan []engine.Record, 1)
		go func() {
			rs, _ := c.Poll(t.Context(), 0)
			polled <- rs
		}()
		synctest.Wait()
		before := waits.Load()
		l.CreateTopic("other", 1)
		l.AddPartitions("other", 2)
		l.DeleteTopic("other")
		l.DeleteTopic("removed")
		synctest.Wait()
		require.Equal(t, before, waits.Load())

		l.AddPartitions("t", 2)
		l.Produce("t", 1, "new")
		require.Equal(t, []string{"1:0=new"}, values(<-polled))
		require.NoError(t, c.RemovePartitions(c.Assignment()...))
		require.Zero(t, l.Catalog.Watchers())
	})
}

// corruptReader simulates corrupt batches at a range of offsets.
type corruptReader struct {
	engine.Reader
	from, to base.Offset
}

func (d *corruptReader) Read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	bad := &storetype.CorruptBatchError{Partition: 1, Offset: d.from, Cause: errors.New("flipped")}
	if from >= d.from && from < d.to {
		*f = storetype.Fetch{HighWatermark: d.HighWatermark(), LogStart: d.LogStart()}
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
	l := enginetest.Open(t)
	l.CreateTopic("t", 2)
	l.Produce("t", 0, "0", "1")
	l.Produce("t", 0, "2", "3", "4")
	l.Produce("t", 0, "5")
	l.Produce("t", 1, "other")
	c := follow(t, l, DefaultOptions(), "t")
	tp := partition(0)
	c.assigned[tp].r = &corruptReader{Reader: c.assigned[tp].r, from: 2, to: 5}

	rs, err := c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, []string{"0:0=0", "0:1=1", "1:0=other"}, values(rs))
	require.NoError(t, c.Seek(partition(1), 0))
	var bad *CorruptRecordsError
	for range 3 {
		_, err = c.Poll(t.Context(), 0)
		require.ErrorIs(t, err, storetype.ErrCorrupt)
		require.ErrorAs(t, err, &bad)
		require.Equal(t, [2]base.Offset{2, 5}, [2]base.Offset{bad.Offset, bad.Next})
		require.Equal(t, tp, base.TopicPartition{Topic: bad.Topic, Partition: bad.Partition})
		at, err := c.Position(tp)
		require.NoError(t, err)
		require.Equal(t, base.Offset(2), at)
		rs, err = c.Poll(t.Context(), 0) // from the other partition
		require.NoError(t, err)
		require.Equal(t, "other", string(rs[0].Value))
		require.NoError(t, c.Seek(partition(1), 0))
		require.NoError(t, c.Seek(tp, 2)) // Seek resets the error backoff
	}
	require.NoError(t, c.Seek(tp, bad.Next))
	require.NoError(t, c.Pause(partition(1)))
	rs, err = c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Equal(t, []string{"0:5=5"}, values(rs))
}

// A loop that logs errors and continues sees any persistent error a few times a minute, keeps
// getting other partitions' records, and resumes as soon as the error clears.
func TestConsumerRepeatsPersistentErrorsWithBackoff(t *testing.T) {
	tp := partition(0)
	for name, tt := range map[string]struct {
		spoil func(t *testing.T, l *enginetest.Log, c *Consumer)
		mend  func(t *testing.T, l *enginetest.Log, c *Consumer)
		want  error
	}{
		"out of range": {
			func(t *testing.T, l *enginetest.Log, _ *Consumer) {
				_, err := l.Catalog.Topic("t").Partitions()[0].At.Trim(t.Context(), 2)
				require.NoError(t, err)
			},
			func(t *testing.T, _ *enginetest.Log, c *Consumer) { require.NoError(t, c.Seek(tp, 2)) },
			engine.ErrOffsetOutOfRange,
		},
		"repaired corruption": {
			func(_ *testing.T, _ *enginetest.Log, c *Consumer) {
				c.assigned[tp].r = &corruptReader{Reader: c.assigned[tp].r, from: 0, to: 2}
			},
			func(_ *testing.T, _ *enginetest.Log, c *Consumer) {
				c.mu.Lock()
				defer c.mu.Unlock()
				c.assigned[tp].r = c.assigned[tp].r.(*corruptReader).Reader
			},
			storetype.ErrCorrupt,
		},
		"deleted": {
			func(_ *testing.T, l *enginetest.Log, _ *Consumer) { l.DeleteTopic("t") },
			func(t *testing.T, l *enginetest.Log, _ *Consumer) {
				l.CreateTopic("t", 12)
				l.Produce("t", 0, "recreated")
			},
			engine.ErrTopicDeleted,
		},
	} {
		for _, by := range []string{"Poll", "Records"} {
			t.Run(name+"/"+by, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					l := enginetest.Open(t)
					l.CreateTopic("t", 12)
					l.CreateTopic("other", 1)
					l.Produce("t", 0, "a", "b", "c")
					c := follow(t, l, DefaultOptions(), "t", "other")
					tt.spoil(t, l, c)

					var errs, others int
					var over time.Time // when the error cleared
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					take := func(r *engine.Record, err error) {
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
							take(&append(rs, engine.Record{})[0], err)
						}
					}()
					for i := range 60 {
						time.Sleep(time.Second)
						synctest.Wait()
						if i == 0 {
							require.Equal(t, 2, errs, "at once, and after a second")
						}
						l.Produce("other", 0, fmt.Sprint(i))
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
	from base.Offset
}

func (e *compactedReader) Read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	if from < e.from {
		return e.Reader.Read(f, from, maxBytes)
	}
	*f = storetype.Fetch{HighWatermark: e.HighWatermark(), LogStart: e.LogStart()}
	return nil
}

func TestRecordsToEnd(t *testing.T) {
	l := enginetest.Open(t)
	l.CreateTopic("t", 3)
	l.Produce("t", 0, "a", "b")
	l.Produce("t", 0, "removed", "removed")
	l.Produce("t", 1, "x")
	l.Produce("t", 2, "paused")
	opts := DefaultOptions()
	opts.FetchBytes = 1
	c := follow(t, l, opts, "t")
	c.assigned[partition(0)].r = &compactedReader{c.assigned[partition(0)].r, 2}
	require.NoError(t, c.Pause(partition(2)))
	for _, want := range [][]string{{"0:0=a", "0:1=b", "1:0=x"}, nil} {
		var got []string
		for r, err := range c.RecordsToEnd(t.Context()) {
			require.NoError(t, err)
			got = append(got, values([]engine.Record{*r})...)
		}
		require.ElementsMatch(t, want, got)
	}
	require.Equal(t, map[base.TopicPartition]int64{partition(0): 0, partition(1): 0, partition(2): 1}, c.Lag())
	l.DeleteTopic("t")
	for _, err := range c.RecordsToEnd(t.Context()) {
		require.ErrorIs(t, err, engine.ErrTopicDeleted, "what was there is not known")
		break
	}
	c.Close()
	for _, err := range c.RecordsToEnd(t.Context()) {
		require.True(t, errors.Is(err, engine.ErrClosed))
	}
}

func TestConsumerBoundsDecompressedBytes(t *testing.T) {
	const batches, perPoll = 10, 8
	l, ctx := enginetest.Open(t), t.Context()
	l.CreateTopic("t", 1)
	batch := batchtest.OfValues(t, recordbatch.FinishOptions{Codec: recordbatch.Zstd, ProducerID: -1}, 1, string(make([]byte, decompressedBytesMax/perPoll)))
	for range batches {
		l.Append("t", 0, bytes.Clone(batch))
	}
	c := follow(t, l, DefaultOptions(), "t")
	for _, want := range []int{perPoll, batches - perPoll} {
		rs, err := c.Poll(ctx, 0)
		require.NoError(t, err)
		require.Equal(t, want, len(rs))
	}
	require.NoError(t, c.SeekTo(ctx, nil, Earliest()))
	for _, err := range c.Records(ctx) {
		require.NoError(t, err)
		break
	}
	require.Equal(t, perPoll-1, len(c.left.records), "records that were read ahead")
}

// A loop that continues after errors ends when the Log closes, even before the Log has closed its
// consumer.
func TestRecordsEndWhileTheLogCloses(t *testing.T) {
	l := enginetest.Open(t)
	l.CreateTopic("t", 1)
	c := follow(t, l, DefaultOptions(), "t")
	l.Calls.Stop()
	reported := 0
	for _, err := range c.Records(t.Context()) {
		require.ErrorIs(t, err, engine.ErrClosed)
		reported++
		require.Equal(t, 1, reported)
	}
}
