package share

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

type testBackend struct{ store.Share }

func (testBackend) Recover() (bool, error) { return false, nil }

// managerTest is a Manager in a bubble.
type managerTest struct {
	*testing.T
	store *store.Store
	m     *Manager
}

var worker = queue.Member{ID: "w", Embedded: true}

func inManagerTest(t *testing.T, budgetBytes int, fn func(x *managerTest)) {
	synctest.Test(t, func(t *testing.T) {
		s, err := store.Open(db.Options{Dir: "d", FS: db.NewMemFS()})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()
		m := NewManager(Options{Clock: base.SystemClock{}, Logger: slog.New(slog.DiscardHandler), Labels: new(goroutine.NewLabels("d")),
			Compacts:   func(string) bool { return false },
			HasStreams: func(string) bool { return false },
			Config: func(string) (sharetype.Config, <-chan struct{}) {
				return sharetype.Config{Config: queue.Config{DeliveryLimit: 5, MaxLocks: 10_000, LockMillis: 30_000}}, nil
			}})
		m.readAhead.limit = budgetBytes
		fn(&managerTest{t, s, m})
		m.Close()
		require.Zero(t, m.readAhead.bytes)
		require.Zero(t, m.readAhead.slots)
	})
}

func valueAt(offset base.Offset) string { return fmt.Sprintf("job %40d", offset) }

// queueOf returns a share partition with one compressed batch.
func (x *managerTest) queueOf(id base.PartitionID, records int) *Local {
	p, err := x.store.Partition(id)
	require.NoError(x, err)
	x.appendBatch(p, records)
	l := x.m.Local(Replica{Group: "g", Records: p, Backend: testBackend{p.Share("g")}})
	require.NoError(x, l.Alter(x.Context(), sharetype.Change{Kind: sharetype.Create}))
	return l
}

