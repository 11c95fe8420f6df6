package queue

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// engineSpy observes and disturbs the calls for queues that a Log makes to its engine.
type engineSpy struct {
	engine.Engine
	configReads atomic.Int64
	// hangs keeps workers from adding partitions while it is set.
	hangs atomic.Bool
	// lags makes the coordinator list a topic for each queue that the Log does not know yet.
	lags atomic.Bool
	// late delays the next request to the coordinator, if that attaches remembered topics.
	late atomic.Bool
	// old makes the coordinator leave a queue's settings unchanged when it detaches a topic, as in version 0.4.
	old atomic.Bool

	mu sync.Mutex
	// wrap, unless it is nil, replaces the handles that Share returns.
	wrap func(engine.Partition, sharetype.Leader) sharetype.Leader
	// last is the latest request of a worker for records.
	last spiedRequest
	// opened is the latest handle of the queue "q".
	opened sharetype.Leader
}

// spiedRequest is the origin and destination of a request.
type spiedRequest struct {
	leader sharetype.Leader
	member queue.Member
}

func (e *engineSpy) observe(inner engine.Engine) engine.Engine {
	e.Engine = inner
	return e
}

func (e *engineSpy) Configured(r raftmeta.Resource) map[string]string {
	e.configReads.Add(1)
	return e.Engine.Configured(r)
}

func (e *engineSpy) EnableQueues(ctx context.Context) error {
	if e.hangs.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return e.Engine.EnableQueues(ctx)
}

func (e *engineSpy) Groups(here *coordinator.Coordinator) engine.Groups {
	if e.late.Swap(false) {
		return lateGroups{e.Engine.Groups(here)}
	}
	if e.old.Load() {
		return oldGroups{e.Engine.Groups(here), e}
	}
	if e.lags.Load() {
		return newerGroups{e.Engine.Groups(here)}
	}
	return e.Engine.Groups(here)
}

type oldGroups struct {
	engine.Groups
	configs engine.Configs
}

func (g oldGroups) DeleteShareOffsets(ctx context.Context, group string, topics []string, from coordinator.Origin) ([]coordinator.TopicResult, error) {
	r := raftmeta.Resource{Kind: raftmeta.ResourceGroup, Name: group}
	before := g.configs.Configured(r)
	results, err := g.Groups.DeleteShareOffsets(ctx, group, topics, from)
	if err != nil {
		return nil, err
	}
	return results, g.configs.AlterConfigured(ctx, r, func(map[string]string) (map[string]string, error) { return before, nil })
}

type newerGroups struct{ engine.Groups }

func (g newerGroups) ShareTopics(ctx context.Context, group string) ([]string, error) {
	names, err := g.Groups.ShareTopics(ctx, group)
	return append(names, "new"), err
}

func (e *engineSpy) Share(p engine.Partition, group string) (sharetype.Leader, error) {
	leader, err := e.Engine.Share(p, group)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if group == "q" {
		e.opened = leader
	}
	if e.wrap != nil {
		return e.wrap(p, leader), nil
	}
	return spiedShare{leader, e}, nil
}

// wrapShares replaces the handles that are created from now on, of one partition.
func (x *queueTest) wrapShares(topic string, partition int32, wrap func(sharetype.Leader) sharetype.Leader) {
	id, e := fixture.StoredPartition(x, x.l, topic, partition).ID(), x.engine
	e.setWrap(func(p engine.Partition, leader sharetype.Leader) sharetype.Leader {
		if p.ID() == id {
			return wrap(leader)
		}
		return leader
	})
}

func (e *engineSpy) setWrap(wrap func(engine.Partition, sharetype.Leader) sharetype.Leader) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.wrap = wrap
}

func (e *engineSpy) lastRequest() spiedRequest {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.last
}

type spiedShare struct {
	sharetype.Leader
	spy *engineSpy
}

func (s spiedShare) Exchange(ctx context.Context, r sharetype.Request) (sharetype.Result, error) {
	if r.MaxRecords > 0 {
		s.spy.mu.Lock()
		s.spy.last = spiedRequest{s.Leader, r.Member}
		s.spy.mu.Unlock()
	}
	return s.Leader.Exchange(ctx, r)
}

