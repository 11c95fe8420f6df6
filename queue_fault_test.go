package leat

import (
	"context"
	"crypto/sha512"
	"encoding/base32"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/faultdisk"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/seam"
	"github.com/leatlog/leat/internal/share"
)

// onFaultDisk moves the test to a new Log on a disk of smallVolumeBytes, whose scrub starts after a minute.
func (x *queueTest) onFaultDisk(hooks Hooks) *faultdisk.Disk {
	disk := faultdisk.New(1)
	disk.SetCapacity(smallVolumeBytes)
	x.change = func(c *Config) {
		c.Dir, c.Machine.FS, c.Hooks, c.Machine.ScrubDelay = volumeDir, disk.FS(), hooks, time.Minute
	}
	x.restart()
	mustTopic(x, x.l, "t", TopicConfig{})
	return disk
}

// corrupt changes the stored bytes that hold a text, and restarts the Log.
func (x *queueTest) corrupt(disk *faultdisk.Disk, text string) {
	x.restart() // flushes the write-ahead log
	require.NoError(x, x.l.Close())
	files, err := disk.Rot(volumeDir, []byte(text), ".log")
	require.NoError(x, err)
	require.NotEmpty(x, files)
	x.open()
}

func TestQueueOnFullDisk(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		disk := x.onFaultDisk(Hooks{})
		x.produce(jobRecord("accepted"), jobRecord("rejected"), jobRecord("late"))
		w := x.worker("q", "t")
		jobs := x.take(w, "accepted", "rejected", "late")
		for range 3 { // their copies do not fit in the reserve
			x.produce(jobRecord(strings.Repeat("x", 900<<10), NotBefore(time.Now().Add(time.Hour))))
		}
		x.produce(jobRecord("behind"))
		disk.Occupy()
		time.Sleep(2 * time.Second)

		require.ErrorIs(x, x.l.Update(x.ctx, func(tx *Tx) error {
			return errors.Join(tx.Ack(jobs[0]), tx.Produce(jobRecord("effect")))
		}), ErrDiskFull)
		require.NoError(x, w.Finish(x.ctx, nil, jobs[0]))
		require.NoError(x, w.Finish(x.ctx, Reject(nil), jobs[1]))
		x.takeNothing(w, 45500*time.Millisecond)
		require.NoError(x, w.Finish(x.ctx, nil, jobs[2]), "the failing acquisition must not take the outcome with it")
		require.Equal(x, QueueCounts{Ready: 4, Dead: 1}, x.counts())

		disk.Vacate()
		require.Equal(x, 1, x.take(w, "behind")[0].Attempt)
		time.Sleep(time.Minute)
		require.Equal(x, QueueCounts{InFlight: 1, Delayed: 3}, x.counts())
		require.EqualValues(x, 1, x.end("dlq.q"))
	})
}

func TestQueueStopsWhenStorageFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		l, err := Open(t.Context(), Config{Machine: seam.Machine{FS: disk.FS()}, Groups: GroupsConfig{OffsetsPartitions: 1}})
		require.NoError(t, err)
		mustTopic(t, l, "t", TopicConfig{})
		produceTo(t, l, "t", 0, "a")
		require.ErrorIs(t, l.Work(t.Context(), "q", []string{"t"}, func(context.Context, *Job) error {
			disk.FailSync()
			return nil
		}), ErrStorageFailed)
		_ = l.Close() // may return the write error, but must not hang
	})
}

func TestQueueStopsAtCorruptBatch(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		disk, bad := x.onFaultDisk(Hooks{}), strings.Repeat("corrupt", 100)
		x.produce(jobRecord("before"))
		x.produce(jobRecord(bad))
		x.corrupt(disk, bad)
		x.produce(jobRecord("after"))
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "before")...))
		_, err := w.Take(x.ctx, 1)
		require.ErrorIs(x, err, ErrCorrupt)
		require.NoError(x, x.partition("t").DeleteRecords(x.ctx, 2))
		x.take(x.worker("q", "t"), "after")
	})
}

