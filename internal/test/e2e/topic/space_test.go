package topic

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store/tuning"
	"github.com/leatlog/leat/internal/store/volume"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// This test writes 200 MB, applies retention, and checks that the files are deleted.
func TestRetentionFreesSpace(t *testing.T) {
	testenv.SoakOnly(t, "writes 200 MB")
	t.Parallel()
	l := fixture.Open(t, leat.Config{Dir: t.TempDir(), MemTableBytes: 2 << 20, TailCacheBytes: 1 << 20,
		RetentionCheckInterval: -1, CompactionInterval: -1})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 4})
	kept := fixture.CreateTopic(t, l, "kept", leat.TopicConfig{})
	p, err := l.NewProducer(leat.WithBatchBytes(64 << 10))
	require.NoError(t, err)
	value := make([]byte, 16<<10)
	_, _ = rand.Read(value)
	const total = 200 << 20
	for i := range total / len(value) {
		name := "t"
		if i < total/len(value)/20 {
			name = "kept"
		}
		p.Produce(t.Context(), leat.Record{Topic: name, Value: value}, nil)
	}
	require.NoError(t, p.Flush(t.Context()))
	require.NoError(t, fixture.Store(l).Flush())
	before := fixture.Store(l).Metrics().DiskBytes
	require.Greater(t, before, uint64(total))

	require.NoError(t, l.AlterTopic(t.Context(), "t", func(c *leat.TopicConfig) { c.RetentionBytes = 1 << 20 }))
	res, err := topic.ApplyRetention(t.Context())
	require.NoError(t, err)
	require.Equal(t, 4, res.Partitions)
	require.Greater(t, res.BytesRemoved, int64(total*9/10-8<<20))

	// After ApplyRetention the files are unreferenced, and are deleted in the background once no
	// reader uses them. Files shared with "kept" are too new to be rewritten, and spare write-ahead
	// log files remain.
	deadline := time.Now().Add(time.Minute)
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	var after uint64
	for {
		if after = fixture.Store(l).Metrics().DiskBytes; after < total/2 {
			break
		}
		require.True(t, time.Now().Before(deadline), "%d of %d bytes are still on disk", after, before)
		<-tick.C
	}
	t.Logf("%d MiB on disk before, %d MiB after", before>>20, after>>20)

	part, err := kept.Partition(0)
	require.NoError(t, err)
	info, err := part.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, int64(total/len(value)/20), info.Records)
	require.Zero(t, info.LogStart)
}

const (
	// The tests store loadRows values of valueBytes each. Up to leftBytes may stay once those are deleted.
	loadRows, valueBytes = 128, 32 << 10
	leftBytes            = 1 << 20

	// A table fills 10 MiB of the small volume. Its records alone, which are half of that, must end the full disk, even if
	// another program has taken a part of the reserve that a compaction had released.
	largeVolume, smallVolume = 1 << 30, 16 << 20
)

// unattended is a standalone Log or a cluster that only its background maintenance looks after.
type unattended struct {
	*testing.T
	// clock follows the bubble's time, and skips ahead in pass: an hour of heartbeats would take too long.
	clock   *fakeclock.Manual
	disks   []*faultdisk.Disk
	node    func(id int) *leat.Log
	restart func()
}

// eachEngine runs fn on a standalone Log and on three nodes, with volumes of the given size.
func eachEngine(t *testing.T, capacity int64, fn func(u *unattended)) {
	for name, nodes := range map[string]int{"standalone": 1, "cluster": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { fn(newUnattended(t, nodes, capacity)) })
		})
	}
}

