package queue

import (
	"context"
	"crypto/sha512"
	"encoding/base32"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// onFaultDisk moves the test to a new Log on a disk of smallVolumeBytes, whose scrub starts after a minute.
func (x *queueTest) onFaultDisk(hooks leat.Hooks) *faultdisk.Disk {
	disk := faultdisk.New(1)
	disk.SetCapacity(smallVolumeBytes)
	x.change = func(c *leat.Config) {
		c.Dir, seam.Of(c).FS, c.Hooks, seam.Of(c).ScrubDelay = volumeDir, disk.FS(), hooks, time.Minute
	}
	x.restart()
	fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
	return disk
}

// corrupt changes the stored bytes that hold a text, and restarts the Log.
func (x *queueTest) corrupt(disk *faultdisk.Disk, text string) {
	x.restart() // flushes the write-ahead log
	require.NoError(x, x.l.Close())
	files, err := disk.Rot(volumeDir, []byte(text), ".log")
	require.NoError(x, err)
	require.NotEmpty(x, files)
	x.openDamaged()
}

// openDamaged opens a standalone Log without compactions, which would stop it if they met the damage.
func (x *queueTest) openDamaged() {
	change := x.change
	defer func() { x.change = change }()
	x.change = func(c *leat.Config) {
		change(c)
		seam.Of(c).HoldCompactions = func() bool { return true }
	}
	x.open()
}

func TestQueueOnFullDisk(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		disk := x.onFaultDisk(leat.Hooks{})
		x.produce(jobRecord("accepted"), jobRecord("rejected"), jobRecord("late"))
		w := x.worker("q", "t")
		jobs := x.take(w, "accepted", "rejected", "late")
		for range 3 { // their copies do not fit in the reserve
			x.produce(jobRecord(strings.Repeat("x", 900<<10), leat.NotBefore(time.Now().Add(time.Hour))))
		}
		x.produce(jobRecord("behind"))
		disk.Occupy()
		time.Sleep(2 * time.Second)

		require.ErrorIs(x, x.l.Update(x.ctx, func(tx *leat.Tx) error {
			return errors.Join(tx.Ack(jobs[0]), tx.Produce(jobRecord("effect")))
		}), leat.ErrDiskFull)
		require.NoError(x, w.Finish(x.ctx, nil, jobs[0]))
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), jobs[1]))
		x.takeNothing(w, 45500*time.Millisecond)
		require.NoError(x, w.Finish(x.ctx, nil, jobs[2]), "the failing acquisition must not take the outcome with it")
		require.Equal(x, leat.QueueCounts{Ready: 4, Dead: 1}, x.counts())

		disk.Vacate()
		require.Equal(x, 1, x.take(w, "behind")[0].Attempt)
		time.Sleep(time.Minute)
		require.Equal(x, leat.QueueCounts{InFlight: 1, Delayed: 3}, x.counts())
		require.EqualValues(x, 1, x.end("dlq.q"))
	})
}

func TestFullDiskCostsNoAttempt(t *testing.T) {
	for size, jobs := range map[int]int{10: 500, 900 << 10: 3} { // the copies of the large jobs do not fit in the reserve
		inQueueTest(t, nil, func(x *queueTest) {
			disk := x.onFaultDisk(leat.Hooks{})
			require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.MaxAttempts = 2 }))
			fixture.CreateTopic(x, x.l, "out", leat.TopicConfig{})
			require.NoError(x, x.worker("q", "t").Close())
			for range jobs {
				x.produce(jobRecord(strings.Repeat("x", size)))
			}
			disk.Occupy()
			time.Sleep(2 * time.Second)
			var rejected, laterAttempts atomic.Int64
			defer x.work(func(ctx context.Context, j *leat.Job) error {
				laterAttempts.Add(int64(j.Attempt - 1))
				err := x.l.Update(ctx, func(tx *leat.Tx) error { return errors.Join(tx.Ack(j), tx.Produce(leat.Record{Topic: "out"})) })
				if errors.Is(err, leat.ErrDiskFull) {
					rejected.Add(1)
				}
				return err
			})()
			time.Sleep(time.Minute)
			require.NotZero(x, rejected.Load())
			require.Less(x, rejected.Load(), int64(200), "the worker waits between its calls")

			disk.Vacate()
			time.Sleep(time.Minute)
			require.Equal(x, leat.QueueCounts{}, x.counts())
			require.EqualValues(x, jobs, x.end("out"))
			require.Zero(x, laterAttempts.Load())
		})
	}
}

func TestQueueStopsWhenStorageFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		l, err := leat.Open(t.Context(), seam.With(leat.Config{Groups: leat.GroupsConfig{OffsetsPartitions: 1}}, seam.Machine{FS: disk.FS()}))
		require.NoError(t, err)
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		fixture.Produce(t, l, "t", 0, "a")
		require.ErrorIs(t, l.Work(t.Context(), "q", []string{"t"}, func(context.Context, *leat.Job) error {
			disk.FailSync()
			return nil
		}), leat.ErrStorageFailed)
		_ = l.Close() // may return the write error, but must not hang
	})
}

func TestQueueStopsAtCorruptBatch(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		disk, bad := x.onFaultDisk(leat.Hooks{}), strings.Repeat("corrupt", 100)
		x.produce(jobRecord("before"))
		x.produce(jobRecord(bad))
		x.corrupt(disk, bad)
		x.produce(jobRecord("after"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "before")...))
		_, err := w.Take(x.ctx, 1)
		require.ErrorIs(x, err, leat.ErrCorrupt)
		require.NoError(x, x.partition("t").DeleteRecords(x.ctx, 2))
		x.take(x.worker("q", "t"), "after")
	})
}

func TestQueueWithCorruptState(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		found := make(chan leat.Damage, 100)
		disk := x.onFaultDisk(leat.Hooks{DataDamaged: func(d leat.Damage) { found <- d }})
		fixture.CreateTopic(x, x.l, "other", leat.TopicConfig{})
		x.produce(jobRecord("a"), leat.Record{Topic: "other", Value: []byte("b")})
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, leat.RetryAfter(time.Second, errors.New("stored error")), x.take(w, "a")...))
		x.corrupt(disk, "stored error")
		require.Equal(x, []leat.TopicPartition{{Topic: "t"}}, (<-found).Partitions)

		require.ErrorIs(x, x.l.Work(x.ctx, "q", []string{"t"}, func(context.Context, *leat.Job) error { return nil }), leat.ErrCorrupt)
		x.take(x.worker("unaffected", "other"), "b")
		x.restart() // salvages the file
		require.ErrorIs(x, x.l.Work(x.ctx, "q", []string{"t"}, func(context.Context, *leat.Job) error { return nil }), leat.ErrCorrupt)
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		x.produce(jobRecord("new"))
		x.take(x.worker("q", "t"), "new")
	})
}

// deleteAndReuse deletes the queue, and checks that its name and its topic work again.
func (x *queueTest) deleteAndReuse() {
	require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
	x.settle()
	queues, err := x.l.Queues(x.ctx)
	require.NoError(x, err)
	require.Empty(x, queues)
	_, err = fixture.Topic(x, x.l, "t").ApplyRetention(x.ctx)
	require.NoError(x, err)
	require.Equal(x, 1, x.take(x.worker("q", "t"), "a")[0].Attempt)
}

// loseState corrupts the one sstable that has some bytes, on the node that stores "t", and accepts that the queue has lost its
// state. Before that it calls damaged on a standalone Log, which unlike a node keeps running.
func (x *queueTest) loseState(disk *faultdisk.Disk, at []byte, damaged func()) {
	var cfg leat.Config
	stop, start := func() error { return fixture.Close(x.l) }, x.open
	if c := x.cluster; c != nil {
		i := 1 - c.used
		disk, cfg = c.disks[i], x.nodeConfig(i)
		stop, start = c.logs[i].Close, func() { require.NoError(x, x.openNode(i)) }
	} else {
		x.change(&cfg)
	}
	require.NoError(x, stop())
	files, err := disk.Rot(cfg.Dir, at, ".log", ".blob", "") // also spares the Raft log
	require.NoError(x, err)
	require.Len(x, files, 1)
	if x.cluster == nil {
		x.openDamaged()
		damaged()
		require.NoError(x, stop())
	}
	report, err := leat.Salvage(x.ctx, cfg, leat.SalvageConfig{Execute: true})
	require.NoError(x, err)
	require.Equal(x, []leat.LostQueue{{Queue: "q", Topic: "t"}}, report.Queues)
	left, err := disk.Files(cfg.Dir, "")
	require.NoError(x, err)
	require.NotContains(x, left, files[0])
	start()
}