// leader returns the share partition of the queue "q" in the topic "t", which must have one partition.
func (x *queueTest) leader() sharetype.Leader {
	_, err := x.l.DescribeQueue(x.ctx, "q")
	require.NoError(x, err)
	x.engine.mu.Lock()
	defer x.engine.mu.Unlock()
	return x.engine.opened
}

// hold acknowledges a job of the last request as a transaction does, and leaves that transaction open.
func (x *queueTest) hold(j *leat.Job) (id int64, err error) {
	r := x.engine.lastRequest()
	return r.leader.Hold(x.ctx, r.member, queue.Owner{}, []queue.Ack{{First: j.Offset, Last: j.Offset, Type: queue.Accept}})
}

func TestStartingQueueWakesNoOther(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		var reads []int64
		for i := range 30 {
			x.engine.configReads.Store(0)
			x.takeNothing(x.worker("q"+strconv.Itoa(i), "t"), time.Millisecond)
			reads = append(reads, x.engine.configReads.Load())
		}
		require.Equal(x, reads[1], reads[29])
	})
}

// A worker that a deletion has overlooked stops, and does not create the queue again.
func TestQueueDeletedUnderWorker(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		w := x.worker("q", "t")
		require.NoError(x, x.leader().Alter(x.ctx, sharetype.Change{Kind: sharetype.Delete}))
		_, err := w.Take(x.ctx, 1)
		require.ErrorIs(x, err, leat.ErrUnknownGroup)
	})
}

func TestQueueLockExpires(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		w := x.worker("q", "t")
		x.produce(jobRecord("a"))
		leader, start := x.leader(), time.Now()
		for _, m := range []queue.Member{{ID: "kafka"}, {ID: "dead worker", Embedded: true}} {
			res, err := leader.Exchange(x.ctx, sharetype.Request{Request: queue.Request{Member: m, MaxRecords: 1}})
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
		stop := x.work(func(ctx context.Context, _ *leat.Job) error {
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return nil
		})
		require.Equal(x, leat.QueueCounts{InFlight: 3}, x.counts())
		require.NoError(x, leader.Alter(x.ctx, sharetype.Change{Kind: sharetype.Reset, Offset: 3}))
		require.ErrorIs(x, <-causes, leat.ErrLockLost)
		stop()
	})
}

// The queue loads although a block in the middle of its copies is corrupt.
func TestDeleteQueueWithCorruptCopies(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		var disk *faultdisk.Disk
		if x.cluster == nil {
			disk = x.onFaultDisk(leat.Hooks{})
		}
		p, err := x.l.NewProducer(leat.WithCompression(leat.Zstd)) // only the copies have the values as they are
		require.NoError(x, err)
		var rs []leat.Record
		for i := range 600 {
			rs = append(rs, jobRecord(unrepeated(i), leat.NotBefore(time.Now().Add(time.Hour))))
		}
		_, err = p.ProduceSync(x.ctx, append(rs, jobRecord("a"))...)
		require.NoError(x, errors.Join(err, p.Close()))
		w := x.worker("q", "t")
		x.take(w, "a")
		require.NoError(x, w.Close())
		x.loseState(disk, []byte(unrepeated(300)[20:36]), func() {
			require.Equal(x, leat.QueueCounts{Ready: 1, Delayed: 600}, x.counts())
			require.ErrorIs(x, x.leader().Alter(x.ctx, sharetype.Change{Kind: sharetype.Reset}), leat.ErrCorrupt)
		})
		require.NoError(x, x.l.DeleteQueue(x.ctx, "q"))
		x.settle()
		x.take(x.worker("q", "t"), "a")
	})
}

// unavailableShare fails each request after a minute, until it is reachable.
type unavailableShare struct {
	sharetype.Leader
	reachable atomic.Bool
}

func (*unavailableShare) Describe(ctx context.Context) (sharetype.Info, error) {
	<-ctx.Done()
	return sharetype.Info{}, ctx.Err()
}

func (u *unavailableShare) Exchange(ctx context.Context, r sharetype.Request) (sharetype.Result, error) {
	if u.reachable.Load() {
		return u.Leader.Exchange(ctx, r)
	}
	time.Sleep(time.Minute)
	return sharetype.Result{}, errors.New("no leader")
}