func newUnattended(t *testing.T, nodes int, capacity int64) *unattended {
	u := &unattended{T: t, clock: fakeclock.Running(t)}
	for range nodes {
		disk := faultdisk.New(1)
		disk.SetCapacity(capacity)
		u.disks = append(u.disks, disk)
	}
	configure := func(id int, c *leat.Config) {
		fs := u.disks[id-1].FS()
		c.Dir, c.Clock, seam.Of(c).FS = "/leat", u.clock, fs
		c.RetentionCheckInterval, c.CompactionInterval, c.Logger = 0, 0, nil
		if nodes > 1 {
			c.Cluster = &replication.Config{ShardsPerFactor: 2, ReplaceAfter: -1}
		}
	}
	if nodes > 1 {
		c := replicationtest.NewCluster(t, nodes, replicationtest.WithNodeConfig(configure))
		u.node, u.restart = c.Node, func() {
			for id := 1; id <= nodes; id++ {
				c.Stop(id)
			}
			c.Start(1, 2, 3)
		}
		return u
	}
	var l *leat.Log
	start := func() {
		var c leat.Config
		configure(1, &c)
		l = fixture.Open(t, c)
	}
	start()
	u.node, u.restart = func(int) *leat.Log { return l }, func() {
		require.NoError(t, l.Close())
		start()
	}
	return u
}

// pass lets time go by in steps, with a round of maintenance after each.
func (u *unattended) pass(steps int, each time.Duration) {
	for range steps {
		u.clock.Advance(each)
		time.Sleep(time.Second)
	}
}

func (u *unattended) table(cfg leat.TopicConfig) *leat.TypedTable[string, []byte] {
	table, err := leat.OpenTable(u.Context(), u.node(1), "table", leat.StringCodec(), leat.BytesCodec(), cfg)
	require.NoError(u, err)
	return table
}

func randomValue() []byte {
	v := make([]byte, valueBytes)
	_, _ = rand.Read(v) // documented never to fail
	return v
}

