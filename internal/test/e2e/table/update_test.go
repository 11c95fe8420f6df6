package table

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// stored returns a topic's values as a consumer sees them, by partition and offset.
func stored(t testing.TB, l *leat.Log, topic string) []string {
	t.Helper()
	c, err := l.NewConsumer(leat.Assign(topic), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	defer c.Close()
	var out []string
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		out = append(out, string(r.Value))
	}
	slices.Sort(out)
	return out
}

func TestUpdate(t *testing.T) {
	l := fixture.Open(t, leat.Config{AutoCreateTopics: true})
	fixture.CreateTopic(t, l, "a", leat.TopicConfig{Partitions: 8})
	buffer := []byte("1")
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		require.NoError(t, tx.Produce(leat.Record{Topic: "a", Key: []byte("k"), Value: buffer}, leat.Record{Topic: "made", Value: []byte("x"),
			Headers: []leat.Header{{Key: "h", Value: buffer}}}))
		buffer[0] = '2' // the buffer may be reused
		require.Empty(t, stored(t, l, "a"), "not before the end")
		return tx.Produce(leat.Record{Topic: "a", Key: []byte("k"), Value: buffer})
	}))
	require.Equal(t, []string{"1", "2"}, stored(t, l, "a"))
	c, err := l.NewConsumer(leat.Assign("a"), leat.Assign("made"), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	p, err := l.NewProducer()
	require.NoError(t, err)
	m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "a", Key: []byte("k"), Value: []byte("3")})
	require.NoError(t, err)
	require.Equal(t, leat.Offset(2), m[0].Offset, "a Producer puts the key into the same partition")
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		require.False(t, r.Timestamp.IsZero())
		if r.Topic == "made" {
			require.Equal(t, []leat.Header{{Key: "h", Value: []byte("1")}}, r.Headers)
		}
	}

	failure := errors.New("failure")
	for _, end := range []func() error{func() error { return failure }, func() error { panic(failure) }} {
		err = l.Update(t.Context(), func(tx *leat.Tx) error {
			require.NoError(t, tx.Produce(leat.Record{Topic: "a", Value: []byte("undone")}))
			return end()
		})
		require.ErrorContains(t, err, failure.Error())
	}
	ctx, cancel := context.WithCancel(t.Context())
	err = l.Update(ctx, func(tx *leat.Tx) error {
		require.NoError(t, tx.Produce(leat.Record{Topic: "a", Value: []byte("undone")}))
		cancel()
		return nil
	})
	require.ErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, leat.ErrOutcomeUnknown)
	require.NoError(t, l.Update(t.Context(), func(*leat.Tx) error { return nil }))
	require.Equal(t, []string{"1", "2", "3"}, stored(t, l, "a"))
}

