package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// createTable creates a table and returns each node's handle to it.
func (c *testCluster) createTable(t testing.TB, name string, partitions int) map[int]*leat.Table {
	t.Helper()
	_, err := c.Node(1).CreateTopic(t.Context(), name, leat.TopicConfig{Partitions: partitions, CleanupPolicy: leat.Compact, Table: true})
	require.NoError(t, err)
	tables := make(map[int]*leat.Table)
	for id := 1; id <= c.Len(); id++ {
		tables[id], err = c.Node(id).Table(t.Context(), name)
		require.NoError(t, err)
	}
	return tables
}

// Nodes with and without replicas read the same rows, and each reads its own writes.
func TestTableOverNodes(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		const nodes, keys = 4, 30
		c := newCluster(t, nodes, path)
		tables := c.createTable(t, "table", 3)
		want := make(map[string]string)
		for id := 1; id <= nodes; id++ {
			table := tables[id]
			require.NoError(t, c.Node(id).Update(t.Context(), func(tx *leat.Tx) error {
				for n := id; n < keys; n += id {
					key, value := fmt.Sprintf("%02d", n), strconv.Itoa(id)
					want[key] = value
					if err := tx.Put(table, []byte(key), []byte(value)); err != nil {
						return err
					}
				}
				return nil
			}))
			require.NoError(t, c.Node(id).Update(t.Context(), func(tx *leat.Tx) error {
				n := 0
				for r, err := range tx.Scan(table, leat.KeyRange{}) {
					if err != nil {
						return err
					}
					if want[string(r.Key)] != string(r.Value) {
						return fmt.Errorf("%s is %s, not %s", r.Key, r.Value, want[string(r.Key)])
					}
					n++
				}
				if n != len(want) {
					return fmt.Errorf("%d rows, not %d", n, len(want))
				}
				return tx.Delete(table, []byte("01")) // which only node 1 has written
			}))
			delete(want, "01")
			for n := range keys {
				key := fmt.Sprintf("%02d", n)
				r, ok, err := table.Get(t.Context(), []byte(key))
				require.NoError(t, err)
				require.Equal(t, want[key], string(r.Value), "node %d has %s", id, key)
				require.Equal(t, want[key] != "", ok)
			}
			n := 0
			for r, err := range table.Scan(t.Context(), leat.KeyRange{From: []byte("10"), To: []byte("20")}) {
				require.NoError(t, err)
				require.Equal(t, want[string(r.Key)], string(r.Value))
				n++
			}
			require.Equal(t, 10, n)
		}
		err := c.Node(1).AlterTopic(t.Context(), "table", func(cfg *leat.TopicConfig) { cfg.Table = false })
		var config *leat.ConfigError
		require.ErrorAs(t, err, &config)
		require.Equal(t, "leat.table", config.Property)
	})
}