// eachRow writes the first rows of the load, several in each transaction.
func (u *unattended) eachRow(rows int, write func(tx *leat.Tx, key string) error) error {
	for first := 0; first < rows; first += 8 {
		err := u.node(1).Update(u.Context(), func(tx *leat.Tx) (err error) {
			for i := first; i < first+8 && err == nil; i++ {
				err = write(tx, fmt.Sprint(i))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (u *unattended) load(table *leat.TypedTable[string, []byte], rows int) error {
	return u.eachRow(rows, func(tx *leat.Tx, key string) error { return table.PutTx(tx, key, randomValue()) })
}

// requireDiskBelow checks the size of every node's files.
func (u *unattended) requireDiskBelow(bytes int64) {
	u.Helper()
	for i, disk := range u.disks {
		names, err := disk.Files("/leat", "")
		require.NoError(u, err)
		sizes := make(map[string]int64)
		for _, name := range names {
			sizes[name], _ = disk.Size(name) // may be gone by now
		}
		m := fixture.Server(u.node(i + 1)).Metrics().Storage
		require.Less(u, m.DiskBytes, bytes, "node %d has %d bytes of garbage, and the files %v", i+1, m.GarbageBytes, sizes)
	}
}

// requireRecords checks the number of records in the first replica of the table.
func (u *unattended) requireRecords(want int) {
	u.Helper()
	c, err := u.node(1).NewConsumer(leat.Assign("table"))
	require.NoError(u, err)
	defer func() { require.NoError(u, c.Close()) }()
	ctx, cancel := context.WithTimeout(u.Context(), time.Second)
	defer cancel()
	got := 0
	for err == nil {
		var records []leat.Record
		records, err = c.Poll(ctx, 1000)
		got += len(records)
	}
	require.ErrorIs(u, err, context.DeadlineExceeded)
	require.Equal(u, want, got)
}

// The tombstones are far below the dirty ratio, and nothing is written after them.
func TestQuietTableFreesExpiredRows(t *testing.T) {
	eachEngine(t, largeVolume, func(u *unattended) {
		require.NoError(u, u.load(u.table(leat.TopicConfig{RowTTL: time.Hour}), loadRows))
		u.pass(10, 15*time.Minute)
		u.requireDiskBelow(leftBytes)
		u.requireRecords(loadRows) // the tombstones stay for DeleteRetention
		u.pass(3, 9*time.Hour)
		u.requireRecords(0)

		u.pass(4, 9*time.Hour) // a cluster's transaction markers follow
		before := fixture.Server(u.node(1)).Metrics()
		u.pass(3, 9*time.Hour)
		after := fixture.Server(u.node(1)).Metrics()
		require.Equal(u, before.Compaction.BytesRead, after.Compaction.BytesRead, "an idle Log compacts nothing")
		require.Equal(u, before.Storage.FlushedBytes, after.Storage.FlushedBytes, "an idle Log flushes nothing")
	})
}

func TestQuietTableFreesDeletedRowsAfterRestart(t *testing.T) {
	eachEngine(t, largeVolume, func(u *unattended) {
		table := u.table(leat.TopicConfig{})
		require.NoError(u, u.load(table, loadRows))
		u.pass(3, 15*time.Minute)
		require.NoError(u, u.eachRow(loadRows, table.DeleteTx))
		u.restart()
		u.pass(6, 15*time.Minute)
		u.requireDiskBelow(leftBytes)
		u.restart()
		u.pass(3, 9*time.Hour)
		u.requireRecords(0)
	})
}

// In a database with one level, Pebble itself compacts the deletions with the rows. The table is large
// enough for a second level, in which they would stay.
func TestCompactFreesDeletedRows(t *testing.T) {
	testenv.Sequential(t)
	const rows = 5 * tuning.TableBytes / 4 / valueBytes
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		u := &unattended{T: t, node: func(int) *leat.Log { return l }}
		table := u.table(leat.TopicConfig{})
		require.NoError(t, u.load(table, rows))
		require.NoError(t, fixture.Store(l).Flush())
		synctest.Wait()
		require.NoError(t, u.eachRow(rows, table.DeleteTx))
		before := fixture.Server(l).Metrics().Storage.DiskBytes
		_, err := table.Untyped().Topic().Compact(t.Context())
		require.NoError(t, err)
		synctest.Wait()
		freed := before - fixture.Server(l).Metrics().Storage.DiskBytes
		require.Greater(t, freed, int64(3*rows*valueBytes/2), "each value is in a batch and in a row")
	})
}

// work finishes n jobs of the topic "jobs".
func (u *unattended) work(n int, started func()) {
	ctx, cancel := context.WithCancel(u.Context())
	var done atomic.Int64
	var worker sync.WaitGroup
	worker.Go(func() {
		err := u.node(1).Work(ctx, "queue", []string{"jobs"}, func(context.Context, *leat.Job) error {
			done.Add(1)
			return nil
		})
		if err != nil && !errors.Is(err, context.Canceled) {
			u.Error(err)
		}
	})
	defer worker.Wait()
	defer cancel()
	started()
	time.Sleep(2 * time.Second)
	require.EqualValues(u, n, done.Load())
}

// The topic keeps its batches, because the removal of those would flush the deletions of the copies, and
// truncate the Raft log that holds them too.
func TestQuietQueueFreesCopiesOfFinishedJobs(t *testing.T) {
	eachEngine(t, largeVolume, func(u *unattended) {
		fixture.CreateTopic(u, u.node(1), "jobs", leat.TopicConfig{})
		const batchBytes = loadRows * valueBytes
		due := leat.NotBefore(u.clock.Now().Add(time.Hour))
		require.NoError(u, u.eachRow(loadRows, func(tx *leat.Tx, _ string) error {
			return tx.Produce(leat.Record{Topic: "jobs", Value: randomValue(), Headers: []leat.Header{due}})
		}))
		u.work(loadRows, func() {
			time.Sleep(2 * time.Second)
			u.pass(3, 15*time.Minute)
			require.Greater(u, fixture.Server(u.node(1)).Metrics().Storage.DiskBytes, int64(batchBytes+leftBytes), "the copies")
			u.pass(1, 20*time.Minute)
		})
		u.pass(4, 15*time.Minute)
		u.requireDiskBelow(batchBytes + leftBytes)
	})
}

// fill writes rows until the disk is full, and lets another program take the headroom. It returns once every
// node has noticed that: a node that frees its rows first keeps the regular pace of maintenance.
func (u *unattended) fill(table *leat.TypedTable[string, []byte]) (rows int) {
	for {
		err := table.Put(u.Context(), fmt.Sprint(rows), randomValue())
		if err == nil {
			rows++
			continue
		}
		require.ErrorIs(u, err, leat.ErrDiskFull)
		synctest.Wait() // a follower may lag
		u.occupy()
		time.Sleep(2 * volume.ProbeInterval)
		for i := range u.disks {
			require.True(u, fixture.Server(u.node(i+1)).Metrics().Storage.DiskFull, "node %d", i+1)
		}
		return rows
	}
}

func (u *unattended) occupy() {
	for _, disk := range u.disks {
		disk.Occupy()
	}
}

func TestFullClusterKeepsItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUnattended(t, 3, smallVolume)
		table := u.table(leat.TopicConfig{})
		require.NoError(u, u.load(table, 1))
		changes := func() int64 { return u.node(1).Metrics().Cluster.LeaderChanges }
		before := changes()
		u.fill(table)
		require.LessOrEqual(u, changes()-before, int64(3), "each node steps aside once at most")

		before = changes()
		u.pass(5, time.Minute) // longer than a session, as in a pause of all processes
		require.Equal(u, before, changes())
	})
}

