package table

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestReadsShareRoundTrips(t *testing.T) {
	for name, c := range map[string]struct {
		open     func(*testing.T) *leat.Log
		replicas int
	}{
		"dialed":           {open: func(t *testing.T) *leat.Log { return dial(t, leattest.New(t, quietNodes)) }},
		"three nodes":      {open: func(t *testing.T) *leat.Log { return newCluster(t).Node(1) }},
		"missing replicas": {open: func(t *testing.T) *leat.Log { return newCluster(t).Node(1) }, replicas: 2},
		"dialed cluster":   {open: func(t *testing.T) *leat.Log { return dial(t, newCluster(t).Node(1)) }, replicas: 2},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { testReads(t, c.open(t), c.replicas) }) })
	}
}

func testReads(t *testing.T, l *leat.Log, replicas int) {
	ctx, rows := t.Context(), openTable(t, l, "rows", replicas)
	require.NoError(t, rows.PutAll(ctx, numberedRows(1000)))
	x := leat.NewIndex(rows, "value", leat.IntCodec[int](), func(_ string, v int) []int { return []int{-v} })
	require.NoError(t, x.Sync(ctx))
	consumer := fixture.NewConsumer(t, l, leat.Assign("rows"))
	reset := func() { require.NoError(t, fixture.OnlyError(l.ResetGroupOffsets(ctx, "g", leat.Earliest, "rows"))) }
	reset()
	var get float64 // of the slowest partition
	keys, values, exist := []string{"missing"}, []int{0}, []bool{false}
	for n := range 100 {
		keys, values, exist = append(keys, keyOf(n%90)), append(values, n%90), append(exist, true)
		get = max(get, took(func() {
			_, _, err := rows.Get(ctx, keyOf(n))
			require.NoError(t, err)
		}))
	}
	check := func(got []int, found []bool, err error) error {
		assert.Equal(t, values, got)
		assert.Equal(t, exist, found)
		return err
	}
	getManyTx := func(tx *leat.Tx) error { return check(rows.GetManyTx(tx, keys...)) }
	if replicas != 0 {
		get *= 3 // the node confirms its own replicas first, and the leaders' read barriers take turns
	}
	many := 5.0
	if threeNodes := replicas == 0 && get > 1; threeNodes {
		many = 7 // it depends on which node leads what, such as the group's coordinator
	}
	for _, c := range []struct {
		name string
		gets float64
		call func()
	}{
		{"GetMany", 1, func() { require.NoError(t, check(rows.GetMany(ctx, keys...))) }},
		{"stale GetMany", 1, func() { require.NoError(t, check(rows.AllowStale().GetMany(ctx, keys...))) }},
		{"View", 2, func() { require.NoError(t, l.View(ctx, getManyTx)) }},
		{"Update that only reads", 2, func() { require.NoError(t, l.Update(ctx, getManyTx)) }},
		{"Scan", 1, func() { require.Equal(t, 10, counted(t, rows.All().Scan(ctx), 10)) }},
		{"Changes", many, func() {
			require.Equal(t, 11, counted(t, rows.All().To(keyOf(10)).Changes(ctx, leat.TablePosition{}), 11))
		}},
		{"Index.Page", 2, func() { require.NoError(t, fixture.OnlyError(x.All().Page(ctx, 50))) }},
		{"Index.Scan", 5, func() { require.Equal(t, 1000, counted(t, x.All().Scan(ctx), -1)) }},
		{"NewConsumer", 1, func() { fixture.NewConsumer(t, l, leat.Assign("rows"), leat.StartAt(leat.AtTime(time.Unix(1, 0)))) }},
		{"SeekToTime", 1, func() { require.NoError(t, consumer.SeekToTime(ctx, time.Unix(1, 0))) }},
		{"GroupLag", many, func() { require.NoError(t, fixture.OnlyError(l.GroupLag(ctx, "g"))) }},
		{"ResetGroupOffsets", 5, reset},
		{"new group", 6, func() {
			require.NoError(t, fixture.OnlyError(fixture.JoinGroup(t, l, rand.Text(), []string{"rows"}).Poll(ctx, 1)))
		}},
	} {
		trips := min(took(c.call), took(c.call), took(c.call)) // a call may also have to connect to a node, or find a new leader
		assert.LessOrEqual(t, trips, (c.gets+1)*get, c.name)   // one more allows for the order of events
	}
}

func TestGetManyOfMoreThanOneReply(t *testing.T) {
	dialed(t, func(t *testing.T, l *leat.Log) {
		rows, err := leat.OpenTable(t.Context(), l, "rows", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: partitions})
		require.NoError(t, err)
		var keys, want []string
		require.NoError(t, rows.PutAll(t.Context(), func(yield func(string, string) bool) {
			for n := range 10_000 {
				keys, want = append(keys, keyOf(n)), append(want, strings.Repeat(keyOf(n), 200))
				yield(keys[n], want[n])
			}
		}))
		require.LessOrEqual(t, took(func() {
			got, _, err := rows.GetMany(t.Context(), keys...)
			require.NoError(t, err)
			require.Equal(t, want, got)
		}), 40.0, "for 10 MB")
	})
}

