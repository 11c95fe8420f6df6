package txn

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

func TestProducerIDReplacedWhenEpochsExhausted(t *testing.T) {
	for _, separate := range []bool{false, true} {
		t.Run(fmt.Sprintf("separate=%v", separate), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, nil)
				w.separate, w.lastID = separate, 7
				v := in(StateOngoing)
				v.producer.Epoch = epochMax
				w.has("id", v)
				end := EndRequest{TransactionalID: "id", Producer: Producer{7, epochMax}, Commit: true, TV2: true}
				for range 3 { // retries get the same response
					p, err := w.c.End(t.Context(), end)
					require.NoError(t, err)
					require.Equal(t, Producer{8, 0}, p)
					synctest.Wait()
					require.Equal(t, "CompleteCommit 8/0", w.show("id"))
				}
				end.Commit = false
				_, err := w.c.End(t.Context(), end)
				require.ErrorIs(t, err, ErrState)
				w.restart()
				end.Commit = true
				p, err := w.c.End(t.Context(), end)
				require.NoError(t, err)
				require.Equal(t, Producer{8, 0}, p)
				require.Equal(t, "commit 7/32767", w.marks(base.TopicPartition{Topic: "t", Partition: 0}))

				w.add("id", p, true, tps("t", 1)...)
				_, err = w.c.End(t.Context(), end)
				require.ErrorIs(t, err, ErrIDMapping, "too late for a retry")
			})
		})
	}
	t.Run("new producer", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, nil)
			w.lastID = 7
			v := in(StateCompleteCommit)
			v.producer.Epoch = epochMax
			w.has("id", v)
			require.Equal(t, Producer{8, 0}, w.init("id"))
			require.Equal(t, Producer{8, 1}, w.init("id"))
		})
	})
	t.Run("client that continues", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, nil)
			w.lastID = 7
			v := in(StateCompleteAbort)
			v.producer.Epoch = epochMax
			w.has("id", v)
			for range 3 {
				p, err := w.c.InitProducerID(t.Context(), InitRequest{TransactionalID: "id", Timeout: time.Minute, Expected: &Producer{7, epochMax}})
				require.NoError(t, err)
				require.Equal(t, Producer{8, 0}, p)
			}
		})
	})
	t.Run("timeout", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, nil)
			w.lastID = 7
			v := in(StateOngoing)
			v.producer.Epoch = epochMax
			w.has("id", v)
			w.show("id")
			time.Sleep(time.Minute)
			synctest.Wait()
			require.Equal(t, "CompleteAbort 8/0", w.show("id"))
			require.Equal(t, "abort 7/32767", w.marks(base.TopicPartition{Topic: "t", Partition: 1}))
		})
	})
}

func TestOnlyUpdatersGetProducerIDsForUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.lastID = 7
		w.has(UpdaterPrefix+"1-0", in(StateCompleteCommit)) // as 0.7.0 has left it
		require.Equal(t, Producer{recordbatch.UpdateProducerID(8), 0}, w.init(UpdaterPrefix+"1-0"))
		require.Equal(t, Producer{recordbatch.UpdateProducerID(8), 1}, w.init(UpdaterPrefix+"1-0"))
		require.Equal(t, Producer{recordbatch.UpdateProducerID(9), 0}, w.init(UpdaterPrefix+"1-1"))
		require.Equal(t, Producer{10, 0}, w.init("client"))

		var replayer Replayer
		require.NoError(t, w.open().Replay(t.Context(), replayer.Add))
		require.EqualValues(t, 10, replayer.HighestProducerID(), "a restore continues the allocation below the ids for Updates")

		w.lastID = recordbatch.UpdateProducerID(100) // after a restore by 0.7.0
		require.Equal(t, Producer{101, 0}, w.init("later"))
	})
}

func TestTransactionTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		p := w.init("id")
		w.add("id", p, false, tps("t", 2)...)
		time.Sleep(59 * time.Second)
		w.add("id", p, false, tps("u", 1)...) // does not restart the timeout
		w.restart()                           // restarts the timeout
		require.NoError(t, w.c.Load(t.Context(), 0))
		time.Sleep(59 * time.Second)
		synctest.Wait()
		require.Equal(t, "Ongoing 1/0", w.show("id"))
		time.Sleep(time.Second)
		synctest.Wait()
		require.Equal(t, "abort 1/1", w.marks(base.TopicPartition{Topic: "u", Partition: 0}))

		_, err := w.c.End(t.Context(), EndRequest{TransactionalID: "id", Producer: p, Commit: true})
		require.ErrorIs(t, err, ErrProducerFenced)
		_, err = w.c.End(t.Context(), EndRequest{TransactionalID: "id", Producer: p, Commit: true, TV2: true})
		require.ErrorIs(t, err, ErrState)
		next, err := w.c.End(t.Context(), EndRequest{TransactionalID: "id", Producer: p, TV2: true})
		require.NoError(t, err, "a TV2 producer can continue after an abort")
		require.Equal(t, Producer{1, 1}, next)
	})
}

func TestOrphanedTransactionIsAbortedEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.add("orphan", w.init("orphan"), true, tps("t", 1)...)
		w.add("other", w.init("other"), true, tps("u", 1)...)
		time.Sleep(7 * time.Second) // which counts, although another coordinator takes over
		w.restart()
		require.NoError(t, w.c.Load(t.Context(), 0))
		time.Sleep(2 * time.Second)
		synctest.Wait()
		require.Equal(t, "Ongoing 1/0", w.show("orphan"))
		time.Sleep(time.Second)
		synctest.Wait()
		require.Equal(t, "abort 1/1", w.marks(base.TopicPartition{Topic: "t", Partition: 0}))
		require.Equal(t, "Ongoing 2/0", w.show("other"))
	})
}

func TestNewProducerFencesPrevious(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		former := w.init("id")
		w.add("id", former, true, tps("t", 1)...)
		_, err := w.c.InitProducerID(t.Context(), InitRequest{TransactionalID: "id", Timeout: time.Minute})
		require.ErrorIs(t, err, ErrConcurrent)
		// The fenced producer must not get the epoch that the new producer is waiting for and begin
		// another transaction.
		_, err = w.c.End(t.Context(), EndRequest{TransactionalID: "id", Producer: former, TV2: true})
		require.ErrorIs(t, err, ErrProducerFenced)
		require.Equal(t, Producer{1, 2}, w.init("id"))
	})
}

// A TV2 producer must not mistake the end of a TV1 producer's transaction for its own and share
// that producer's epoch.
func TestFencedProducerDoesNotLearnNewEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		former, now := w.init("id"), w.init("id")
		w.add("id", now, false, tps("t", 1)...)
		_, err := w.c.End(t.Context(), EndRequest{TransactionalID: "id", Producer: now})
		require.NoError(t, err)
		_, err = w.c.End(t.Context(), EndRequest{TransactionalID: "id", Producer: former, TV2: true})
		require.ErrorIs(t, err, ErrProducerFenced)
	})
}

func TestIdleIDExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.init("idle")
		used := w.init("used")
		time.Sleep(4 * 24 * time.Hour)
		w.add("used", used, false, tps("t", 1)...)
		_, err := w.c.End(t.Context(), EndRequest{TransactionalID: "used", Producer: used, Commit: true})
		require.NoError(t, err)
		time.Sleep(3*24*time.Hour + 2*time.Hour)
		synctest.Wait()
		require.Equal(t, "TRANSACTIONAL_ID_NOT_FOUND", w.show("idle"))
		require.Equal(t, "CompleteCommit 2/0", w.show("used"))
		time.Sleep(4 * 24 * time.Hour)
		synctest.Wait()
		require.Equal(t, "TRANSACTIONAL_ID_NOT_FOUND", w.show("used"))
		w.restart()
		require.Equal(t, "TRANSACTIONAL_ID_NOT_FOUND", w.show("idle"))
		err = w.c.AddPartitions(t.Context(), AddRequest{TransactionalID: "idle", Producer: Producer{1, 0}, Partitions: tps("t", 1)})
		require.ErrorIs(t, err, ErrIDMapping)
	})
}

// connectedAt returns the Arrival of a request that arrived as soon as its connection was accepted.
func connectedAt(at time.Time) base.Arrival {
	return base.Arrival{Connected: at, Confirmed: at, Drained: at, Received: at}
}

