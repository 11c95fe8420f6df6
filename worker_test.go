package leat

import (
	"context"
	"crypto/sha512"
	"encoding/base32"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/faultdisk"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/share"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// countedConfigs counts the reads of groups' configs.
type countedConfigs struct {
	engine.Configs
	reads atomic.Int64
}

func (c *countedConfigs) Configured(r raftmeta.Resource) map[string]string {
	c.reads.Add(1)
	return c.Configs.Configured(r)
}

func TestStartingQueueWakesNoOther(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		synctest.Wait()
		counted := &countedConfigs{Configs: x.l.configs}
		x.l.configs = counted
		var reads []int64
		for i := range 30 {
			counted.reads.Store(0)
			x.takeNothing(x.worker("q"+strconv.Itoa(i), "t"), time.Millisecond)
			reads = append(reads, counted.reads.Load())
		}
		require.Equal(x, reads[1], reads[29])
	})
}

func TestWorkReadsAheadWithinBudget(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		const size = 1 << 20
		large := make([]queue.Delivery, 2)
		large[0].Value, large[1].Value = make([]byte, size), make([]byte, size)
		for queues := 1; queues <= 4; queues++ {
			w, err := x.l.newWorker(x.ctx, strconv.Itoa(queues), []string{"t"}, nil, func(context.Context, *Job) error { return nil })
			require.NoError(x, err)
			w.mu.Lock()
			w.adjustAheadLocked(aheadRecordsMax, large)
			ahead := w.ahead
			w.mu.Unlock()
			require.Equal(x, aheadBytesMax/queues/size, ahead)
		}
	})
}

// A worker that a deletion has overlooked stops, and does not create the queue again.
func TestQueueDeletedUnderWorker(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		w := x.worker("q", "t")
		x.l.release(w)
		require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
		require.NoError(x, x.l.adopt(w))
		_, err := w.Take(x.ctx, 1)
		require.ErrorIs(x, err, ErrUnknownGroup)
	})
}

func TestQueueLockExpires(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		w := x.worker("q", "t")
		x.produce(jobRecord("a"))
		leader, start := w.sources[0].leader, time.Now()
		for _, m := range []queue.Member{{ID: "kafka"}, {ID: "dead worker", Embedded: true}} {
			res, err := leader.Exchange(x.ctx, share.Request{Request: queue.Request{Member: m, MaxRecords: 1}})
			require.NoError(x, err)
			require.Len(x, res.Deliveries, 1)
			x.produce(jobRecord("b"))
		}
		x.take(w, "b")
		for _, j := range x.take(w, "a", "b") {
			require.Equal(x, []any{2, 30 * time.Second}, []any{j.Attempt, time.Since(start)})
			require.Contains(x, j.LastError, "lock expired")
		}
		require.NoError(x, w.Close())

		causes := make(chan error, 3)
		stop := x.work(func(ctx context.Context, _ *Job) error {
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return nil
		})
		require.Equal(x, QueueCounts{InFlight: 3}, x.counts())
		require.NoError(x, leader.Alter(x.ctx, share.Change{Kind: share.Reset, Offset: 3}))
		require.ErrorIs(x, <-causes, ErrLockLost)
		stop()
	})
}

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
			x.l.queues = unavailableTopics{x.l.queues, []engine.Partition{x.partition(topic).entry.At}}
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

func TestDefaultDeadLetterTopicsDiffer(t *testing.T) {
	long, seen := strings.Repeat("x", catalog.TopicNameBytesMax), make(map[string]bool)
	for _, group := range []string{"a_b", "a/b", "a:b", long + "1", long + "2"} {
		name := defaultDeadLetterTopic(group)
		require.Regexp(t, `^dlq\.[\w-]{1,245}$`, name)
		require.False(t, seen[name], name)
		seen[name] = true
	}
	require.True(t, seen["dlq.a_b"])
}

func TestQueueDefaultsCompletePresetProperties(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		require.NoError(x, x.l.configs.AlterConfigured(x.ctx, groupResource("q"), func(map[string]string) (map[string]string, error) {
			return map[string]string{properties.ShareKeep: "false"}, nil
		}))
		x.worker("q", "t")
		c := x.l.queueConfig("q")
		require.Equal(x, []any{false, "earliest", "dlq.q"}, []any{c.Keep, c.Start, c.DeadLetterTopic})
	})
}

// slowShare delays the response with the first delivery.
type slowShare struct {
	share.Leader
	delay time.Duration
}

func (s *slowShare) Exchange(ctx context.Context, r share.Request) (share.Result, error) {
	res, err := s.Leader.Exchange(ctx, r)
	if len(res.Deliveries) > 0 {
		time.Sleep(s.delay)
		s.delay = 0
	}
	return res, err
}

func TestWorkerTakesNoExpiredJob(t *testing.T) {
	runQueueTest(t, (*queueTest).openCluster, func(c *QueueConfig) { c.LockDuration = time.Second }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t")
		w.sources[0].leader = &slowShare{w.sources[0].leader, 1200 * time.Millisecond}
		require.Equal(x, 2, x.take(w, "a")[0].Attempt)
	})
}