func TestProcessPrefetchesTheRowsOfItsRecords(t *testing.T) {
	dialed(t, func(t *testing.T, l *leat.Log) {
		const records, keys = 3000, 1000
		in, counts := openTable(t, l, "in", 0), openTable(t, l, "counts", 0)
		for range records / keys {
			require.NoError(t, in.PutAll(t.Context(), numberedRows(keys)))
		}
		ctx, cancel := context.WithCancel(t.Context())
		calls := 0
		require.LessOrEqual(t, took(func() {
			require.ErrorIs(t, in.Topic().Process(ctx, "g", func(tx *leat.Tx, r leat.TypedRecord[string, int]) error {
				n, _, err := counts.GetTx(tx, r.Key)
				err = errors.Join(err, counts.PutTx(tx, r.Key, n+1))
				if calls++; calls == records {
					cancel()
				}
				return err
			}), context.Canceled)
		}), records/20.0)
		total := 0
		for row, err := range counts.All().Scan(t.Context()) {
			require.NoError(t, err)
			total += row.Value
		}
		require.InDelta(t, records, total, 1, "the last call may have been canceled")
	})
}

func TestDeleteCostsAsMuchAsPut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		open := func() *leat.Log {
			return leattest.New(t, quietNodes, leattest.WithConfig(func(c *leat.Config) { seam.Of(c).FS = disk.FS() }))
		}
		deletion := func(server *leat.Log, name string) float64 {
			l := dial(t, server)
			rows := openTable(t, l, name, 0)
			require.NoError(t, l.AlterTopic(t.Context(), name, func(c *leat.TopicConfig) { c.SegmentBytes += 1 << 20 }))
			require.NoError(t, rows.PutAll(t.Context(), numberedRows(100)))
			defer l.Close()
			return took(func() { require.NoError(t, rows.Delete(t.Context(), keyOf(1))) })
		}
		server := open()
		require.Equal(t, 1.0, deletion(server, "new"))

		// Like the tables of earlier releases, one that was not created as such is not known to be free of misplaced rows.
		fixture.CreateTopic(t, server, "old", leat.TopicConfig{Partitions: partitions, CleanupPolicy: leat.Compact})
		require.NoError(t, server.AlterTopic(t.Context(), "old", func(c *leat.TopicConfig) { c.Table = true }))
		require.Equal(t, 2.0, deletion(server, "old"))
		require.NoError(t, server.Close())
		require.Equal(t, 1.0, deletion(open(), "old"))
	})
}

// A transaction rewrites one row, and queries the index after each write.
func TestIndexEvaluatesOnlyTheLastVersionOfAWrittenRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const steps = 300
		l := leattest.New(t, quietNodes)
		rows := openTable(t, l, "rows", 0)
		var calls atomic.Int64
		byValue := leat.NewIndex(rows, "value", leat.IntCodec[int](), func(_ string, v int) []int { calls.Add(1); return []int{v} })
		require.NoError(t, byValue.Sync(t.Context()))
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
			for n := range steps {
				require.NoError(t, rows.PutTx(tx, "hot", n))
				require.Equal(t, 1, counted(t, byValue.All().ScanTx(tx), -1))
			}
			require.NoError(t, rows.DeleteTx(tx, "hot"))
			require.Zero(t, counted(t, byValue.All().ScanTx(tx), -1))
			return nil
		}))
		require.Less(t, calls.Load(), int64(5*steps))
	})
}

// withDeadPartitions returns node 1, a table with one replica, and keys whose leaders are node 2 and the dead node 3.
func withDeadPartitions(t *testing.T) (l *leat.Log, rows *table, live, dead string) {
	c := newCluster(t)
	l = c.Node(1)
	rows = openTable(t, l, "rows", 1)
	byLeader := make(map[int]string)
	for key, n := range numberedRows(100) {
		stored, err := rows.Topic().Produce(t.Context(), key, n)
		require.NoError(t, err)
		byLeader[c.Leader("rows", stored.Partition)] = key
	}
	require.Len(t, byLeader, 3)
	require.NoError(t, fixture.OnlyError(fixture.JoinGroup(t, l, "first", []string{"rows"}).Poll(t.Context(), 1))) // creates the offsets topic
	c.Kill(3)
	time.Sleep(10 * time.Second)
	return l, rows, byLeader[2], byLeader[3]
}

// The function reads the row of one record's key, and not that of the next.
func TestPrefetchDoesNotWaitForADeadPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, rows, live, dead := withDeadPartitions(t)
		events, err := leat.OpenTopic(t.Context(), l, "events", leat.StringCodec(), leat.IntCodec[int](), leat.TopicConfig{ReplicationFactor: 2})
		require.NoError(t, err)
		_, err = events.ProduceRecords(t.Context(), leat.TypedRecord[string, int]{Key: live}, leat.TypedRecord[string, int]{Key: dead})
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		var read float64
		require.ErrorIs(t, events.Process(ctx, "g", func(tx *leat.Tx, r leat.TypedRecord[string, int]) error {
			defer cancel()
			read = max(read, took(func() {
				if r.Key == live {
					_, found, err := rows.GetTx(tx, live)
					assert.True(t, found, err)
				}
			}))
			return nil
		}), context.Canceled)
		require.Less(t, read, 1000.0)
	})
}
