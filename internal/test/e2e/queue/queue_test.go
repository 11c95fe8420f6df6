package queue

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// queueTest is a Log in a bubble, with the topic "t" and the queue "q".
type queueTest struct {
	*testing.T
	ctx context.Context
	fs  *vfs.MemFS
	l   *leat.Log
	// change, if not nil, changes the Config of each Open.
	change func(*leat.Config)

	engine  *engineSpy    // of l
	cluster *queueCluster // nil for a standalone Log
}

func inQueueTest(t *testing.T, alter func(*leat.QueueConfig), fn func(x *queueTest)) {
	runQueueTest(t, (*queueTest).open, alter, fn)
}

func runQueueTest(t *testing.T, open func(*queueTest), alter func(*leat.QueueConfig), fn func(x *queueTest)) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
		defer cancel()
		x := &queueTest{T: t, ctx: ctx, fs: vfs.NewCrashableMem()}
		open(x)
		if x.cluster == nil {
			fixture.CreateTopic(t, x.l, "t", leat.TopicConfig{})
		}
		if alter != nil {
			require.NoError(t, x.l.AlterQueue(ctx, "q", alter))
		}
		fn(x)
	})
}

func (x *queueTest) open() {
	x.engine = new(engineSpy)
	cfg := seam.With(leat.Config{Logger: slog.New(slog.DiscardHandler), Groups: leat.GroupsConfig{OffsetsPartitions: 1}}, seam.Machine{FS: x.fs, WrapEngine: x.engine.observe})
	if x.change != nil {
		x.change(&cfg)
	}
	x.l = fixture.Open(x, cfg)
}

func (x *queueTest) restart() {
	require.NoError(x, x.l.Close())
	x.open()
}

// crash continues with what is durable.
func (x *queueTest) crash() {
	if x.cluster != nil {
		x.crashNode()
		return
	}
	x.fs = x.fs.CrashClone(vfs.CrashCloneCfg{})
	require.NoError(x, x.l.Close())
	x.open()
}

// awaitDialedLocks waits until the locks of a dialed worker have expired, since a restart of its server does not end them.
func (x *queueTest) awaitDialedLocks() {
	if fixture.Dialed() {
		time.Sleep(queueadmin.ReadConfig(x.engine, "q").LockDuration + 5*time.Second)
	}
}

func (x *queueTest) produce(rs ...leat.Record) {
	x.Helper()
	if x.cluster != nil {
		x.produceWithoutMarkers(rs)
		return
	}
	require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Produce(rs...) }))
}

func jobRecord(value string, headers ...leat.Header) leat.Record {
	return leat.Record{Topic: "t", Value: []byte(value), Headers: headers}
}

func (x *queueTest) worker(group, topic string, opts ...leat.WorkOption) *leat.Worker {
	x.Helper()
	w, err := x.l.NewWorker(x.ctx, group, []string{topic}, opts...)
	require.NoError(x, err)
	return w
}

func (x *queueTest) take(w *leat.Worker, values ...string) (jobs []*leat.Job) {
	x.Helper()
	var got []string
	for len(jobs) < len(values) {
		more, err := w.Take(x.ctx, len(values)-len(jobs))
		require.NoError(x, err)
		for _, j := range more {
			jobs, got = append(jobs, j), append(got, string(j.Value))
		}
	}
	require.Equal(x, values, got)
	return jobs
}

func (x *queueTest) takeNothing(w *leat.Worker, d time.Duration) {
	x.Helper()
	ctx, cancel := context.WithTimeout(x.ctx, d)
	defer cancel()
	_, err := w.Take(ctx, 1)
	require.ErrorIs(x, err, context.DeadlineExceeded)
}

func (x *queueTest) counts() leat.QueueCounts {
	x.Helper()
	x.settle()
	info, err := x.l.DescribeQueue(x.ctx, "q")
	require.NoError(x, err)
	info.Oldest = time.Time{}
	return info.QueueCounts
}

func (x *queueTest) partition(topic string) *leat.Partition {
	return fixture.Partition(x, x.l, topic, 0)
}

// end returns the end offset of a topic, as if transactions had no markers.
func (x *queueTest) end(topic string) leat.Offset {
	if x.cluster != nil {
		return x.countRecords(topic)
	}
	info, err := x.partition(topic).Info(x.ctx)
	require.NoError(x, err)
	return info.HighWatermark
}

// work runs Work until the returned function is called.
func (x *queueTest) work(fn func(context.Context, *leat.Job) error, opts ...leat.WorkOption) (stop func()) {
	ctx, cancel := context.WithCancel(x.ctx)
	done := make(chan error, 1)
	go func() { done <- x.l.Work(ctx, "q", []string{"t"}, fn, opts...) }()
	return func() {
		cancel()
		require.Equal(x, context.Canceled, <-done)
	}
}