// The first rejected record fails the transaction.
func TestUpdateRejectsInvalidRecords(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{MaxMessageBytes: 1000})
	fixture.CreateTopic(t, l, "wide", leat.TopicConfig{Partitions: 100})
	fixture.CreateTopic(t, l, "keyed", leat.TopicConfig{CleanupPolicy: leat.Compact})
	fixture.CreateTopic(t, l, "gone", leat.TopicConfig{})
	var large *leat.TxTooLargeError
	value := func(n int) []byte { return []byte(strings.Repeat("v", n)) }
	require.ErrorIs(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		require.ErrorIs(t, tx.Produce(leat.Record{Topic: "t", Value: value(1)}, leat.Record{Topic: "none"}), leat.ErrUnknownTopic)
		require.ErrorIs(t, tx.Produce(leat.Record{Topic: "t", Value: value(1000)}), leat.ErrRecordTooLarge)
		require.ErrorIs(t, tx.Produce(leat.Record{Topic: "keyed"}), leat.ErrInvalidRecord)
		require.ErrorIs(t, tx.Produce(leat.Record{Topic: "__consumer_offsets"}), leat.ErrInvalidName)
		require.NoError(t, tx.Produce(leat.Record{Topic: "t", Value: value(500)}))
		require.ErrorAs(t, tx.Produce(leat.Record{Topic: "t", Value: value(500)}), &large)
		require.Equal(t, leat.TxTooLargeError{Topic: "t", Bytes: large.Bytes, Limit: 1000}, *large)
		for i := range 8 {
			require.NoError(t, tx.Produce(leat.Record{Topic: "wide", Key: []byte(strconv.Itoa(i)), Value: value(500 << 10)}))
		}
		require.ErrorAs(t, tx.Produce(leat.Record{Topic: "wide", Key: []byte("8"), Value: value(500 << 10)}), &large)
		require.Equal(t, leat.TxTooLargeError{Bytes: large.Bytes, Limit: 4 << 20}, *large)
		return tx.Produce(leat.Record{Topic: "t", Value: value(300)})
	}), leat.ErrUnknownTopic)
	require.Empty(t, stored(t, l, "t"))
	require.Empty(t, stored(t, l, "wide"))

	err := l.Update(t.Context(), func(tx *leat.Tx) error {
		return tx.Produce(leat.Record{Topic: "t", Value: value(465)}, leat.Record{Topic: "t", Value: value(465)})
	})
	require.ErrorAs(t, err, &large)
	require.Greater(t, large.Bytes, large.Limit)

	err = l.Update(t.Context(), func(tx *leat.Tx) error {
		require.NoError(t, tx.Produce(leat.Record{Topic: "gone", Value: value(1)}, leat.Record{Topic: "t", Value: value(1)}))
		return l.DeleteTopic(t.Context(), "gone")
	})
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
	require.ErrorContains(t, err, `"gone"`)
	require.Empty(t, stored(t, l, "t"))
}

// The records that Produce has accepted always commit, and Produce accepts all that fit.
func TestUpdateCommitsAcceptedRecords(t *testing.T) {
	const limit = 2000
	l := fixture.Open(t, leat.Config{})
	p, err := fixture.CreateTopic(t, l, "t", leat.TopicConfig{MaxMessageBytes: limit}).Partition(0)
	require.NoError(t, err)
	rnd, now := rand.New(rand.NewPCG(1, 2)), time.Now()
	var before leat.PartitionInfo
	for _, valueMax := range []int{1, 3, 70, 300, limit - 50, limit} {
		var accepted []leat.Record
		require.Error(t, l.Update(t.Context(), func(tx *leat.Tx) error {
			for size := valueMax; size >= 0; {
				r := leat.Record{Topic: "t", Value: make([]byte, size), Timestamp: now.Add(-time.Duration(rnd.IntN(200)) * time.Millisecond)}
				if size > 10 {
					r.Headers = []leat.Header{{Key: "h"}}
				}
				if err := tx.Produce(r); errors.Is(err, leat.ErrRecordTooLarge) || errors.As(err, new(*leat.TxTooLargeError)) {
					size--
				} else {
					require.NoError(t, err)
					accepted = append(accepted, r)
				}
			}
			return nil
		}))
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(accepted...) }))
		after, err := p.Info(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, len(accepted), after.Records-before.Records)
		require.Greater(t, after.Bytes-before.Bytes, int64(limit-9), "an empty record takes at most 9 bytes")
		before = after
	}
}

