package table

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// queryAfter takes a snapshot, calls change, brings the index up to date, and returns what the snapshot has for the tag "a".
func queryAfter(t *testing.T, l *leat.Log, table *docs, x *docIndex, change func()) (keys []string) {
	t.Helper()
	require.NoError(t, l.View(t.Context(), func(tx *leat.Tx) error {
		_, _, err := table.GetTx(tx, "any")
		require.NoError(t, err)
		change()
		require.NoError(t, x.Sync(t.Context()))
		keys, err = collect(x.Equal("a").ScanTx(tx))
		return err
	}))
	return keys
}

func TestQueryWaitsForAnOpenTransaction(t *testing.T) {
	for commit, want := range map[kgo.TransactionEndTry][]string{kgo.TryCommit: {"new"}, kgo.TryAbort: {"new", "old"}} {
		standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
			require.NoError(t, table.Put(t.Context(), "old", tagged("a")))
			w := newKafkaWriter(t, kafkaOf(t, l)...)
			w.begin("old", tagged("b"))
			require.NoError(t, table.Put(t.Context(), "new", tagged("a")))

			short, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := x.Equal("a").Page(short, 10)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, `table "docs" partition 0: its indexes wait for the transaction that is open since offset 1`)

			var ending sync.WaitGroup
			ending.Go(func() {
				time.Sleep(time.Second)
				assert.NoError(t, w.EndTransaction(t.Context(), commit))
			})
			require.Equal(t, []string{"new", "old"}, page(t, x.Equal("a")), "the snapshot is from before the marker")
			ending.Wait()
			require.Equal(t, want, page(t, x.Equal("a")))
		})
	}
}

func TestIndexIsAheadOfTheSnapshot(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		putMany(t, l, table, "k", 2, tagged("a"))
		require.Equal(t, []string{"k0", "k1"}, queryAfter(t, l, table, x, func() {
			require.NoError(t, errors.Join(table.Delete(t.Context(), "k0"), table.Put(t.Context(), "k1", tagged("b")), table.Put(t.Context(), "k2", tagged("a"))))
		}))
	})
}

func TestRecordIsOlderThanTheSnapshotButItsMarkerIsNot(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		require.NoError(t, table.Put(t.Context(), "k", tagged("a")))
		w := newKafkaWriter(t, kafkaOf(t, l)...)
		w.begin("k", tagged("b"))
		require.Equal(t, []string{"k"}, queryAfter(t, l, table, x, func() { require.NoError(t, w.EndTransaction(t.Context(), kgo.TryCommit)) }))
	})
}

// A second transaction begins before the first one ends, so a read of committed records stops before the first one's marker.
func TestMarkerIsBeyondTheFetchOfADialedLog(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, _ *docIndex) {
		dialed := leattest.Dial(t, l, quiet)
		ours := openDocs(t, dialed, 1)
		x, kafka := byTag(ours), kafkaOf(t, l)
		require.NoError(t, table.Put(t.Context(), "k", tagged("a")))
		first, second := newKafkaWriter(t, kafka...), newKafkaWriter(t, append(kafka, kgo.TransactionalID("second"))...)
		first.begin("k", tagged("b"))
		second.begin("other", tagged("c"))
		var ending sync.WaitGroup
		defer ending.Wait()
		ending.Go(func() {
			for _, w := range []kafkaWriter{first, second} {
				time.Sleep(time.Second)
				assert.NoError(t, w.EndTransaction(t.Context(), kgo.TryCommit))
			}
		})
		require.Equal(t, []string{"k"}, page(t, x.Equal("a")))
	})
}

func TestSnapshotIsOlderThanTheHistory(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		const rows = 9000
		putMany(t, l, table, "k", rows, tagged("a"))
		require.Len(t, queryAfter(t, l, table, x, func() { putMany(t, l, table, "k", rows, tagged("b")) }), rows)
	})
}

func TestRowOfTheSnapshotIsCompactedUnread(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		require.NoError(t, table.Put(t.Context(), "k", tagged("a")))
		require.Equal(t, []string{"k"}, queryAfter(t, l, table, x, func() {
			require.NoError(t, table.Put(t.Context(), "k", tagged("b")))
			compact(t, table)
		}))
	})
}

func TestQuerySeesItsTransactionsWrites(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		putMany(t, l, table, "k", 3, tagged("a"))
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
			require.NoError(t, errors.Join(table.DeleteTx(tx, "k0"), table.PutTx(tx, "k1", tagged("b")), table.PutTx(tx, "j", tagged("a"))))
			keys, err := collect(x.Equal("a").ScanTx(tx))
			require.Equal(t, []string{"j", "k2"}, keys)
			return err
		}))
	})
}