// unrepeated returns a text that stays as it is in a queue's sstables, but not in a batch with Zstd.
func unrepeated(seed int) string {
	sum := sha512.Sum512([]byte(strconv.Itoa(seed)))
	return base32.StdEncoding.EncodeToString(sum[:])
}

func TestDeleteQueueWithCorruptFile(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		var disk *faultdisk.Disk
		if x.cluster == nil {
			disk = x.onFaultDisk(leat.Hooks{})
		}
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		// The error is long enough to put the Raft entry in a blob file.
		require.NoError(x, w.Finish(x.ctx, leat.RetryAfter(time.Second, errors.New(unrepeated(1)+unrepeated(2)+unrepeated(3))), x.take(w, "a")...))
		require.NoError(x, w.Close())
		x.loseState(disk, []byte(unrepeated(1)[20:36]), func() {
			_, err := x.l.DescribeQueue(x.ctx, "q")
			require.ErrorIs(x, err, leat.ErrCorrupt)
		})
		require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
		x.deleteAndReuse()
	})
}

func TestDeleteQueueWithSharedCorruptBlock(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		disk := x.onFaultDisk(leat.Hooks{})
		x.produce(jobRecord("a"))
		x.worker("r", "t")
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, leat.RetryAfter(time.Second, errors.New("stored error")), x.take(w, "a")...))
		x.corrupt(disk, "stored error")
		_, err := x.l.DescribeQueue(x.ctx, "q")
		require.ErrorIs(x, err, leat.ErrCorrupt)
		x.restart() // salvages the file
		for _, group := range []string{"q", "r"} {
			require.NoError(x, x.l.DeleteQueue(x.ctx, group))
			x.restart()
			x.take(x.worker(group, "t"), "a")
		}
	})
}

func TestDeleteQueueWithMalformedHead(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		require.NoError(x, x.worker("q", "t").Close())
		w := queue.Write{Sequence: queue.AnySequence, Ops: []queue.Op{{Key: queue.HeadKey(), Value: []byte("malformed")}}}
		require.NoError(x, fixture.StoredPartition(x, x.l, "t", 0).Share("q").Write(w, nil))
		x.restart()
		_, err := x.l.DescribeQueue(x.ctx, "q")
		require.ErrorIs(x, err, leat.ErrCorrupt)
		x.deleteAndReuse()
	})
}

func TestQueueInCheckpoint(t *testing.T) {
	inQueueTest(t, func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq.later" }, func(x *queueTest) {
		x.produce(jobRecord("delayed", leat.NotBefore(time.Now().Add(time.Minute))), jobRecord("finished"), jobRecord("dead"), jobRecord("running"), jobRecord("unread"))
		w := x.worker("q", "t")
		jobs := x.take(w, "finished", "dead", "running")
		require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), jobs[1]))
		require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Ack(jobs[0]) }))
		require.Equal(x, leat.QueueCounts{Ready: 1, InFlight: 1, Delayed: 1, Dead: 1}, x.counts())
		fixture.CreateTopic(x, x.l, "dlq.later", leat.TopicConfig{})
		require.NoError(x, fixture.Server(x.l).Checkpoint(x.ctx, "/backup"))

		x.change = func(c *leat.Config) { c.Dir = "/backup" }
		x.restart()
		synctest.Wait()
		require.EqualValues(x, 1, x.end("dlq.later"), "the dead letter moves without a use of the queue")
		x.awaitDialedLocks()
		require.Equal(x, 2, x.take(x.worker("q", "t"), "running", "unread", "delayed")[0].Attempt)
	})
}