func TestDescribeQueueReturnsWhatIsKnown(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "dlq.q", leat.TopicConfig{})
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		fixture.Produce(x, x.l, "t", 1, "a")
		require.NoError(x, x.worker("q", "t").Close())
		synctest.Wait()
		describeWithout := func(topic string) leat.QueueInfo {
			x.wrapShares(topic, 0, func(sharetype.Leader) sharetype.Leader { return new(unavailableShare) })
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
		unknown := leat.QueueCounts{Ready: -1, InFlight: -1, Delayed: -1, Blocked: -1, Dead: -1}
		require.Equal(x, []leat.QueuePartitionInfo{{TopicPartition: leat.TopicPartition{Topic: "t"}, Start: -1, QueueCounts: unknown}, known}, info.Partitions)
		unknown.Oldest = known.Oldest
		require.Equal(x, unknown, info.QueueCounts)
		require.Zero(x, info.DeadLetters)
	})
}

func TestQueueUnavailablePartitionBlocksNoOther(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		down := new(unavailableShare)
		x.wrapShares("t", 0, func(leader sharetype.Leader) sharetype.Leader {
			down.Leader = leader
			return down
		})
		w := x.worker("q", "t")
		fixture.Produce(x, x.l, "t", 0, "down")
		x.takeNothing(w, 90*time.Second)
		start := time.Now()
		fixture.Produce(x, x.l, "t", 1, "up")
		x.take(w, "up")
		require.Zero(x, time.Since(start))
		down.reachable.Store(true)
		x.take(w, "down")
	})
}

func TestJobTimesOutWhilePartitionIsAdded(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.produce(jobRecord("a"))
		w := x.worker("q", "t", leat.WithJobTimeout(5*time.Second))
		x.take(w, "a")
		x.engine.hangs.Store(true)
		require.NoError(x, x.l.AddPartitions(x.ctx, "t", 2))
		time.Sleep(5 * time.Second)
		require.Equal(x, leat.QueueCounts{Delayed: 1}, x.counts())

		require.NoError(x, w.Finish(x.ctx, nil, x.take(w, "a")...))
		x.engine.hangs.Store(false)
		fixture.Produce(x, x.l, "t", 1, "added")
		x.take(w, "added")
	})
}

func TestQueueDefaultsCompletePresetProperties(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		require.NoError(x, x.engine.AlterConfigured(x.ctx, groupconfig.Resource("q"), func(map[string]string) (map[string]string, error) {
			return map[string]string{properties.ShareKeep: "false"}, nil
		}))
		x.worker("q", "t")
		c := queueadmin.ReadConfig(x.engine, "q")
		require.Equal(x, []any{false, "earliest", "dlq.q"}, []any{c.Keep, c.Start, c.DeadLetterTopic})
	})
}

// slowShare delays the response with the first delivery.
type slowShare struct {
	sharetype.Leader
	delay *time.Duration // shared, because a server gets a handle for each request
}

func (s *slowShare) Exchange(ctx context.Context, r sharetype.Request) (sharetype.Result, error) {
	res, err := s.Leader.Exchange(ctx, r)
	if len(res.Deliveries) > 0 {
		time.Sleep(*s.delay)
		*s.delay = 0
	}
	return res, err
}

func TestWorkerTakesNoExpiredJob(t *testing.T) {
	runQueueTest(t, (*queueTest).openCluster, func(c *leat.QueueConfig) { c.LockDuration = time.Second }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		delay := 1200 * time.Millisecond
		x.engine.setWrap(func(_ engine.Partition, leader sharetype.Leader) sharetype.Leader {
			return &slowShare{leader, &delay}
		})
		w := x.worker("q", "t")
		require.Equal(x, 2, x.take(w, "a")[0].Attempt)
	})
}

func TestWorkOutcomeWaitsForHold(t *testing.T) {
	inQueueTest(t, func(c *leat.QueueConfig) { c.LockDuration = time.Second }, func(x *queueTest) {
		x.produce(jobRecord("a"))
		holds, seen := make(chan int64, 2), make(chan string, 2)
		ctx, cancel := context.WithCancel(x.ctx)
		done := make(chan error)
		go func() {
			done <- x.l.Work(ctx, "q", []string{"t"}, func(_ context.Context, j *leat.Job) error {
				id, err := x.hold(j)
				holds <- id
				seen <- j.LastError
				return errors.Join(err, errors.New("failed"))
			})
		}()
		require.Empty(x, <-seen)
		time.Sleep(3 * time.Second)
		p := fixture.StoredPartition(x, x.l, "t", 0)
		require.NoError(x, fixture.Store(x.l).AbortHolds([]storetype.ShareHold{p.Share("q").Hold(<-holds)}))
		require.Equal(x, "failed", <-seen)
		require.Zero(x, fixture.Server(x.l).Metrics().Queues.Lost)
		cancel()
		require.ErrorIs(x, <-done, leat.ErrLockLost, "the second outcome is not stored")
	})
}