func TestQueueWithCorruptState(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		found := make(chan Damage, 100)
		disk := x.onFaultDisk(Hooks{DataDamaged: func(d Damage) { found <- d }})
		mustTopic(x, x.l, "other", TopicConfig{})
		x.produce(jobRecord("a"), Record{Topic: "other", Value: []byte("b")})
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, RetryAfter(time.Second, errors.New("stored error")), x.take(w, "a")...))
		x.corrupt(disk, "stored error")
		require.Equal(x, []TopicPartition{{Topic: "t"}}, (<-found).Partitions)

		require.ErrorIs(x, x.l.Work(x.ctx, "q", []string{"t"}, func(context.Context, *Job) error { return nil }), ErrCorrupt)
		x.take(x.worker("unaffected", "other"), "b")
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		mustTopic(x, x.l, "t", TopicConfig{})
		x.produce(jobRecord("new"))
		x.take(x.worker("q", "t"), "new")
	})
}

// deleteAndReuse deletes the queue, and checks that its name and its topic work again.
func (x *queueTest) deleteAndReuse() {
	_, err := x.l.DescribeQueue(x.ctx, "q")
	require.ErrorIs(x, err, ErrCorrupt)
	require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
	x.settle()
	queues, err := x.l.Queues(x.ctx)
	require.NoError(x, err)
	require.Empty(x, queues)
	_, err = topicOf(x, x.l, "t").ApplyRetention(x.ctx)
	require.NoError(x, err)
	require.Equal(x, 1, x.take(x.worker("q", "t"), "a")[0].Attempt)
}

// corruptState corrupts the one sstable that has some bytes, on the node that stores "t". It returns a function
// that reports whether the file still exists.
func (x *queueTest) corruptState(disk *faultdisk.Disk, at []byte) (exists func() bool) {
	dir, restart := volumeDir, func(stopped func()) {
		require.NoError(x, x.l.Close())
		stopped()
		x.open()
	}
	if c := x.cluster; c != nil {
		i := 1 - c.used
		disk, dir, restart = c.disks[i], "/leat", func(stopped func()) {
			require.NoError(x, c.logs[i].Close())
			stopped()
			require.NoError(x, x.openNode(i))
		}
	}
	var file string
	restart(func() {
		files, err := disk.Rot(dir, at, ".log", ".blob", "") // also spares the Raft log
		require.NoError(x, err)
		require.Len(x, files, 1)
		file = files[0]
	})
	return func() bool {
		files, err := disk.Files(dir, "")
		require.NoError(x, err)
		return slices.Contains(files, file)
	}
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
			disk = x.onFaultDisk(Hooks{})
		}
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		// The error is long enough to put the Raft entry in a blob file.
		require.NoError(x, w.Finish(x.ctx, RetryAfter(time.Second, errors.New(unrepeated(1)+unrepeated(2)+unrepeated(3))), x.take(w, "a")...))
		require.NoError(x, w.Close())
		x.corruptState(disk, []byte(unrepeated(1)[20:36]))
		x.deleteAndReuse()
	})
}

// The queue loads although a block in the middle of its copies is corrupt.
func TestDeleteQueueWithCorruptCopies(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		var disk *faultdisk.Disk
		if x.cluster == nil {
			disk = x.onFaultDisk(Hooks{})
		}
		p, err := x.l.NewProducer(WithCompression(Zstd)) // only the copies have the values as they are
		require.NoError(x, err)
		var rs []Record
		for i := range 600 {
			rs = append(rs, jobRecord(unrepeated(i), NotBefore(time.Now().Add(time.Hour))))
		}
		_, err = p.ProduceSync(x.ctx, append(rs, jobRecord("a"))...)
		require.NoError(x, errors.Join(err, p.Close()))
		w := x.worker("q", "t")
		x.take(w, "a")
		require.NoError(x, w.Close())
		exists := x.corruptState(disk, []byte(unrepeated(300)[20:36]))
		require.Equal(x, QueueCounts{Ready: 1, Delayed: 600}, x.counts())

		require.ErrorIs(x, x.partition("t").alterShare(x.ctx, "q", share.Change{Kind: share.Reset}), ErrCorrupt)
		require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
		x.settle()
		require.False(x, exists())
		x.take(x.worker("q", "t"), "a")
	})
}

