package cluster_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/leattest"
)

// A rerun's first read takes a round trip, which must not end its round.
func TestProcessRerunsRecordsInFewCommits(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		const records = 200
		c := newContendedCluster(t, 1, path)
		follower := 1 + c.leader%3
		l := c.Node(follower)
		createBacklog(t, l, records)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		conflict := sync.OnceValue(func() error { return c.increment(ctx, c.leader, "n") })
		var err error
		var processing sync.WaitGroup
		processing.Go(func() {
			err = l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error {
				_, err := addTo(tx, c.tables[follower], "n", 1)
				return errors.Join(err, conflict())
			})
		})
		for n := 0; n != records+1 && ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			row, _, _ := c.tables[follower].Get(ctx, []byte("n")) // 0 until it exists
			n, _ = strconv.Atoi(string(row.Value))
		}
		cancel()
		processing.Wait()
		require.ErrorIs(t, err, context.Canceled)
		m := l.Metrics().Process
		require.Greater(t, m.Retries, int64(records/2))
		require.Less(t, m.Commits, int64(10))
	})
}

func TestReadersDoNotStarveWriter(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		const readers = 9
		c := newContendedCluster(t, 1, path)
		writer := 1 + c.leader%3
		for _, nodes := range []int{1, 3} {
			stop := repeat(t, readers, func(g int) error {
				time.Sleep(time.Duration(g) * time.Millisecond) // so that their locks overlap
				id := 1 + (writer-1+g%nodes)%3
				return c.Node(id).Update(t.Context(), func(tx *leat.Tx) error {
					_, _, err := tx.Get(c.tables[id], []byte("n"))
					return errors.Join(err, tx.Put(c.tables[id], []byte{byte(g)}, []byte("1")))
				})
			})
			time.Sleep(300 * time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
			start := time.Now()
			err := errors.Join(c.increment(ctx, writer, "n"), c.increment(ctx, writer, "n"))
			t.Logf("readers on %d nodes: two writes took %v", nodes, time.Since(start))
			cancel()
			stop()
			require.NoError(t, err, "readers on %d nodes", nodes)
		}
	})
}

// An Update that only looks up rows writes no marker, and still detects that they have changed.
func TestReadOnlyUpdateNeedsNoTransaction(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		c := newContendedCluster(t, 1, path)
		follower := 1 + c.leader%3
		stored := store.PartitionOf(c.partition(c.leader, "t", 0).Opened())
		old := ""
		for _, value := range []string{"created", "changed", ""} {
			var end leat.Offset
			change := sync.OnceValue(func() error {
				defer func() { end = stored.HighWatermark() }()
				return c.Node(c.leader).Update(t.Context(), func(tx *leat.Tx) error {
					if value == "" {
						return tx.Delete(c.tables[c.leader], []byte("n"))
					}
					return tx.Put(c.tables[c.leader], []byte("n"), []byte(value))
				})
			})
			var seen []string
			require.NoError(t, c.Node(follower).Update(t.Context(), func(tx *leat.Tx) error {
				v, _, err := tx.Get(c.tables[follower], []byte("n"))
				seen = append(seen, string(v))
				return errors.Join(err, change())
			}))
			require.Equal(t, []string{old, value}, seen)
			require.Equal(t, end, stored.HighWatermark())
			old = value
		}
	})
}