// All nodes transfer money between accounts in several partitions while a leader dies. The total is
// conserved, and each transfer has a receipt.
func TestTransfersOverNodes(t *testing.T) {
	t.Parallel()
	onBothCommitPaths(t, func(t *testing.T, path leattest.Option) {
		const nodes, accounts, each = 3, 8, 100
		c := newCluster(t, nodes, path)
		tables := c.createTable(t, "accounts", 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "receipts", leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		key := func(n int) []byte { return []byte(strconv.Itoa(n)) }
		require.NoError(t, c.Node(1).Update(ctx, func(tx *leat.Tx) error {
			for n := range accounts {
				if err := tx.Put(tables[1], key(n), []byte(strconv.Itoa(each))); err != nil {
					return err
				}
			}
			return nil
		}))
		var done atomic.Int64
		var open sync.Map // receipts of transfers with an unknown outcome
		transfer := func(l *leat.Log, table *leat.Table, id, n int) error {
			receipt := fmt.Sprintf("%d-%d", id, n)
			err := l.Update(ctx, func(tx *leat.Tx) error {
				for i, by := range []int{-1, 1} {
					account := key((n*(i+1) + id + i) % accounts)
					value, _, err := tx.Get(table, account)
					if err != nil {
						return err
					}
					now, err := strconv.Atoi(string(value))
					if err != nil {
						return err
					}
					if err := tx.Put(table, account, []byte(strconv.Itoa(now+by))); err != nil {
						return err
					}
				}
				return tx.Produce(leat.Record{Topic: "receipts", Value: []byte(receipt)})
			})
			if err == nil {
				done.Add(1)
			} else {
				open.Store(receipt, nil)
			}
			return err
		}
		c.SlowAll(loadLink)
		stop := make(chan struct{})
		var all sync.WaitGroup
		for id, table := range tables {
			l := c.Node(id)
			all.Go(func() {
				for n := 0; ; n++ {
					select {
					case <-stop:
						return
					default:
					}
					if err := transfer(l, table, id, n); c.Killed(l) {
						return
					} else if err != nil && !errors.Is(err, leat.ErrOutcomeUnknown) {
						t.Errorf("node %d: %v", id, err)
						return
					}
				}
			})
		}
		await := func(n int64) {
			t.Helper()
			from := done.Load()
			require.Eventually(t, func() bool { return t.Failed() || done.Load() >= from+n }, 3*time.Minute, 10*time.Millisecond)
		}
		await(10)
		victim := c.Leader("accounts", 0)
		c.Kill(victim)
		await(10)
		close(stop)
		all.Wait()
		require.False(t, t.Failed())
		left := victim%nodes + 1
		sum := 0
		require.NoError(t, c.Node(left).Update(ctx, func(tx *leat.Tx) error {
			sum = 0
			for r, err := range tx.Scan(tables[left], leat.KeyRange{}) {
				if err != nil {
					return err
				}
				value, err := strconv.Atoi(string(r.Value))
				if err != nil {
					return err
				}
				sum += value
			}
			return nil
		}))
		require.Equal(t, accounts*each, sum)
		require.NoError(t, c.Node(left).Update(ctx, func(tx *leat.Tx) error {
			return tx.Produce(leat.Record{Topic: "receipts", Value: []byte("last")})
		}))
		receipts := awaitCommitted(t, c.Node(left), "receipts", func(values map[string]int, _ int) bool { return values["last"] == 1 })
		for r, n := range receipts {
			require.Equal(t, 1, n, "receipt %s", r)
			open.Delete(r)
		}
		require.GreaterOrEqual(t, len(receipts), int(done.Load())+1)
	})
}

// Members on all nodes count records by key, in shared rows. Each record is counted once, and a
// Changes on another node sees the counts.
func TestCountsOverNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const records, keys = 120, 7
		c := newCluster(t, 3, leattest.WithConfig(func(c *leat.Config) { c.Groups.InitialRebalanceDelay = leat.AtOnce }))
		tables := c.createTable(t, "counts", 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "in", leat.TopicConfig{Partitions: 6})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		for i := range records {
			p.Produce(t.Context(), leat.Record{Topic: "in", Value: fmt.Append(nil, i%keys)}, nil)
			if i%10 == 0 { // switch to another partition
				require.NoError(t, p.Flush(t.Context()))
			}
		}
		require.NoError(t, p.Close())
		ctx, stop := context.WithTimeout(t.Context(), 3*time.Minute)
		defer stop()
		var all sync.WaitGroup
		for id, table := range tables {
			all.Go(func() {
				increment := func(tx *leat.Tx, r leat.Record) error {
					count, _, err := tx.Get(table, r.Value)
					if err != nil {
						return err
					}
					n, _ := strconv.Atoi(string(count)) // 0 before the first
					return tx.Put(table, r.Value, strconv.AppendInt(nil, int64(n+1), 10))
				}
				if err := c.Node(id).Process(ctx, "counters", []string{"in"}, increment); !errors.Is(err, context.Canceled) {
					t.Errorf("node %d: %v", id, err)
				}
			})
		}
		defer all.Wait()
		defer stop()
		counts, sum := make(map[string]int), 0
		for r, err := range fixture.ChangedRows(ctx, tables[2], leat.KeyRange{}) {
			require.NoError(t, err, "%v", counts)
			n, err := strconv.Atoi(string(r.Value))
			require.NoError(t, err)
			key := string(r.Key)
			require.GreaterOrEqual(t, n, counts[key], "key %s", key)
			sum += n - counts[key]
			if counts[key] = n; sum >= records {
				break
			}
		}
		for n := range keys {
			require.Equal(t, (records+keys-1-n)/keys, counts[strconv.Itoa(n)], "key %d", n)
		}
	})
}

// A function that fails or writes nothing after reading stale rows is run again, so the results of
// Update and Process reflect current data.
func TestUpdateRerunsAfterStaleReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, leattest.WithConfig(func(c *leat.Config) { c.Groups.InitialRebalanceDelay = leat.AtOnce }))
		tables := c.createTable(t, "table", 2)
		put := func(value string) {
			require.NoError(t, c.Node(1).Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(tables[1], []byte("k"), []byte(value)) }))
		}
		// change returns an update function for node 2, whose row changes after its first read.
		change := func(to string, runs *int, result func(value string) error) func(tx *leat.Tx) error {
			return func(tx *leat.Tx) error {
				value, _, err := tx.Get(tables[2], []byte("k"))
				if err != nil {
					return err
				}
				if *runs++; *runs == 1 {
					put(to)
				}
				return result(string(value))
			}
		}
		runs, seen := 0, ""
		require.NoError(t, c.Node(2).Update(t.Context(), change("one", &runs, func(value string) error {
			seen = value
			return nil
		})))
		require.Equal(t, "one", seen)
		runs = 0
		failed := func(value string) error { return errors.New("it was " + value) }
		require.EqualError(t, c.Node(2).Update(t.Context(), change("two", &runs, failed)), "it was two")
		runs = 0
		_, err := c.Node(1).CreateTopic(t.Context(), "in", leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		require.NoError(t, c.Node(1).Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "in"}) }))
		require.EqualError(t, c.Node(2).Process(t.Context(), "group", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error {
			return change("three", &runs, failed)(tx)
		}), `leat: processing topic "in" partition 0 offset 0: it was three`)
	})
}