func (x *managerTest) appendBatch(p *store.Partition, records int) {
	values := make([]string, records)
	for i := range values {
		values[i] = valueAt(p.HighWatermark() + base.Offset(i))
	}
	a := &storetype.Append{Partition: p, Batch: batchtest.OfValues(x, recordbatch.FinishOptions{Codec: recordbatch.Snappy, ProducerID: -1}, 1, values...)}
	var err error
	a.Header, err = recordbatch.ParseHeader(a.Batch)
	require.NoError(x, err)
	require.NoError(x, x.store.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
	require.NoError(x, a.Err)
}

func (x *managerTest) exchange(l *Local, records int, acks ...queue.Ack) []queue.Delivery {
	res, err := l.Exchange(x.Context(), sharetype.Request{Request: queue.Request{Member: worker, MaxRecords: records}, Acks: acks, Independent: true})
	require.NoError(x, err)
	require.NoError(x, res.ReadErr)
	require.Nil(x, res.AckErrs)
	for _, d := range res.Deliveries {
		require.Equal(x, valueAt(d.Offset), string(d.Value))
	}
	return res.Deliveries
}

func (x *managerTest) readAhead() (bytes, windows int) {
	a := x.m.readAhead
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.bytes, a.filled.Len()
}

func TestPartitionsShareReadAhead(t *testing.T) {
	const partitions, records, step, budget = 20, 1000, 10, 512 << 10
	inManagerTest(t, budget, func(x *managerTest) {
		var all []*Local
		for id := range base.PartitionID(partitions) {
			all = append(all, x.queueOf(id+1, records))
		}
		for next := base.Offset(0); next < records; next += step {
			for _, l := range all {
				got := x.exchange(l, step)
				require.Len(x, got, step)
				require.Equal(x, next, got[0].Offset)
				bytes, _ := x.readAhead()
				require.LessOrEqual(x, bytes, budget)
			}
		}
		require.Less(x, x.store.Metrics().TailHits, int64(partitions*records/step/3), "most requests find their records decoded")
	})
}

func TestNextRecordsAreDecodedBetweenRequests(t *testing.T) {
	const batches, records, step = 4, 6000, 1500 // each batch fills a window
	inManagerTest(t, readAheadBytes, func(x *managerTest) {
		l := x.queueOf(1, records)
		for range batches - 1 {
			x.appendBatch(l.Records, records)
		}
		var acks []queue.Ack
		for next := base.Offset(step); next < batches*records; next += step {
			require.Len(x, x.exchange(l, step, acks...), step)
			acks = []queue.Ack{{First: next - step, Last: next - 1, Type: queue.Accept}}
			synctest.Wait()
			log := x.m.partitions[1]["g"].log.slots[:]
			for _, offset := range []base.Offset{next, next + step - 1} {
				has := func(w *window) bool { return w != nil && w.from <= offset && offset < w.to }
				require.True(x, has(log[0].window.Load()) || has(log[1].window.Load()), "offset %d", offset)
			}
		}
	})
}

// A window that is smaller than a record still has one, and a released record is found outside of it.
func TestReadAheadSmallerThanRecord(t *testing.T) {
	inManagerTest(t, 1, func(x *managerTest) {
		l := x.queueOf(1, 10)
		require.Len(x, x.exchange(l, 10), 10)
		again := x.exchange(l, 10, queue.Ack{First: 7, Last: 7, Type: queue.Return}, queue.Ack{First: 2, Last: 3, Type: queue.Return})
		require.Len(x, again, 3)
	})
}

func TestDescribeRetainsNoRecords(t *testing.T) {
	inManagerTest(t, readAheadBytes, func(x *managerTest) {
		info, err := x.queueOf(1, 100).Describe(x.Context())
		require.NoError(x, err)
		require.Equal(x, []int64{100, 1}, []int64{info.UnreadRecords, info.Since})
		_, windows := x.readAhead()
		require.Zero(x, windows)
	})
}

func TestJobsKeepNoWindowInMemory(t *testing.T) {
	inManagerTest(t, readAheadBytes, func(x *managerTest) {
		job := x.exchange(x.queueOf(1, 100), 1)[0]
		synctest.Wait()
		w := x.m.partitions[1]["g"].log.find(0)
		require.NotSame(x, &w.records[0].Value[0], &job.Value[0])
	})
}

func TestWriteWakesMembersOnlyForRecords(t *testing.T) {
	inManagerTest(t, readAheadBytes, func(x *managerTest) {
		l := x.queueOf(1, 2)
		x.exchange(l, 2)
		woken := make(chan struct{}, 1)
		_, err := l.Exchange(x.Context(), sharetype.Request{Request: queue.Request{Member: queue.Member{ID: "idle"}, MaxRecords: 1}, Notify: func() { base.Signal(woken) }})
		require.NoError(x, err)
		for offset, outcome := range []queue.AckType{queue.Accept, queue.Return} {
			x.exchange(l, 0, queue.Ack{First: base.Offset(offset), Last: base.Offset(offset), Type: outcome})
			synctest.Wait()
			require.Len(x, woken, offset)
		}
	})
}

// Reading each copy by itself would search the sstables for every record.
func TestDueRecordsShareBlockReads(t *testing.T) {
	const records = 2000
	inManagerTest(t, readAheadBytes, func(x *managerTest) {
		l := x.queueOf(1, records)
		require.Len(x, x.exchange(l, records), records)
		x.exchange(l, 0, queue.Ack{Last: records - 1, Type: queue.Return, DelayMillis: 1000})
		require.NoError(x, x.store.Flush())
		time.Sleep(time.Second)
		before := x.store.Metrics()
		require.Len(x, x.exchange(l, records), records)
		after := x.store.Metrics()
		require.Positive(x, after.CacheMisses-before.CacheMisses)
		require.Less(x, after.CacheHits+after.CacheMisses-before.CacheHits-before.CacheMisses, int64(records/5))
	})
}

func TestHoldsAreSettledLazily(t *testing.T) {
	inManagerTest(t, readAheadBytes, func(x *managerTest) {
		l := x.queueOf(1, 3)
		x.exchange(l, 3)
		commit := func(offset base.Offset) {
			id, err := l.Hold(x.Context(), worker, queue.NoOwner(), []queue.Ack{{First: offset, Last: offset, Type: queue.Accept}})
			require.NoError(x, err)
			require.NoError(x, x.store.CommitHolds(&storetype.Append{Holds: []storetype.ShareHold{l.Records.Share("g").Hold(id)}}))
			x.m.Settle(1, "g")
		}
		settled := func() int { synctest.Wait(); return int(x.m.Totals().Accepted) }

		began := time.Now()
		commit(0)
		require.Zero(x, settled())
		commit(1)
		require.Equal(x, 1, settled(), "the next hold settles the last")
		require.Zero(x, time.Since(began), "a hold does not wait")

		time.Sleep(lazyTime - 1)
		x.m.Settle(1, "g")
		require.Equal(x, 1, settled())
		time.Sleep(time.Nanosecond)
		require.Equal(x, 2, settled(), "a further lazy call does not extend the delay")

		_, err := l.Exchange(x.Context(), sharetype.Request{Request: queue.Request{Member: worker, MaxRecords: 1}, Notify: func() {}})
		require.NoError(x, err)
		commit(2)
		require.Equal(x, 3, settled(), "a waiting member may need the lock")
	})
}