func TestWorkOutcomeWaitsForHold(t *testing.T) {
	inQueueTest(t, func(c *QueueConfig) { c.LockDuration = time.Second }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		holds, seen := make(chan int64, 2), make(chan string, 2)
		ctx, cancel := context.WithCancel(x.ctx)
		done := make(chan error)
		go func() {
			done <- x.l.Work(ctx, "q", []string{"t"}, func(ctx context.Context, j *Job) error {
				id, err := j.source.leader.Hold(ctx, j.source.w.member, queue.Owner{}, []queue.Ack{j.ack(queue.Accept)})
				holds <- id
				seen <- j.LastError
				return errors.Join(err, errors.New("failed"))
			})
		}()
		require.Empty(x, <-seen)
		time.Sleep(3 * time.Second)
		p := x.partition("t").entry.At
		require.NoError(x, x.l.store.AbortHolds([]store.ShareHold{{Share: p.Opened().Share("q"), ID: <-holds}}))
		x.l.shares.Settle(p.ID(), "q")
		require.Equal(x, "failed", <-seen)
		require.Zero(x, x.l.Metrics().Queues.Lost)
		cancel()
		require.ErrorIs(x, <-done, ErrLockLost, "the second outcome is not stored")
	})
}

func TestQueueAckInTransaction(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		mustTopic(x, x.l, "out", TopicConfig{})
		x.produce(jobRecord("with record"), jobRecord("alone"), jobRecord("aborted"), jobRecord("open"))
		w := x.worker("q", "t")
		jobs := x.take(w, "with record", "alone", "aborted", "open")
		emit := func(j *Job) error {
			return x.l.Update(x.ctx, func(tx *Tx) error {
				_ = tx.Ack(j, j) // ignoring the error must not store the record
				return tx.Produce(Record{Topic: "out"})
			})
		}
		require.NoError(x, emit(jobs[0]))
		require.ErrorIs(x, emit(jobs[0]), ErrLockLost)
		require.NoError(x, x.l.Update(x.ctx, func(tx *Tx) error { return tx.Ack(jobs[1]) }))
		mustTopic(x, x.l, "gone", TopicConfig{})
		require.ErrorIs(x, x.l.Update(x.ctx, func(tx *Tx) error {
			return errors.Join(tx.Ack(jobs[2]), tx.Produce(Record{Topic: "gone"}), x.l.DeleteTopic(x.ctx, "gone"))
		}), ErrTopicDeleted)
		require.NoError(x, w.Finish(x.ctx, Snooze(time.Second), jobs[2]), "the failed commit must leave no hold")
		_, err := jobs[3].source.leader.Hold(x.ctx, w.member, queue.Owner{}, []queue.Ack{jobs[3].ack(queue.Accept)})
		require.NoError(x, err)
		synctest.Wait()
		x.crash()

		w = x.worker("q", "t")
		x.take(w, "open", "aborted")
		x.takeNothing(w, time.Minute)
		require.EqualValues(x, 1, x.end("out"))
	})
}

func TestQueueAckInProcess(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		mustTopic(x, x.l, "replies", TopicConfig{})
		mustTopic(x, x.l, "out", TopicConfig{CleanupPolicy: Compact, Table: true})
		rows, err := x.l.Table(x.ctx, "out")
		require.NoError(x, err)
		x.produce(jobRecord("a"), jobRecord("b"), jobRecord("lost"))
		w, jobs := x.worker("q", "t"), make(map[string]*Job)
		for _, j := range x.take(w, "a", "b", "lost") {
			jobs[string(j.Value)] = j
		}
		// The worker does not know that it has lost this job, so only the commit can fail.
		lost := jobs["lost"]
		_, err = lost.source.leader.Exchange(x.ctx, share.Request{Request: queue.Request{Member: w.member}, Acks: []queue.Ack{lost.ack(queue.Return)}})
		require.NoError(x, err)
		produceTo(x, x.l, "replies", 0, "write", "a", "read", "b", "read", "lost", "read", "a")
		process := func() error {
			return x.l.Process(x.ctx, "p", []string{"replies"}, func(tx *Tx, r Record) (err error) {
				if j := jobs[string(r.Value)]; j != nil {
					_ = tx.Ack(j) // ignoring the error must not store the row
				} else if string(r.Value) == "read" {
					_, _, err = tx.Get(rows, r.Value)
				}
				return errors.Join(err, tx.Put(rows, r.Value, r.Value))
			}, StartAt(Earliest))
		}
		require.ErrorIs(x, process(), ErrLockLost)
		require.EqualValues(x, 5, x.end("out"), "the records before it are committed")
		require.Equal(x, QueueCounts{Ready: 1}, x.counts())
		delete(jobs, "lost")
		require.ErrorIs(x, process(), ErrLockLost, "a second acknowledgement")
		require.EqualValues(x, 7, x.end("out"))
		x.crash()
		require.Equal(x, QueueCounts{Ready: 1}, x.counts())
	})
}