// The handler of a poison job cuts the power, while the other jobs commit their effects.
func TestQueueSurvivesJobsThatCrashTheProcess(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "out", leat.TopicConfig{})
		var rs []leat.Record
		for i := range 40 {
			rs = append(rs, jobRecord(strconv.Itoa(i)))
		}
		x.produce(rs...)
		for crashes := 0; ; crashes++ {
			require.LessOrEqual(x, crashes, 2*5, "each poison job is lost five times")
			var durable atomic.Pointer[vfs.MemFS]
			stop := x.work(func(ctx context.Context, j *leat.Job) error {
				if j.Offset%20 == 7 {
					durable.CompareAndSwap(nil, x.fs.CrashClone(vfs.CrashCloneCfg{}))
					return nil
				}
				return x.l.Update(ctx, func(tx *leat.Tx) error {
					return errors.Join(tx.Ack(j), tx.Produce(leat.Record{Topic: "out", Value: j.Value}))
				})
			})
			synctest.Wait()
			if stop(); durable.Load() == nil {
				break
			}
			x.fs = durable.Load()
			x.restart()
			x.awaitDialedLocks()
		}
		require.Equal(x, leat.QueueCounts{}, x.counts())
		require.Equal(x, []leat.Offset{38, 2}, []leat.Offset{x.end("out"), x.end("dlq.q")})
		seen := map[string]bool{"7": true, "27": true}
		for _, r := range fixture.Collect(x.T, fixture.JoinGroup(x.T, x.l, "g", []string{"out"}), 38) {
			seen[string(r.Value)] = true
		}
		require.Len(x, seen, 40)
	})
}

func TestQueueWarnsOnlyOfLastingMoveFailure(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		var logged strings.Builder
		x.change = func(c *leat.Config) { c.Logger = slog.New(slog.NewTextHandler(&logged, nil)) }
		x.restart()
		for group, missing := range map[string]time.Duration{"brief": time.Millisecond, "lasting": 10 * time.Second} {
			require.NoError(x, x.l.AlterQueue(x.ctx, group, func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq.later-" + group }))
			fixture.CreateTopic(x, x.l, group, leat.TopicConfig{})
			fixture.Produce(x, x.l, group, 0, "a")
			w := x.worker(group, group)
			require.NoError(x, w.Finish(x.ctx, leat.Reject(nil), x.take(w, "a")...))
			time.Sleep(missing)
			fixture.CreateTopic(x, x.l, "dlq.later-"+group, leat.TopicConfig{})
			x.take(x.worker("reader", "dlq.later-"+group), "a")
		}
		require.NoError(x, x.l.Close())
		require.Contains(x, logged.String(), `moving dead letters failed; retrying" group=lasting`)
		require.NotContains(x, logged.String(), `moving dead letters failed; retrying" group=brief`)
	})
}

const (
	smallVolumeBytes = 24 << 20
	volumeDir        = "/volume/leat"
)

func TestFailingJobsLeaveSpaceForTombstones(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		disk := x.onFaultDisk(leat.Hooks{})
		fixture.CreateTopic(x, x.l, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
		table, err := x.l.Table(x.ctx, "rows")
		require.NoError(x, err)
		random := rand.NewChaCha8([32]byte{})
		for range 1000 { // their copies exceed the reserve
			value := make([]byte, 2000)
			_, _ = random.Read(value) // never fails
			x.produce(leat.Record{Topic: "t", Value: value})
		}
		require.NoError(x, x.worker("q", "t").Close())
		disk.Occupy()
		time.Sleep(2 * time.Second)
		defer x.work(func(context.Context, *leat.Job) error {
			time.Sleep(time.Second) // so that each step has few copies
			return leat.Snooze(time.Hour)
		})()
		time.Sleep(time.Minute)
		require.NotZero(x, x.counts().Ready)

		require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) (err error) {
			for i := 0; i < 100 && err == nil; i++ {
				err = tx.Delete(table, fmt.Appendf(nil, "%01000d", i))
			}
			return err
		}))
		disk.Vacate()
		time.Sleep(time.Minute)
	})
}