func TestFullDiskRecoversByDeletingRows(t *testing.T) {
	for name, remove := range map[string]func(u *unattended, table *leat.TypedTable[string, []byte], rows int){
		"expiry": func(u *unattended, _ *leat.TypedTable[string, []byte], _ int) { u.pass(1, time.Hour) },
		"Delete": func(u *unattended, table *leat.TypedTable[string, []byte], rows int) {
			require.NoError(u, u.eachRow(rows, table.DeleteTx))
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachEngine(t, smallVolume, func(u *unattended) {
				table := u.table(leat.TopicConfig{RowTTL: time.Hour})
				remove(u, table, u.fill(table))
				for range 3 { // before SegmentAge, so that only the rows' space ends the condition
					u.pass(1, 3*time.Minute)
					u.occupy()
				}
				u.pass(3, 3*time.Minute)
				u.requireDiskBelow(2 * leftBytes)
				require.NoError(u, table.Put(u.Context(), "new", randomValue()))
			})
		})
	}
}

// The space of the rows ends the condition before their tombstones are old enough for compaction, which
// frees the other half. The tombstones are far below the dirty ratio.
func TestRecoveredDiskFreesRestOfExpiredRows(t *testing.T) {
	eachEngine(t, smallVolume, func(u *unattended) {
		u.fill(u.table(leat.TopicConfig{RowTTL: time.Hour}))
		u.pass(1, time.Hour)
		u.pass(6, 3*time.Minute)
		u.requireDiskBelow(2 * leftBytes)
	})
}

func TestFullDiskAllowsWhatFreesSpace(t *testing.T) {
	eachEngine(t, smallVolume, func(u *unattended) {
		ctx, l := u.Context(), u.node(1)
		jobs := fixture.CreateTopic(u, l, "jobs", leat.TopicConfig{})
		fixture.ProduceEach(u, l, "jobs", 0, "a", "b", "c")
		require.NoError(u, l.SetGroupOffsets(ctx, "group", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "jobs"}: {Offset: 1}}))
		table := u.table(leat.TopicConfig{})
		u.fill(table)
		for table.Put(ctx, "0", randomValue()) == nil { // reclaiming may have freed a little
		}

		err := l.Update(ctx, func(tx *leat.Tx) error {
			return errors.Join(table.DeleteTx(tx, "1"), table.PutTx(tx, "2", randomValue()))
		})
		require.ErrorIs(u, err, leat.ErrDiskFull, "a tombstone does not admit other records")
		u.work(3, func() {})
		require.NoError(u, l.DeleteQueue(ctx, "queue"))
		require.NoError(u, l.DeleteGroup(ctx, "group"))
		p, err := jobs.Partition(0)
		require.NoError(u, err)
		require.NoError(u, p.DeleteRecords(ctx, 3))
		require.NoError(u, l.DeleteTopic(ctx, "table"))
		u.pass(8, 0)
		u.requireDiskBelow(2 * leftBytes)
		fixture.ProduceEach(u, l, "jobs", 0, "d")
	})
}
