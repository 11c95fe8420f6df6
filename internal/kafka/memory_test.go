package kafka

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// slowSink is a connection whose writes block until take is called.
type slowSink struct {
	sink
	writes chan struct{} // signaled on the first write
	read   chan struct{} // closed by take, which is idempotent
	take   func()
}

func newSlowSink() slowSink {
	read := make(chan struct{})
	return slowSink{writes: make(chan struct{}, 1), read: read, take: sync.OnceFunc(func() { close(read) })}
}

func (s slowSink) Write(b []byte) (int, error) {
	select {
	case s.writes <- struct{}{}:
	default:
	}
	<-s.read
	return len(b), nil
}

// storeBatch stores a batch, bypassing the listener's limits.
func (n *fakeNode) storeBatch(t testing.TB, topic *fakeTopic, partition int32, size int) (stored int64) {
	t.Helper()
	batch := testBatch(t, 1, size)
	h, err := recordbatch.ParseHeader(batch)
	require.NoError(t, err)
	a := &storetype.Append{Partition: topic.parts[partition].replicas[n.id].Partition, Batch: batch, Header: h}
	require.NoError(t, n.store.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
	require.NoError(t, a.Err)
	return int64(len(batch))
}

// A first batch is returned whole regardless of the client's limit, and counts against the budget
// until it is read. A Fetch without memory for it waits. A batch larger than the whole budget is
// served alone.
func TestFetchMemory(t *testing.T) {
	const limit = 256 << 10
	fc := newFakeCluster(t, Limits{RequestBytes: limit, FetchBytes: limit, MemoryBytes: limit})
	topic := fc.addTopic(t, "t", 2, 1)
	node := fc.nodes[0]
	server := node.server
	size := node.storeBatch(t, topic, 0, 150<<10)
	require.Greater(t, node.storeBatch(t, topic, 1, 2*limit), int64(limit))
	addr := newBudget(server.limits.MemoryBytesPerAddr)
	var sinks []slowSink
	defer func() { // do not hang if the test fails
		for _, s := range sinks {
			s.take()
		}
	}()
	fetch := func(partition int32) slowSink {
		s := newSlowSink()
		sinks = append(sinks, s)
		c := newConn(server, s, "slow")
		c.requests, c.responses = budgetShare{newBudget(limit), server.requests}, budgetShare{addr, server.responses}
		req := fetchRequest(12, topic, partition)
		req.MaxBytes = 0
		ended := make(chan error, 1)
		go func() { ended <- c.handle(frame{bytes: kafkatest.Frame(req)[4:]}) }()
		t.Cleanup(func() { require.NoError(t, <-ended) })
		return s
	}
	waits := func() bool {
		return addr.waiting.Load() == 1
	}
	first := fetch(0)
	<-first.writes
	require.Equal(t, size, server.responses.used())
	second := fetch(0)
	require.Eventually(t, waits, 20*time.Second, time.Millisecond, "no memory for a second response")
	require.Equal(t, size, server.responses.used())
	first.take()
	<-second.writes
	require.Equal(t, size, server.responses.used())
	large := fetch(1)
	require.Eventually(t, waits, 20*time.Second, time.Millisecond, "the oversized batch is served alone")
	second.take()
	<-large.writes
	require.EqualValues(t, limit, server.responses.used())
	large.take()
}

// A Produce request counts against the budget until its response, which aliases it, is read.
func TestProduceMemory(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 1)
	server := fc.nodes[0].server
	s := newSlowSink()
	defer s.take()
	c := newConn(server, s, "slow")
	c.requests, c.responses = budgetShare{newBudget(1 << 20), server.requests}, budgetShare{newBudget(1 << 20), server.responses}
	f := frame{bytes: kafkatest.Frame(produceRequest(12, topic, 0, testBatch(t, 1, 100)))[4:], held: 1000}
	require.True(t, c.requests.try(f.held))
	require.NoError(t, c.handle(f))
	<-s.writes
	require.GreaterOrEqual(t, server.requests.used(), f.held)
	s.take()
	c.wg.Wait()
	require.Zero(t, server.requests.used())
}

// Responses that wait for memory hold none, regardless of their number.
func TestResponsesWaitWithoutMemory(t *testing.T) {
	const limit, clients = 3 << 19, 40
	fc := newFakeCluster(t, Limits{RequestBytes: limit, FetchBytes: limit, MemoryBytes: limit})
	fc.addTopic(t, "t", 1, 1).props["large"] = strings.Repeat("x", 1<<20)
	server := fc.nodes[0].server
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version = 4
	r := kmsg.NewDescribeConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeTopic, "t"
	req.Resources = append(req.Resources, r)
	addr, s, ended := newBudget(limit), newSlowSink(), make(chan error, clients)
	heap := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	defer s.take()
	before := heap()
	for range clients {
		c := newConn(server, s, "slow")
		c.requests, c.responses = budgetShare{newBudget(limit), server.requests}, budgetShare{addr, server.responses}
		go func() { ended <- c.handle(frame{bytes: kafkatest.Frame(req)[4:]}) }()
	}
	require.Eventually(t, func() bool {
		return addr.waiting.Load() == clients-1
	}, 20*time.Second, time.Millisecond)
	require.Less(t, heap(), before+clients<<20/2)
	s.take()
	for range clients {
		require.NoError(t, <-ended)
	}
}

// locateHook is a topic that calls a hook on each Locate.
type locateHook struct {
	nodeTopic
	locate func()
}

