package leat

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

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
			func(t *testing.T, l *Log, _ *Consumer) { trim(t, l.catalog.topic("t"), 2) },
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

// A Poll in error backoff ends when its context is done or the consumer closes.
func TestPollEndsDuringErrorBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := openTest(t, Config{})
		topic := mustTopic(t, l, "t", TopicConfig{Partitions: 1})
		produceTo(t, l, "t", 0, "a", "b")
		c := mustConsumer(t, l, Assign("t"))
		trim(t, topic, 1)
		_, err := c.Poll(t.Context(), 0)
		require.ErrorIs(t, err, ErrOffsetOutOfRange)
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Millisecond)
		defer cancel()
		began := time.Now()
		_, err = c.Poll(ctx, 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 150*time.Millisecond, time.Since(began))
		time.AfterFunc(100*time.Millisecond, func() { _ = c.Close() })
		n := 0
		for _, err := range c.Records(t.Context()) {
			require.ErrorIs(t, err, ErrClosed)
			n++
		}
		require.Equal(t, 1, n, "the sequence ends")
	})
}

// A member that cannot start reading reports the error with the same backoff, and stops when
// closed.
func TestGroupRepeatsPersistentErrorsWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := openTest(t, Config{})
		mustTopic(t, l, "t", TopicConfig{Partitions: 1})
		own := errors.New("the table of offsets cannot be read")
		g := mustJoin(t, l, "g", []string{"t"}, StartAt(func(*Partition) (Offset, error) { return 0, own }))
		errs := 0
		done := make(chan struct{})
		go func() {
			defer close(done)
			for _, err := range g.Records(context.Background()) {
				if !errors.Is(err, ErrClosed) {
					require.ErrorIs(t, err, own)
					errs++
				}
			}
		}()
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, 9, errs)
		require.NoError(t, g.Close())
		<-done
	})
}
