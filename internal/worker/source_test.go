package worker

import (
	"context"
	"strconv"
	"testing"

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
		w.adjustAheadLocked(aheadRecordsMax, large)
		require.Equal(t, aheadBytesMax/queues/size, w.creditLocked())
	}
}

func TestWorkAcquiresAheadInBatches(t *testing.T) {
	set := NewSet(Options{Clock: base.SystemClock{}, Configs: defaultConfigs{}, Queues: namingQueues{}})
	w := newWorker(set, "q", 1, DefaultConfig())
	w.adjustAheadLocked(10, nil)
	for ready, want := range map[int]int{0: 40, 19: 21, 20: 0, 39: 0} {
		w.ready = make([]*Job, ready)
		require.Equal(t, want, w.creditLocked(), "%d ready jobs", ready)
	}
	w.ready, w.sources = nil, make([]*source, 2)
	require.Equal(t, 20, w.creditLocked(), "with several partitions")
}