// An abandoned TV1 request must not end or begin the client's next transaction.
func TestLateRequestIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		first := time.Now()
		p, err := w.c.InitProducerID(t.Context(), InitRequest{TransactionalID: "id", Timeout: time.Minute, Arrival: connectedAt(first)})
		require.NoError(t, err)
		time.Sleep(time.Second)
		second := time.Now()
		add := AddRequest{TransactionalID: "id", Producer: p, Partitions: tps("t", 1), Arrival: connectedAt(second)}
		end := EndRequest{TransactionalID: "id", Producer: p, Commit: true, Arrival: connectedAt(second)}
		require.NoError(t, w.c.AddPartitions(t.Context(), add))
		_, err = w.c.End(t.Context(), end)
		require.NoError(t, err)

		add.Arrival = connectedAt(first)
		require.ErrorIs(t, w.c.AddPartitions(t.Context(), add), ErrLate)
		require.Equal(t, "CompleteCommit 1/0", w.show("id"))
		add.Arrival = connectedAt(second)
		require.NoError(t, w.c.AddPartitions(t.Context(), add))
		end.Arrival = connectedAt(first)
		_, err = w.c.End(t.Context(), end)
		require.ErrorIs(t, err, ErrLate)
		_, err = w.c.InitProducerID(t.Context(), InitRequest{TransactionalID: "id", Timeout: time.Minute, Arrival: connectedAt(first)})
		require.ErrorIs(t, err, ErrLate)
		require.Equal(t, "Ongoing 1/0", w.show("id"))

		// After a failure, the coordinator no longer knows which connection was the newest.
		w.fail = func(int) fault { w.fail = nil; return faultLost }
		time.Sleep(time.Second)
		require.ErrorIs(t, w.c.AddPartitions(t.Context(), AddRequest{TransactionalID: "id", Producer: p, Partitions: tps("t", 2), Arrival: connectedAt(second)}), ErrNotAvailable)
		end.Arrival = connectedAt(second)
		_, err = w.c.End(t.Context(), end)
		require.ErrorIs(t, err, ErrLate)
		end.Arrival.Confirmed = time.Now()
		_, err = w.c.End(t.Context(), end)
		require.ErrorIs(t, err, base.ErrUnordered, "a client may abandon it and stay connected")
		end.Arrival.Drained = time.Now()
		_, err = w.c.End(t.Context(), end)
		require.NoError(t, err)
	})
}

func TestLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(o *Options) { o.MaxIDs, o.MaxPartitions, o.MaxBatchBytes = 2, 3, 200 })
		p := w.init("a")
		w.init("b")
		_, err := w.c.InitProducerID(t.Context(), InitRequest{TransactionalID: "c", Timeout: time.Minute})
		require.ErrorIs(t, err, ErrLimit)
		require.ErrorContains(t, err, `"c"`)
		require.ErrorContains(t, err, "partition 0 of __transaction_state has 2 transactional ids")

		w.add("a", p, false, tps("t", 3)...)
		err = w.c.AddPartitions(t.Context(), AddRequest{TransactionalID: "a", Producer: p, Partitions: tps("t", 4)})
		require.ErrorIs(t, err, ErrLimit)
		require.ErrorContains(t, err, "4 partitions, limit is 3")
		long := AddRequest{TransactionalID: "b", Producer: Producer{2, 0}, Partitions: tps(fmt.Sprintf("%0200d", 0), 1)}
		require.ErrorIs(t, w.c.AddPartitions(t.Context(), long), ErrLimit)
		require.Equal(t, "Empty 2/0", w.show("b"))
	})
}