// Offsets and records commit atomically, and only for the partition's owner.
func TestUpdateMarks(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
	fixture.CreateTopic(t, l, "out", leat.TopicConfig{})
	fixture.Produce(t, l, "in", 0, "a", "b", "c", "d")
	g := fixture.JoinGroup(t, l, "g", []string{"in"}, leat.WithAutoCommit(0))
	rs, err := g.Poll(fixture.Context(t), 3)
	require.NoError(t, err)
	process := func(g *leat.ConsumerGroup, r leat.Record) error {
		return l.Update(t.Context(), func(tx *leat.Tx) error {
			if err := tx.Produce(leat.Record{Topic: "out", Value: r.Value}); err != nil {
				return err
			}
			return tx.Mark(g, r)
		})
	}
	committed := func() leat.Offset {
		m, err := g.Committed(t.Context())
		require.NoError(t, err)
		return m[leat.TopicPartition{Topic: "in", Partition: 0}].Offset
	}
	require.NoError(t, process(g, rs[1]))
	require.Equal(t, leat.Offset(2), committed())
	require.NoError(t, process(g, rs[0]))
	require.Equal(t, leat.Offset(2), committed(), "marks go forward")
	require.ErrorIs(t, process(g, leat.Record{Topic: "in", Offset: 3}), leat.ErrInvalidRecord, "it was not handed out")
	require.ErrorIs(t, process(g, leat.Record{Topic: "out"}), leat.ErrNotAssigned)
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Mark(g, rs[2]) }), "nothing but an offset")
	require.Equal(t, leat.Offset(3), committed())

	other := fixture.JoinGroup(t, l, "other", []string{"in"})
	theirs, err := other.Poll(fixture.Context(t), 1)
	require.NoError(t, err)
	require.ErrorIs(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		return errors.Join(tx.Mark(g, rs[2]), tx.Mark(other, theirs...))
	}), leat.ErrInvalidConfig, "two members")

	// The group has removed the member, which does not know it yet.
	last, err := g.Poll(fixture.Context(t), 1)
	require.NoError(t, err)
	fixture.RemoveMember(t, l, "g", g.MemberID())
	require.ErrorIs(t, process(g, last[0]), leat.ErrMemberLost)
	require.ErrorIs(t, process(g, last[0]), leat.ErrMemberLost)
	require.Equal(t, leat.Offset(3), committed())
	require.Equal(t, []string{"a", "b"}, stored(t, l, "out"))

	_, err = g.Poll(fixture.Context(t), 1)
	require.ErrorIs(t, err, leat.ErrMemberLost)
	last, err = g.Poll(fixture.Context(t), 1)
	require.NoError(t, err)
	require.NoError(t, process(g, last[0]), "it comes again")
	require.Equal(t, []string{"a", "b", "d"}, stored(t, l, "out"))
}

// Concurrent transactions write to several topics. A reader that is unaware of transactions and
// sees one record of a transaction also sees the others.
func TestUpdatesAreVisibleAtomically(t *testing.T) {
	const topics, updates = 4, 60
	l := fixture.Open(t, leat.Config{})
	for i := range topics {
		fixture.CreateTopic(t, l, "t"+strconv.Itoa(i), leat.TopicConfig{Partitions: 3})
	}
	var writers, readers sync.WaitGroup
	var done atomic.Bool
	for w := range 4 {
		writers.Go(func() {
			rnd := rand.New(rand.NewPCG(uint64(w), 0))
			for i := range updates {
				// Each record lists all topics of its transaction.
				in := rnd.Perm(topics)[:1+rnd.IntN(topics)]
				value := fmt.Sprintf("%d/%d:%v", w, i, in)
				err := l.Update(t.Context(), func(tx *leat.Tx) error {
					for _, n := range in {
						if err := tx.Produce(leat.Record{Topic: "t" + strconv.Itoa(n), Key: []byte(strconv.Itoa(rnd.IntN(9))), Value: []byte(value)}); err != nil {
							return err
						}
					}
					if rnd.IntN(5) == 0 {
						return errUndone
					}
					return nil
				})
				if err != nil && err != errUndone {
					t.Error(err)
				}
			}
		})
	}
	look := func(rnd *rand.Rand) {
		first, second := rnd.IntN(topics), rnd.IntN(topics)
		// A transaction on both topics that the first read saw must also appear in the second read.
		found := stored(t, l, "t"+strconv.Itoa(first))
		then := stored(t, l, "t"+strconv.Itoa(second))
		for _, v := range found {
			_, in, _ := strings.Cut(v, ":")
			if strings.Contains(in, strconv.Itoa(second)) {
				require.Contains(t, then, v, "in t%d, not in t%d", first, second)
			}
		}
	}
	for r := range 2 {
		readers.Go(func() {
			for rnd := rand.New(rand.NewPCG(uint64(r), 1)); !done.Load(); {
				look(rnd)
			}
		})
	}
	writers.Wait()
	done.Store(true)
	readers.Wait()
	for i := range uint64(10) {
		look(rand.New(rand.NewPCG(i, 2)))
	}
}

var errUndone = errors.New("undone")
