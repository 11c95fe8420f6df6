package cluster_test

import (
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

// Random writes, reads, waits and restarts on four nodes, so that each partition has a node without a
// replica. Reads match a model, and in the end each row that expired has exactly one tombstone.
func TestRowExpiryModelOverNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const nodes, keys, tableTTL = 4, 12, 3 * time.Second
		c, ctx, rng := newCluster(t, nodes), t.Context(), rand.New(rand.NewPCG(testenv.Seed(), 0))
		c.createTable(t, "t", 2)
		require.NoError(t, c.Node(1).AlterTopic(ctx, "t", func(cfg *leat.TopicConfig) { cfg.RowTTL = tableTTL }))
		time.Sleep(time.Second)
		deadlines := make(map[string]time.Time)
		live := func(now time.Time) []string {
			return slices.DeleteFunc(slices.Sorted(maps.Keys(deadlines)), func(key string) bool { return !deadlines[key].After(now) })
		}
		// check allows for the time that the read itself takes.
		check := func(start time.Time, rows iter.Seq2[leat.Record, error]) error {
			var got []string
			for r, err := range rows {
				if err != nil {
					return err
				}
				got = append(got, string(r.Key))
			}
			most := slices.DeleteFunc(live(start), func(key string) bool { return !deadlines[key].After(time.Now()) && !slices.Contains(got, key) })
			if !slices.Equal(got, most) {
				return fmt.Errorf("read %v, want %v", got, most)
			}
			return nil
		}
		for step := range 90 {
			l := c.Node(1 + rng.IntN(nodes))
			table, err := l.Table(ctx, "t")
			require.NoError(t, err)
			key := strconv.Itoa(rng.IntN(keys))
			switch op := rng.IntN(8); {
			case step == 45:
				leader := c.Leader("t", 0)
				c.Kill(leader)
				time.Sleep(2 * tableTTL)
				c.Start(leader)
			case op < 4:
				ttl := time.Duration(rng.IntN(4)) * 1500 * time.Millisecond
				require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
					now := time.Now().Truncate(time.Millisecond)
					if ttl == 0 {
						deadlines[key] = now.Add(tableTTL)
						return tx.Put(table, []byte(key), nil)
					}
					deadlines[key] = now.Add(ttl)
					return tx.PutWithTTL(table, []byte(key), nil, ttl)
				}))
			case op == 4:
				require.NoError(t, check(time.Now(), table.Scan(ctx, leat.KeyRange{})))
			case op == 5:
				require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return check(time.Now(), tx.Scan(table, leat.KeyRange{})) }))
			default:
				time.Sleep(time.Duration(rng.IntN(900)) * time.Millisecond)
				wasLive := deadlines[key].After(time.Now())
				_, ok, err := table.Get(ctx, []byte(key))
				require.NoError(t, err)
				require.Contains(t, []bool{wasLive, deadlines[key].After(time.Now())}, ok, "key %s", key)
			}
		}

		time.Sleep(20 * time.Second)
		consumer, err := c.Node(1).NewConsumer(leat.Assign("t"))
		require.NoError(t, err)
		defer consumer.Close()
		stored := make(map[string]bool)
		for r, err := range consumer.RecordsToEnd(ctx) {
			require.NoError(t, err)
			require.True(t, r.Value != nil || stored[string(r.Key)], "second tombstone for key %s", r.Key)
			stored[string(r.Key)] = r.Value != nil
		}
		require.Len(t, stored, len(deadlines))
		require.NotContains(t, slices.Collect(maps.Values(stored)), true)
	})
}