func (t locateHook) Locate(partition int32) (kafkatype.Location, error) {
	t.locate()
	return t.nodeTopic.Locate(partition)
}

// A Fetch that waits for more data does not hold the available batches in the meantime.
func TestFetchWaitsWithoutMemory(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 1, 1)
	node := fc.nodes[0]
	node.storeBatch(t, topic, 0, 100<<10)
	c := newConn(node.server, sink{}, "waits")
	c.responses = budgetShare{newBudget(node.server.limits.MemoryBytesPerAddr), node.server.responses}
	f := &fetcher{conn: c, version: 12, limit: 1 << 20, leases: []lease{{from: &node.server.memory}}}
	looks := 0
	f.parts = []fetched{{number: 0, maxBytes: 1 << 20, epoch: noEpoch, topic: locateHook{nodeTopic{node, topic}, func() {
		// Locate is called before the first read, when the wait starts, and after the wakeup.
		if looks++; looks > 1 && (f.parts[0].fetch.Batches != nil || f.leasedBytes() > 0) {
			t.Errorf("lookup %d: waited with %d batches and %d leased bytes", looks, len(f.parts[0].fetch.Batches), f.leasedBytes())
		}
		if looks == 3 {
			node.storeBatch(t, topic, 0, 100<<10)
		}
	}}}}
	f.locate(&f.parts[0])
	replica, ended := topic.parts[0].replicas[1], make(chan error, 1)
	var held int64
	go func() {
		var err error
		held, err = f.await(250<<10, time.Minute)
		ended <- err
	}()
	require.Eventually(t, func() bool {
		replica.mu.Lock()
		defer replica.mu.Unlock()
		return len(replica.watchers) == 1
	}, 20*time.Second, time.Millisecond)
	node.storeBatch(t, topic, 0, 100<<10)
	require.NoError(t, <-ended)
	require.GreaterOrEqual(t, looks, 3)
	require.Len(t, f.parts[0].fetch.Batches, 3)
	c.responses.release(held)
}

func TestBudgetIsFIFO(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget(10)
		require.True(t, b.try(8))
		require.False(t, b.try(3))
		var order []string
		var mu sync.Mutex
		wait := func(name string, n int64) {
			go func() {
				got, err := b.acquire(context.Background(), n)
				if err != nil {
					t.Error(err)
				}
				mu.Lock()
				order = append(order, name)
				mu.Unlock()
				time.Sleep(time.Second)
				b.release(got)
			}()
			synctest.Wait()
		}
		got := func() []string {
			mu.Lock()
			defer mu.Unlock()
			return slices.Clone(order)
		}
		wait("large", 100) // capped at the total
		wait("small", 1)   // would fit, but waits in FIFO order
		require.False(t, b.try(1))
		require.Empty(t, got())
		b.release(8)
		time.Sleep(500 * time.Millisecond)
		synctest.Wait()
		require.Equal(t, []string{"large"}, got())
		time.Sleep(time.Second)
		synctest.Wait()
		require.Equal(t, []string{"large", "small"}, got())
		time.Sleep(time.Second)
		synctest.Wait()
		require.True(t, b.try(10))
	})
}

func TestBudgetCanceledWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBudget(10)
		require.True(t, b.try(6))
		cause := errors.New("closed")
		ctx, cancel := context.WithCancelCause(context.Background())
		failed := make(chan error, 1)
		go func() {
			_, err := b.acquire(ctx, 10)
			failed <- err
		}()
		synctest.Wait()
		behind := make(chan struct{})
		go func() {
			_, err := b.acquire(context.Background(), 4)
			if err != nil {
				t.Error(err)
			}
			close(behind)
		}()
		synctest.Wait()
		cancel(cause)
		require.ErrorIs(t, <-failed, cause)
		<-behind // the next waiter proceeds
		b.release(10)
		require.True(t, b.try(10))
	})
}

func TestLease(t *testing.T) {
	var l bufpool.Pool
	borrowed := lease{from: &l}
	seen := make(map[*byte]bool)
	for _, n := range []int{1, 16 << 10, 16<<10 + 1, 1 << 20, 1<<20 + 1, 5 << 20} {
		b := borrowed.alloc(n)
		require.Len(t, b, n)
		require.False(t, seen[&b[0]], "leased buffers do not overlap")
		seen[&b[0]] = true
	}
	borrowed.release()
	require.Empty(t, borrowed.buffers)
	borrowed.release() // a second release is a no-op
	a, b := borrowed.alloc(100<<10), borrowed.alloc(100<<10)
	require.NotSame(t, &a[0], &b[0])
}

// Small allocations share a buffer, and releasing some buffers leaves the others intact.
func TestLeaseSmallAllocations(t *testing.T) {
	var l bufpool.Pool
	borrowed := lease{from: &l}
	first := borrowed.alloc(100)
	for range 100 {
		copy(borrowed.alloc(100), "other")
	}
	require.Equal(t, pooledBytesMin, borrowed.bytes)
	require.Len(t, append(first, 1), 101)
	copy(first, "mine")
	mark := len(borrowed.buffers)
	borrowed.alloc(pooledBytesMin - 1)
	borrowed.alloc(1 << 20)
	borrowed.cut(mark)
	require.Equal(t, pooledBytesMin, borrowed.bytes)
	copy(borrowed.alloc(100), "other")
	require.Equal(t, "mine", string(first[:4]))
	borrowed.release()
	require.Zero(t, borrowed.bytes)
}
