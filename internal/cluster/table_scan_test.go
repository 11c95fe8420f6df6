package cluster_test

import (
	"bytes"
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// firstKeys returns up to most keys of a scan.
func firstKeys(scan iter.Seq2[leat.Record, error], most int) (keys []string, err error) {
	for r, err := range scan {
		if err != nil {
			return nil, err
		}
		if keys = append(keys, string(r.Key)); len(keys) == most {
			break
		}
	}
	return keys, nil
}

// Scans in both directions match a map, inside and outside transactions, on nodes with and without a
// replica.
func TestScanModel(t *testing.T) {
	t.Parallel()
	t.Run("standalone", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { runScanModel(t, leattest.New(t)) })
	})
	t.Run("cluster", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3)
			runScanModel(t, c.Node(1), c.Node(2), c.Node(3))
		})
	})
}

func runScanModel(t *testing.T, logs ...*leat.Log) {
	ctx, r := t.Context(), rand.New(rand.NewPCG(testenv.Seed(), 0))
	_, err := logs[0].CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 3, ReplicationFactor: min(2, len(logs)), CleanupPolicy: leat.Compact, Table: true})
	require.NoError(t, err)
	randomKey := func(most int) []byte {
		key := make([]byte, r.IntN(most+1))
		for i := range key {
			key[i] = "\x00a\xfe\xff"[r.IntN(4)]
		}
		return key
	}
	check := func(rows map[string]bool, scan func(leat.KeyRange) iter.Seq2[leat.Record, error]) error {
		from, to := randomKey(2), randomKey(2)
		in, holds := leat.Prefix(from), func(k string) bool { return strings.HasPrefix(k, string(from)) }
		switch r.IntN(3) {
		case 0:
			in, holds = leat.KeyRange{From: from, To: to}, func(k string) bool { return k >= string(from) && k < string(to) }
		case 1:
			in, holds = leat.KeyRange{}, func(string) bool { return true }
		}
		want := slices.DeleteFunc(slices.Sorted(maps.Keys(rows)), func(k string) bool { return !holds(k) })
		if in.Reverse = r.IntN(3) > 0; in.Reverse {
			slices.Reverse(want)
		}
		most := []int{1, 5, 1000}[r.IntN(3)]
		got, err := firstKeys(scan(in), most)
		if want = want[:min(most, len(want))]; err == nil && !slices.Equal(got, want) {
			err = fmt.Errorf("keys of [%q, %q), reverse %v, are %q, want %q", in.From, in.To, in.Reverse, got, want)
		}
		return err
	}
	rows := map[string]bool{}
	for range testenv.Size(30, 300) {
		l := logs[r.IntN(len(logs))]
		table, err := l.Table(ctx, "t")
		require.NoError(t, err)
		var next map[string]bool
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) (err error) {
			next = maps.Clone(rows)
			for n := r.IntN(30); n > 0 && err == nil; n-- {
				if key := randomKey(3); r.IntN(2) == 0 {
					next[string(key)], err = true, tx.Put(table, key, nil)
				} else {
					delete(next, string(key))
					err = tx.Delete(table, key)
				}
			}
			if err != nil {
				return err
			}
			return check(next, func(in leat.KeyRange) iter.Seq2[leat.Record, error] { return tx.Scan(table, in) })
		}))
		rows = next
		for range 3 {
			require.NoError(t, check(rows, func(in leat.KeyRange) iter.Seq2[leat.Record, error] { return table.Scan(ctx, in) }))
		}
	}
}

// A node without a replica receives every row once, in both directions, across several pages.
func TestScanPagesFromLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, 3), t.Context()
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 1, ReplicationFactor: 1, CleanupPolicy: leat.Compact, Table: true})
		require.NoError(t, err)
		l := c.Node(c.Leader("t", 0)%3 + 1)
		table, err := l.Table(ctx, "t")
		require.NoError(t, err)
		want := []string{"", "\x00", "\x00\x00", "a", "a\x00"} // two rows fill a page
		require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
			for _, key := range want {
				if err := tx.Put(table, []byte(key), bytes.Repeat([]byte("v"), 130<<10)); err != nil {
					return err
				}
			}
			return nil
		}))
		for _, reverse := range []bool{false, true} {
			got, err := firstKeys(table.Scan(ctx, leat.KeyRange{Reverse: reverse}), 10)
			require.NoError(t, err)
			require.Equal(t, want, got)
			slices.Reverse(want)
		}
	})
}

// Workers on all nodes take jobs in transactions. The keys that the cluster visits for a job do not
// include the jobs that were deleted before.
func TestScanSkipsDeletedRowsOverNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const deleted, jobs = 2000, 30
		c, ctx := newCluster(t, 3), t.Context()
		tables := c.createTable(t, "jobs", 1)
		key := func(n int) []byte { return fmt.Appendf(nil, "job-%06d", n) }
		require.NoError(t, c.Node(1).Update(ctx, func(tx *leat.Tx) (err error) {
			for n := 0; n < deleted && err == nil; n++ {
				err = tx.Delete(tables[1], key(n))
			}
			return err
		}))
		visited := func() uint64 {
			return c.at(1).Core.Store.Metrics().RowKeysScanned + c.at(2).Core.Store.Metrics().RowKeysScanned + c.at(3).Core.Store.Metrics().RowKeysScanned
		}
		for n := range jobs {
			id, before := n%3+1, visited()
			table, in := tables[id], leat.Prefix([]byte("job-"))
			in.Reverse = n%2 == 1
			require.NoError(t, c.Node(id).Update(ctx, func(tx *leat.Tx) error { return tx.Put(table, key(deleted+n), nil) }))
			var taken []string
			require.NoError(t, c.Node(id).Update(ctx, func(tx *leat.Tx) (err error) {
				if taken, err = firstKeys(tx.Scan(table, in), 1); len(taken) == 0 {
					return err
				}
				return tx.Delete(table, []byte(taken[0]))
			}))
			require.Equal(t, []string{string(key(deleted + n))}, taken)
			if n == 0 {
				require.GreaterOrEqual(t, visited()-before, uint64(deleted))
			} else if n >= 6 { // every node has scanned twice
				require.Less(t, visited()-before, uint64(deleted/10), "job %d", n)
			}
		}
	})
}
