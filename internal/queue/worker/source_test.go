package worker

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/raftmeta"
)

type defaultConfigs struct{ engine.Configs }

func (defaultConfigs) Configured(raftmeta.Resource) map[string]string { return nil }

type namingQueues struct{ engine.Queues }

func (namingQueues) NewWorkerID() string { return "w" }

func TestWorkReadsAheadWithinBudget(t *testing.T) {
	const size = 1 << 20
	large := make([]queue.Delivery, 2)
	large[0].Value, large[1].Value = make([]byte, size), make([]byte, size)
	set := NewSet(Options{Clock: base.SystemClock{}, Configs: defaultConfigs{}, Queues: namingQueues{}})
	for queues := 1; queues <= 4; queues++ {
		w := newWorker(set, strconv.Itoa(queues), 1, DefaultConfig())
		w.fn = func(context.Context, *Job) error { return nil }
		require.NoError(t, set.add(w))
		w.adjustAheadLocked(0, aheadRecordsMax, large)
		require.Equal(t, aheadBytesMax/queues/size, w.creditLocked())
	}
}

func TestWorkAcquiresAheadInBatches(t *testing.T) {
	set := NewSet(Options{Clock: base.SystemClock{}, Configs: defaultConfigs{}, Queues: namingQueues{}})
	w := newWorker(set, "q", 1, DefaultConfig())
	w.adjustAheadLocked(0, 10, nil)
	for ready, want := range map[int]int{0: 40, 19: 21, 20: 0, 39: 0} {
		w.ready = make([]*Job, ready)
		require.Equal(t, want, w.creditLocked(), "%d ready jobs", ready)
	}
	w.ready, w.sources = nil, make([]*source, 2)
	require.Equal(t, 20, w.creditLocked(), "with several partitions")
}

func TestHangingPartitionReleasesItsQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set := NewSet(Options{Clock: base.SystemClock{}, Configs: defaultConfigs{}, Queues: namingQueues{}})
		w := newWorker(set, "q", 1, DefaultConfig())
		hanging, healthy := &source{w: w, busy: true}, &source{w: w, busy: true} // so that they send nothing
		w.stopped, w.wanted, w.sources = t.Context(), 8, []*source{hanging, healthy}
		hanging.wake()
		healthy.wake()
		time.Sleep(quotaHoldMax + time.Millisecond)
		w.mu.Lock()
		defer w.mu.Unlock()
		require.Equal(t, 8, hanging.quota)
		require.Equal(t, 8, healthy.quota)
		hanging.settleLocked(nil, false)
		require.Zero(t, w.creditLocked(), "the quota returns only once")
		healthy.settleLocked(nil, false)
		require.Equal(t, 8, w.creditLocked())
	})
}