func TestBadRequests(t *testing.T) {
	w := newWorld(t, nil)
	ctx := t.Context()
	for _, timeout := range []time.Duration{0, -1, time.Hour + 1} {
		_, err := w.c.InitProducerID(ctx, InitRequest{TransactionalID: "id", Timeout: timeout})
		require.ErrorIs(t, err, ErrTimeout)
	}
	_, err := w.c.InitProducerID(ctx, InitRequest{Timeout: time.Minute})
	require.ErrorIs(t, err, ErrInvalidRequest)
	_, err = w.c.InitProducerID(ctx, InitRequest{TransactionalID: string(make([]byte, 1<<15)), Timeout: time.Minute})
	require.ErrorIs(t, err, ErrInvalidRequest)
	_, err = w.c.InitProducerID(ctx, InitRequest{TransactionalID: "id", Timeout: time.Minute, Expected: &Producer{1, -1}})
	require.ErrorIs(t, err, ErrInvalidRequest)
	require.ErrorIs(t, w.c.AddPartitions(ctx, AddRequest{TransactionalID: "id", Partitions: []base.TopicPartition{{Topic: "t", Partition: -1}}}), ErrInvalidRequest)
	_, err = w.c.End(ctx, EndRequest{TransactionalID: "id"})
	require.ErrorIs(t, err, ErrIDMapping)

	_, err = New(Options{MaxTimeout: -1})
	require.ErrorIs(t, err, ErrInvalidRequest)
	for _, field := range []string{"Logs", "NewProducerID", "MaxTimeout"} {
		require.ErrorContains(t, err, "Options."+field)
	}
}

func TestNoProducerID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		noController := errors.New("no controller")
		var fails atomic.Bool
		w := newWorld(t, nil)
		give := w.opts.NewProducerID
		w.opts.NewProducerID = func(ctx context.Context) (int64, error) {
			if fails.Load() {
				return 0, noController
			}
			return give(ctx)
		}
		w.restart()
		fails.Store(true)
		_, err := w.c.InitProducerID(t.Context(), InitRequest{TransactionalID: "id", Timeout: time.Minute})
		require.ErrorIs(t, err, ErrNotAvailable)
		require.ErrorIs(t, err, noController)

		v := in(StateOngoing)
		v.producer.Epoch = epochMax
		w.restart() // the old coordinator may still have the partition loaded, and would not reread it
		w.has("id", v)
		require.Equal(t, "Ongoing 7/32766", w.show("id"))
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		require.Equal(t, "Ongoing 7/32766", w.show("id"), "no new producer id is available")
		fails.Store(false)
		time.Sleep(abortRetryInterval)
		synctest.Wait()
		require.Equal(t, "CompleteAbort 1/0", w.show("id"))
	})
}

func TestList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(o *Options) {
			logs := map[int32]*store{}
			o.Partitions = 5
			o.Logs = func(_ context.Context, number int32) (Log, error) {
				if number == 4 {
					return nil, fmt.Errorf("partition 4: %w", ErrNotCoordinator)
				}
				return logs[number].open(), nil
			}
			for n := range int32(4) {
				logs[n] = newStore()
			}
		})
		ids := []string{}
		for i := 0; len(ids) < 6; i++ {
			if id := fmt.Sprintf("id-%02d", i); w.c.PartitionFor(id) != 4 {
				ids = append(ids, id)
			}
		}
		for i, id := range ids {
			p := w.init(id)
			if i%2 == 0 {
				w.add(id, p, false, tps("t", 1)...)
			}
			time.Sleep(time.Second)
		}
		two := 3 * time.Second
		for _, row := range []struct {
			filter ListFilter
			want   []string
		}{
			{ListFilter{}, ids},
			{ListFilter{States: []string{"Ongoing"}}, []string{ids[0], ids[2], ids[4]}},
			{ListFilter{States: []string{"Empty", "Dead", "Fine"}}, []string{ids[1], ids[3], ids[5]}},
			{ListFilter{States: []string{"Fine"}}, nil},
			{ListFilter{ProducerIDs: []int64{2, 3, 99}}, []string{ids[1], ids[2]}},
			{ListFilter{LongerThan: &two}, []string{ids[0], ids[1], ids[2], ids[3], ids[5]}},
			{ListFilter{Pattern: "id-0[01]"}, ids[:2]},
			{ListFilter{Pattern: "id"}, nil},
		} {
			got, err := w.c.List(t.Context(), row.filter)
			require.NoError(t, err)
			var names []string
			for _, d := range got.Transactions {
				names = append(names, d.TransactionalID)
			}
			require.Equal(t, row.want, names, "%+v", row.filter)
			if len(row.filter.States) > 0 && row.filter.States[len(row.filter.States)-1] == "Fine" {
				require.Equal(t, []string{"Fine"}, got.UnknownStates)
			} else {
				require.Empty(t, got.UnknownStates)
			}
		}
		_, err := w.c.List(t.Context(), ListFilter{Pattern: "("})
		require.ErrorIs(t, err, ErrPattern)
	})
}