func TestDeleteQueueWithSharedCorruptBlock(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		disk := x.onFaultDisk(Hooks{})
		x.produce(jobRecord("a"))
		x.worker("r", "t")
		w := x.worker("q", "t")
		require.NoError(x, w.Finish(x.ctx, RetryAfter(time.Second, errors.New("stored error")), x.take(w, "a")...))
		x.corrupt(disk, "stored error")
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
		require.NoError(x, storedPartition(x, x.l, "t", 0).Share("q").Write(w, nil))
		x.restart()
		x.deleteAndReuse()
	})
}

// unavailableTopics never describes the share partitions of some partitions.
type unavailableTopics struct {
	engine.Queues
	down []engine.Partition
}

func (u unavailableTopics) Share(p engine.Partition, group string) (share.Leader, error) {
	if slices.Contains(u.down, p) {
		return new(unavailableShare), nil
	}
	return u.Queues.Share(p, group)
}

func (*unavailableShare) Describe(ctx context.Context) (share.Info, error) {
	<-ctx.Done()
	return share.Info{}, ctx.Err()
}

func TestDescribeQueueReturnsWhatIsKnown(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		mustTopic(x, x.l, "dlq.q", TopicConfig{})
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		produceTo(x, x.l, "t", 1, "a")
		require.NoError(x, x.worker("q", "t").Close())
		synctest.Wait()
		describeWithout := func(topic string) QueueInfo {
			defer func(all engine.Queues) { x.l.queues = all }(x.l.queues)
			x.l.queues = unavailableTopics{x.l.queues, []engine.Partition{x.partition(topic).at}}
			ctx, cancel := context.WithTimeout(x.ctx, time.Second)
			defer cancel()
			info, err := x.l.DescribeQueue(ctx, "q")
			require.ErrorIs(x, err, context.DeadlineExceeded)
			return info
		}
		info := describeWithout("dlq.q")
		require.Equal(x, []int64{1, -1}, []int64{info.Ready, info.DeadLetters})
		known := info.Partitions[1]
		info = describeWithout("t")
		require.Equal(x, []QueuePartitionInfo{{TopicPartition{Topic: "t"}, -1, unknownQueueCounts()}, known}, info.Partitions)
		require.Equal(x, QueueCounts{-1, -1, -1, -1, -1, known.Oldest}, info.QueueCounts)
		require.Zero(x, info.DeadLetters)
	})
}

func TestQueueInCheckpoint(t *testing.T) {
	inQueueTest(t, func(c *QueueConfig) { c.DeadLetterTopic = "dlq.later" }, func(x *queueTest) {
		x.produce(jobRecord("delayed", NotBefore(time.Now().Add(time.Minute))), jobRecord("finished"), jobRecord("dead"), jobRecord("running"), jobRecord("unread"))
		w := x.worker("q", "t")
		jobs := x.take(w, "finished", "dead", "running")
		require.NoError(x, w.Finish(x.ctx, Reject(nil), jobs[1]))
		require.NoError(x, x.l.Update(x.ctx, func(tx *Tx) error { return tx.Ack(jobs[0]) }))
		require.Equal(x, QueueCounts{Ready: 1, InFlight: 1, Delayed: 1, Dead: 1}, x.counts())
		mustTopic(x, x.l, "dlq.later", TopicConfig{})
		require.NoError(x, x.l.Checkpoint(x.ctx, "/backup"))

		x.change = func(c *Config) { c.Dir = "/backup" }
		x.restart()
		synctest.Wait()
		require.EqualValues(x, 1, x.end("dlq.later"), "the dead letter moves without a use of the queue")
		require.Equal(x, 2, x.take(x.worker("q", "t"), "running", "unread", "delayed")[0].Attempt)
	})
}

