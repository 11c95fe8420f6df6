package streams

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

var onePartition, fourPartitions = leat.TopicConfig{Partitions: 1}, leat.TopicConfig{Partitions: 4}

func TestVersionsContinueAfterADeletion(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		s.delete("ann") // does nothing
		s.append("ann", 0, "a", "b")
		s.append("ann", leat.AnyVersion, "c")
		s.requireStream("ann", 1, element{2, "b"}, element{3, "c"})
		s.requireStream("ann", 3)
		s.requireStream("an", 0)

		s.delete("ann")
		s.delete("ann")
		for _, stale := range []int64{0, 3, 5} {
			_, err := s.streams.Append(s.ctx, "ann", stale, "late")
			require.Equal(s, versionError(stale, 4), err)
			require.ErrorIs(s, err, leat.ErrConflict)
		}
		s.requireStream("ann", 4)
		s.append("ann", 4, "d")
		s.requireStream("ann", 0, element{4, ""}, element{5, "d"})
		s.requireStream("ann", 2, element{4, ""}, element{5, "d"})
		version, err := s.streams.Append(s.ctx, "ann", leat.AnyVersion)
		require.NoError(s, err)
		require.EqualValues(s, 5, version)
	})
}

// A browser can keep a version that a restore has undone. It would miss the next events without an error.
func TestReadBeyondTheEndFails(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		s.append("ann", 0, "a", "b")
		for key, actual := range map[string]int64{"ann": 2, "bob": 0} {
			_, err := s.read(key, 3)
			require.Equal(s, versionError(3, actual), err)
			_, err = collect(s.streams.Follow(s.ctx, key, 3))
			require.Equal(s, versionError(3, actual), err)
		}
		for _, invalid := range []int64{-1, math.MaxInt64} {
			_, err := s.read("ann", invalid)
			require.ErrorIs(s, err, leat.ErrInvalidConfig)
		}
	})
}

func TestTransactionSeesItsOwnChanges(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		s.append("ann", 0, "a")
		require.NoError(s, s.log.Update(s.ctx, func(tx *leat.Tx) error {
			for e, err := range s.streams.ReadTx(tx, "ann", 0) { // which must end
				require.NoError(s, err)
				require.NoError(s, fixture.OnlyError(s.streams.AppendTx(tx, "ann", e.Key.Version, "b", "c", "d")))
			}
			got, err := collect(s.streams.ReadTx(tx, "ann", 2))
			require.Equal(s, []element{{3, "c"}, {4, "d"}}, got)
			err = errors.Join(err, s.streams.DeleteTx(tx, "ann"), s.streams.DeleteTx(tx, "ann"))
			return errors.Join(err, fixture.OnlyError(s.streams.AppendTx(tx, "ann", 5, "e")))
		}))
		s.requireStream("ann", 0, element{5, ""}, element{6, "e"})
		require.Equal(s, 1, storedEvents(s.T, s.log))

		err := s.log.Update(s.ctx, func(tx *leat.Tx) error {
			_, _ = s.streams.AppendTx(tx, "ann", 0, "ignored conflict")
			return fixture.OnlyError(s.streams.AppendTx(tx, "bob", 0, "lost"))
		})
		require.Equal(s, versionError(0, 6), err)
		s.requireStream("bob", 0)
	})
}

func TestTransactionWithManyStreamsCommits(t *testing.T) {
	const n = 6000 // its reads exceed those that are tracked one by one
	standalone(t, fourPartitions, func(server *site) {
		s := newSite(server.T, leattest.Dial(server.T, server.log, quiet), fourPartitions)
		require.NoError(s, s.log.Update(s.ctx, func(tx *leat.Tx) (err error) {
			for i := 0; i < n && err == nil; i++ {
				_, err = s.streams.AppendTx(tx, fmt.Sprint(i), 0, "a")
			}
			return err
		}))
		require.Equal(s, n, storedEvents(s.T, s.log))
	})
}

func TestLongStreamIsReadWhole(t *testing.T) {
	const n = 9000
	everywhere(t, onePartition, func(s *site) {
		s.appendMany("ann", n, "x")
		s.append("big", 0, strings.Repeat("x", 900<<10))
		s.append("big", 1, strings.Repeat("y", 900<<10))
		s.append("big", 2, "z")
		for key, want := range map[string]int{"ann": n, "big": 3} {
			for _, after := range []int{0, 1} {
				got, err := s.read(key, int64(after))
				require.NoError(s, err)
				require.Equal(s, want-after, len(got))
			}
		}
	})
}

func TestReadEndsAlthoughTheLoopAppends(t *testing.T) {
	const n = 100
	everywhere(t, onePartition, func(s *site) {
		s.appendMany("ann", n, "x")
		count := 0
		for _, err := range s.streams.Read(s.ctx, "ann", 0) {
			require.NoError(s, err)
			count++
			require.LessOrEqual(s, count, n)
			s.append("ann", leat.AnyVersion, "later")
		}
		require.Equal(s, n, count)
	})
}