func TestQueueAckInTransaction(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "out", leat.TopicConfig{})
		x.produce(jobRecord("with record"), jobRecord("alone"), jobRecord("aborted"), jobRecord("open"))
		w := x.worker("q", "t")
		jobs := x.take(w, "with record", "alone", "aborted", "open")
		emit := func(j *leat.Job) error {
			return x.l.Update(x.ctx, func(tx *leat.Tx) error {
				_ = tx.Ack(j, j) // ignoring the error must not store the record
				return tx.Produce(leat.Record{Topic: "out"})
			})
		}
		require.NoError(x, emit(jobs[0]))
		require.ErrorIs(x, emit(jobs[0]), leat.ErrLockLost)
		require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Ack(jobs[1]) }))
		fixture.CreateTopic(x, x.l, "gone", leat.TopicConfig{})
		require.ErrorIs(x, x.l.Update(x.ctx, func(tx *leat.Tx) error {
			return errors.Join(tx.Ack(jobs[2]), tx.Produce(leat.Record{Topic: "gone"}), x.l.DeleteTopic(x.ctx, "gone"))
		}), leat.ErrTopicDeleted)
		require.NoError(x, w.Finish(x.ctx, leat.Snooze(time.Second), jobs[2]), "the failed commit must leave no hold")
		_, err := x.hold(jobs[3])
		require.NoError(x, err)
		synctest.Wait()
		x.crash()

		w = x.worker("q", "t")
		if fixture.Dialed() { // the lock outlasts the restart
			x.take(w, "aborted", "open")
		} else {
			x.take(w, "open", "aborted")
		}
		x.takeNothing(w, time.Minute)
		require.EqualValues(x, 1, x.end("out"))
	})
}

func TestQueueAckInProcess(t *testing.T) {
	onBothEnginesInSoak(t, nil, func(x *queueTest) {
		fixture.CreateTopic(x, x.l, "replies", leat.TopicConfig{})
		fixture.CreateTopic(x, x.l, "out", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
		rows, err := x.l.Table(x.ctx, "out")
		require.NoError(x, err)
		x.produce(jobRecord("a"), jobRecord("b"), jobRecord("lost"))
		w, jobs := x.worker("q", "t"), make(map[string]*leat.Job)
		for _, j := range x.take(w, "a", "b", "lost") {
			jobs[string(j.Value)] = j
		}
		// The worker does not know that it has lost this job, so only the commit can fail.
		lost, r := jobs["lost"].Offset, x.engine.lastRequest()
		_, err = r.leader.Exchange(x.ctx, sharetype.Request{Request: queue.Request{Member: r.member}, Acks: []queue.Ack{{First: lost, Last: lost, Type: queue.Return}}})
		require.NoError(x, err)
		fixture.Produce(x, x.l, "replies", 0, "write", "a", "read", "b", "read", "lost", "read", "a")
		process := func() error {
			return x.l.Process(x.ctx, "p", []string{"replies"}, func(tx *leat.Tx, r leat.Record) (err error) {
				if j := jobs[string(r.Value)]; j != nil {
					_ = tx.Ack(j) // ignoring the error must not store the row
				} else if string(r.Value) == "read" {
					_, _, err = tx.Get(rows, r.Value)
				}
				return errors.Join(err, tx.Put(rows, r.Value, r.Value))
			}, leat.StartAt(leat.Earliest))
		}
		require.ErrorIs(x, process(), leat.ErrLockLost)
		require.EqualValues(x, 5, x.end("out"), "the records before it are committed")
		require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
		delete(jobs, "lost")
		require.ErrorIs(x, process(), leat.ErrLockLost, "a second acknowledgement")
		require.EqualValues(x, 7, x.end("out"))
		x.crash()
		require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
	})
}