// The handler of a poison job cuts the power, while the other jobs commit their effects.
func TestQueueSurvivesJobsThatCrashTheProcess(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		mustTopic(x, x.l, "out", TopicConfig{})
		var rs []Record
		for i := range 40 {
			rs = append(rs, jobRecord(strconv.Itoa(i)))
		}
		x.produce(rs...)
		for crashes := 0; ; crashes++ {
			require.LessOrEqual(x, crashes, 2*5, "each poison job is lost five times")
			var durable atomic.Pointer[vfs.MemFS]
			stop := x.work(func(ctx context.Context, j *Job) error {
				if j.Offset%20 == 7 {
					durable.CompareAndSwap(nil, x.fs.CrashClone(vfs.CrashCloneCfg{}))
					return nil
				}
				return x.l.Update(ctx, func(tx *Tx) error { return errors.Join(tx.Ack(j), tx.Produce(Record{Topic: "out", Value: j.Value})) })
			})
			synctest.Wait()
			if stop(); durable.Load() == nil {
				break
			}
			x.fs = durable.Load()
			x.restart()
		}
		require.Equal(x, QueueCounts{}, x.counts())
		require.Equal(x, []Offset{38, 2}, []Offset{x.end("out"), x.end("dlq.q")})
		seen := map[string]bool{"7": true, "27": true}
		for _, r := range collect(x.T, mustJoin(x.T, x.l, "g", []string{"out"}), 38) {
			seen[string(r.Value)] = true
		}
		require.Len(x, seen, 40)
	})
}

// unavailableShare fails each request after a minute, until it is reachable.
type unavailableShare struct {
	share.Leader
	reachable atomic.Bool
}

func (u *unavailableShare) Exchange(ctx context.Context, r share.Request) (share.Result, error) {
	if u.reachable.Load() {
		return u.Leader.Exchange(ctx, r)
	}
	time.Sleep(time.Minute)
	return share.Result{}, errors.New("no leader")
}

func TestQueueUnavailablePartitionBlocksNoOther(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		w := x.worker("q", "t")
		down := &unavailableShare{Leader: w.sources[0].leader}
		w.sources[0].leader = down
		produceTo(x, x.l, "t", 0, "down")
		x.takeNothing(w, 90*time.Second)
		start := time.Now()
		produceTo(x, x.l, "t", 1, "up")
		x.take(w, "up")
		require.Zero(x, time.Since(start))
		down.reachable.Store(true)
		x.take(w, "down")
	})
}

// hangingRegistration keeps workers from adding partitions while it is set.
type hangingRegistration struct {
	engine.Queues
	atomic.Bool
}

func (h *hangingRegistration) EnableQueues(ctx context.Context) error {
	if h.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return h.Queues.EnableQueues(ctx)
}

func TestJobTimesOutWhilePartitionIsAdded(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		synctest.Wait()
		hanging := &hangingRegistration{Queues: x.l.queues}
		x.l.queues = hanging
		w := x.worker("q", "t", WithJobTimeout(5*time.Second))
		x.take(w, "a")
		hanging.Store(true)
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		time.Sleep(5 * time.Second)
		require.Equal(x, QueueCounts{Delayed: 1}, x.counts())

		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "a")...))
		hanging.Store(false)
		produceTo(x, x.l, "t", 1, "added")
		x.take(w, "added")
	})
}

func TestQueueWarnsOnlyOfLastingMoveFailure(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		var logged strings.Builder
		x.change = func(c *Config) { c.Logger = slog.New(slog.NewTextHandler(&logged, nil)) }
		x.restart()
		for group, missing := range map[string]time.Duration{"brief": time.Millisecond, "lasting": 10 * time.Second} {
			require.NoError(x, x.l.AlterQueue(x.ctx, group, func(c *QueueConfig) { c.DeadLetterTopic = "dlq.later-" + group }))
			mustTopic(x, x.l, group, TopicConfig{})
			produceTo(x, x.l, group, 0, "a")
			w := x.worker(group, group)
			require.NoError(x, w.Finish(x.ctx, Reject(nil), x.take(w, "a")...))
			time.Sleep(missing)
			mustTopic(x, x.l, "dlq.later-"+group, TopicConfig{})
			x.take(x.worker("reader", "dlq.later-"+group), "a")
		}
		require.NoError(x, x.l.Close())
		require.Contains(x, logged.String(), `moving dead letters failed; retrying" group=lasting`)
		require.NotContains(x, logged.String(), `moving dead letters failed; retrying" group=brief`)
	})
}