// In the cluster, a read of 1,500 events takes three round trips. The deletion falls between any two of them.
func TestReadBesideADeletionIsWholeOrReportsIt(t *testing.T) {
	const n = 1500
	everywhere(t, onePartition, func(s *site) {
		for i := range 16 {
			key := fmt.Sprint(i)
			s.appendMany(key, n, "x")
			deleted := make(chan error)
			go func() { deleted <- s.streams.Delete(s.ctx, key) }()
			time.Sleep(time.Duration(i) * time.Millisecond / 2)
			got, err := collect(s.streams.Read(s.ctx, key, 0))
			require.NoError(s, errors.Join(err, <-deleted))
			require.GreaterOrEqual(s, lastVersion(0, got), int64(n))
		}
	})
}

func TestFollowGetsEachEventAndOneDeletion(t *testing.T) {
	everywhere(t, leat.TopicConfig{Partitions: 1, MaxMessageBytes: 600}, func(s *site) {
		s.append("ann", 0, "a", "b")
		elements := s.follow("ann", 1)
		require.Equal(s, []element{{2, "b"}}, receive(elements))
		s.append("anna", 0, "other")
		for range 20 {
			s.append("ann", leat.AnyVersion, "c")
		}
		require.Len(s, receive(elements), 20)
		s.delete("ann")
		require.Equal(s, []element{{23, ""}}, receive(elements))
		s.append("ann", 23, "d")
		require.Equal(s, []element{{24, "d"}}, receive(elements))
	})
}

func TestFollowEndsWithItsTopic(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		ended := make(chan error)
		go func() { ended <- fixture.OnlyError(collect(s.streams.Follow(s.ctx, "ann", 0))) }()
		time.Sleep(time.Second)
		require.NoError(s, s.log.DeleteTopic(s.ctx, topicName))
		require.ErrorIs(s, <-ended, leat.ErrTopicDeleted)
	})
}

func TestFollowEndsWithItsLog(t *testing.T) {
	standalone(t, onePartition, func(server *site) {
		for _, s := range []*site{newSite(server.T, leattest.Dial(server.T, server.log, quiet), onePartition), server} {
			ended := make(chan error)
			go func() { ended <- fixture.OnlyError(collect(s.streams.Follow(context.Background(), "ann", 0))) }()
			time.Sleep(time.Second)
			require.NoError(s, s.log.Close())
			require.ErrorIs(s, <-ended, leat.ErrClosed)
		}
	})
}

func TestKeysOfAnyCodecStayInTheirPartition(t *testing.T) {
	type account struct {
		Tenant string
		ID     int32
	}
	synctest.Test(t, func(t *testing.T) {
		l := leattest.New(t, quiet)
		testKeys(t, l, "numbers", leat.IntCodec[int64](), 0, -1, 42)
		testKeys(t, l, "tuples", leat.TupleCodec[account](), account{"acme", 7}, account{"", 0}, account{"acme\x00", 7})
		testKeys(t, l, "bytes", leat.BytesCodec(), []byte{0}, []byte{0, 1}, []byte{0xff})
	})
}

func testKeys[K any](t *testing.T, l *leat.Log, name string, codec leat.Codec[K], keys ...K) {
	ctx := t.Context()
	s, err := leat.OpenStreams(ctx, l, name, codec, leat.IntCodec[int](), leat.TopicConfig{Partitions: 7})
	require.NoError(t, err)
	for _, key := range keys {
		require.NoError(t, fixture.OnlyError(s.Append(ctx, key, 0, 1)))
		require.NoError(t, s.Delete(ctx, key))
		require.NoError(t, fixture.OnlyError(s.Append(ctx, key, 2, 3)))
	}
	count := 0
	for e, err := range s.Topic().DecodeAll(fixture.NewConsumer(t, l, leat.Assign(name)).RecordsToEnd(ctx)) {
		require.NoError(t, err)
		require.Contains(t, keys, e.Key.Stream)
		encoded, err := codec.Encode(e.Key.Stream)
		require.NoError(t, err)
		require.Equal(t, leat.KeyPartitioner(&leat.Record{Key: encoded}, 7), e.Partition)
		count++
	}
	require.Equal(t, 3*len(keys), count)
}

func TestUndecodableEventEndsTheRead(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		s.append("ann", 0, "1", "no number", "3")
		numbers, err := leat.OpenStreams(s.ctx, s.log, topicName, leat.StringCodec(), leat.JSONCodec[int](), onePartition)
		require.NoError(s, err)
		var errs []error
		for _, err := range numbers.Read(s.ctx, "ann", 0) {
			errs = append(errs, err)
		}
		require.Len(s, errs, 2)
		require.ErrorAs(s, errs[1], new(*leat.DecodeError))
	})
}