func TestQueryIgnoresTheWritesOfItsOwnLoop(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
			require.NoError(t, errors.Join(table.PutTx(tx, "", tagged("a")), table.PutTx(tx, "moved", tagged("b"))))
			var found []string
			for row, err := range x.All().ScanTx(tx) {
				require.NoError(t, errors.Join(err, table.PutTx(tx, "moved", tagged("c"))))
				found = append(found, row.Key+":"+row.Value.Tags[0])
			}
			require.Equal(t, []string{":a", "moved:b"}, found)
			return nil
		}))
	})
}

// Each writer inserts a row unless the index has its value.
func TestCheckThenInsertKeepsValuesUnique(t *testing.T) {
	everywhere(t, func(t *testing.T, logs [3]*leat.Log) {
		const values = 5
		var writers sync.WaitGroup
		var x *docIndex
		for n, l := range logs {
			table := openDocs(t, l, 3)
			own := byTag(table)
			x = own
			writers.Go(func() {
				for v := range values {
					assert.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
						if taken, err := collect(own.Equal(fmt.Sprint(v)).ScanTx(tx)); err != nil || len(taken) > 0 {
							return err
						}
						time.Sleep(20 * time.Millisecond)
						return table.PutTx(tx, fmt.Sprint(n, "-", v), tagged(fmt.Sprint(v)))
					}))
				}
			})
		}
		writers.Wait()
		require.Len(t, page(t, x.All()), values)
	})
}

// A row and its count commit together, between a View's query and its read of the count, which is in another shard.
func TestViewSeesNoPhantom(t *testing.T) {
	everywhere(t, func(t *testing.T, logs [3]*leat.Log) {
		counts := func(l *leat.Log) *leat.TypedTable[string, int] {
			table, err := leat.OpenTable(t.Context(), l, "counts", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{DedicatedShards: 1})
			require.NoError(t, err)
			return table
		}
		theirDocs, theirCounts := openDocs(t, logs[0], 1), counts(logs[0])
		for n, l := range logs[1:] {
			x, ourCounts, tag := byTag(openDocs(t, l, 1)), counts(l), fmt.Sprint(n)
			insert := sync.OnceValue(func() error {
				return logs[0].Update(t.Context(), func(tx *leat.Tx) error {
					return errors.Join(theirDocs.PutTx(tx, tag, tagged(tag)), theirCounts.PutTx(tx, tag, 1))
				})
			})
			var keys []string
			var count int
			require.NoError(t, l.View(t.Context(), func(tx *leat.Tx) (err error) {
				keys, err = collect(x.Equal(tag).ScanTx(tx))
				require.NoError(t, errors.Join(err, insert()))
				count, _, err = ourCounts.GetTx(tx, tag)
				return err
			}))
			require.Len(t, keys, count)
		}
	})
}

// Without a replica, each row is read from the leader at another time. The rows keep moving within the range meanwhile.
func TestPageWithoutAReplicaFindsMovingRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rows = 8
		c := replicationtest.NewCluster(t, 3, quiet, leattest.WithConfig(func(c *leat.Config) { c.Cluster = &replication.Config{ReplicationFactor: 1} }))
		openDocs(t, c.Node(1), 1)
		leader := c.Leader("docs", 0)
		theirs, x := openDocs(t, c.Node(leader), 1), byTag(openDocs(t, c.Node(leader%3+1), 1))
		putMany(t, c.Node(leader), theirs, "k", rows, tagged("a"))
		c.SlowAll(replicationtest.Link{Latency: 2 * time.Millisecond})

		ctx, cancel := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer cancel()
		writer.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				assert.NoError(t, theirs.Put(t.Context(), fmt.Sprint("k", i%rows), tagged(fmt.Sprint("a", i*7%10))))
				time.Sleep(3 * time.Millisecond)
			}
		})
		for range 10 {
			require.Subset(t, page(t, x.Prefix("a")), []string{"k0", "k1", "k2", "k3", "k4", "k5", "k6", "k7"})
		}
	})
}

// A longer TTL restores the rows that were hidden but not deleted yet.
func TestQueryFindsRowsThatALongerTTLRestores(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, table *docs, x *docIndex) {
		setTTL := func(ttl time.Duration) {
			require.NoError(t, l.AlterTopic(t.Context(), "docs", func(c *leat.TopicConfig) { c.RowTTL = ttl }))
		}
		require.NoError(t, table.Put(t.Context(), "k", tagged("a")))
		time.Sleep(10 * time.Millisecond)
		setTTL(time.Millisecond)
		require.Empty(t, page(t, x.All()))
		setTTL(time.Hour)
		_, restored, err := table.Get(t.Context(), "k")
		require.NoError(t, err)
		require.Equal(t, restored, len(page(t, x.All())) == 1)
	})
}
