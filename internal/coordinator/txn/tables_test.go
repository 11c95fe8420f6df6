package txn

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// in returns a value in state s with producer id 7, epoch 5 and last epoch 4.
func in(s State) value {
	v := value{producer: Producer{7, 5}, previous: 7, next: none, last: 4, timeout: time.Minute, state: s, started: none, updated: time.Now().UnixMilli()}
	if s != StateEmpty {
		v.started = v.updated
	}
	if s == StateOngoing || s.preparing() {
		v.partitions = tps("t", 2)
	}
	if s == StateOngoing {
		v.last = none
	}
	return v
}

// stuck makes marker writes fail forever, so that the id stays in a Prepare state.
func stuck(w *world) {
	w.separate = true
	w.fail = func(int) fault { return faultLost }
}

func TestEnd(t *testing.T) {
	const same, fenced, state, busy = "NONE", "PRODUCER_FENCED", "INVALID_TXN_STATE", "CONCURRENT_TRANSACTIONS"
	for _, row := range []struct {
		tv2    bool
		from   State
		commit bool
		epoch  int16 // the current epoch is 5
		want   string
		then   string
	}{
		// TV2 with no open transaction.
		{true, StateEmpty, false, 5, same, "CompleteAbort 7/6"},
		{true, StateEmpty, false, 4, fenced, "Empty 7/5"},
		{true, StateEmpty, true, 5, state, "Empty 7/5"},
		{true, StateEmpty, true, 4, fenced, "Empty 7/5"},
		{true, StateCompleteAbort, false, 5, same, "CompleteAbort 7/6"},
		{true, StateCompleteAbort, false, 4, same, "CompleteAbort 7/5"},
		{true, StateCompleteAbort, true, 5, state, "CompleteAbort 7/5"},
		{true, StateCompleteAbort, true, 4, state, "CompleteAbort 7/5"},
		{true, StateCompleteCommit, false, 5, same, "CompleteAbort 7/6"},
		{true, StateCompleteCommit, false, 4, state, "CompleteCommit 7/5"},
		{true, StateCompleteCommit, true, 5, state, "CompleteCommit 7/5"},
		{true, StateCompleteCommit, true, 4, same, "CompleteCommit 7/5"},
		// An open transaction.
		{true, StateOngoing, true, 5, same, "CompleteCommit 7/6"},
		{true, StateOngoing, false, 5, same, "CompleteAbort 7/6"},
		{true, StateOngoing, true, 4, fenced, "Ongoing 7/5"},
		{true, StateOngoing, false, 4, fenced, "Ongoing 7/5"},
		{true, StateOngoing, false, 6, fenced, "Ongoing 7/5"},
		// Markers are being written. Epoch 4 retries the End; epoch 5 has the result and aborts the
		// next transaction.
		{true, StatePrepareCommit, true, 4, busy, "PrepareCommit 7/5"},
		{true, StatePrepareCommit, false, 4, state, "PrepareCommit 7/5"},
		{true, StatePrepareCommit, false, 5, busy, "PrepareCommit 7/5"},
		{true, StatePrepareAbort, false, 4, busy, "PrepareAbort 7/5"},
		{true, StatePrepareAbort, true, 4, state, "PrepareAbort 7/5"},
		{true, StatePrepareAbort, false, 3, fenced, "PrepareAbort 7/5"},
		// TV1: the epoch must match and does not change.
		{false, StateEmpty, true, 5, state, "Empty 7/5"},
		{false, StateEmpty, false, 5, state, "Empty 7/5"},
		{false, StateOngoing, true, 5, same, "CompleteCommit 7/5"},
		{false, StateOngoing, false, 5, same, "CompleteAbort 7/5"},
		{false, StateOngoing, false, 4, fenced, "Ongoing 7/5"},
		{false, StateOngoing, false, 6, fenced, "Ongoing 7/5"},
		{false, StateCompleteCommit, true, 5, same, "CompleteCommit 7/5"},
		{false, StateCompleteCommit, false, 5, state, "CompleteCommit 7/5"},
		{false, StateCompleteCommit, true, 4, fenced, "CompleteCommit 7/5"},
		{false, StateCompleteAbort, false, 5, same, "CompleteAbort 7/5"},
		{false, StateCompleteAbort, true, 5, state, "CompleteAbort 7/5"},
		{false, StatePrepareCommit, true, 5, busy, "PrepareCommit 7/5"},
		{false, StatePrepareCommit, false, 5, state, "PrepareCommit 7/5"},
		{false, StatePrepareAbort, false, 5, busy, "PrepareAbort 7/5"},
		{false, StatePrepareAbort, true, 5, state, "PrepareAbort 7/5"},
	} {
		t.Run(fmt.Sprintf("tv2=%v %v commit=%v epoch %d", row.tv2, row.from, row.commit, row.epoch), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, nil)
				if row.from.preparing() {
					stuck(w)
				}
				w.has("id", in(row.from))
				p, err := w.c.End(t.Context(), EndRequest{TransactionalID: "id", Producer: Producer{7, row.epoch}, Commit: row.commit, TV2: row.tv2})
				require.Equal(t, row.want, code(err))
				require.Equal(t, row.then, w.show("id"))
				if err == nil {
					d, err := w.c.Describe(t.Context(), "id")
					require.NoError(t, err)
					require.Equal(t, d.Producer, p, "the client's next Producer")
				}
				if row.from == StateOngoing && err == nil {
					want := fmt.Sprintf("%s 7/%d", map[bool]string{true: "commit", false: "abort"}[row.commit], p.Epoch)
					require.Equal(t, want, w.marks(base.TopicPartition{Topic: "t", Partition: 0}))
					require.Equal(t, want, w.marks(base.TopicPartition{Topic: "t", Partition: 1}))
				}
			})
		})
	}
}

func TestInitProducerID(t *testing.T) {
	for _, row := range []struct {
		from   State
		former *Producer
		want   string
		then   string
	}{
		{StateEmpty, nil, "7/6", "Empty 7/6"},
		{StateCompleteCommit, nil, "7/6", "Empty 7/6"},
		{StateCompleteAbort, nil, "7/6", "Empty 7/6"},
		{StateOngoing, nil, "CONCURRENT_TRANSACTIONS", "CompleteAbort 7/6"},
		{StatePrepareCommit, nil, "CONCURRENT_TRANSACTIONS", "PrepareCommit 7/5"},
		{StatePrepareAbort, nil, "CONCURRENT_TRANSACTIONS", "PrepareAbort 7/5"},
		// KIP-360: a client recovers from an error.
		{StateEmpty, &Producer{7, 5}, "7/6", "Empty 7/6"},
		{StateCompleteAbort, &Producer{7, 5}, "7/6", "Empty 7/6"},
		{StateCompleteAbort, &Producer{7, 4}, "7/5", "Empty 7/5"},
		{StateCompleteAbort, &Producer{7, 3}, "PRODUCER_FENCED", "CompleteAbort 7/5"},
		{StateCompleteAbort, &Producer{7, 6}, "PRODUCER_FENCED", "CompleteAbort 7/5"},
		{StateCompleteAbort, &Producer{8, 5}, "PRODUCER_FENCED", "CompleteAbort 7/5"},
		{StateOngoing, &Producer{7, 5}, "CONCURRENT_TRANSACTIONS", "CompleteAbort 7/6"},
		{StateOngoing, &Producer{7, 4}, "PRODUCER_FENCED", "Ongoing 7/5"},
		{StatePrepareCommit, &Producer{7, 5}, "CONCURRENT_TRANSACTIONS", "PrepareCommit 7/5"},
	} {
		t.Run(fmt.Sprintf("%v former %v", row.from, row.former), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, nil)
				if row.from.preparing() {
					stuck(w)
				}
				w.has("id", in(row.from))
				p, err := w.c.InitProducerID(t.Context(), InitRequest{TransactionalID: "id", Timeout: time.Second, Expected: row.former})
				got := fmt.Sprintf("%d/%d", p.ID, p.Epoch)
				if err != nil {
					got = code(err)
				}
				require.Equal(t, row.want, got)
				require.Equal(t, row.then, w.show("id"))
			})
		})
	}
}

func TestAddPartitions(t *testing.T) {
	for _, row := range []struct {
		from State
		p    Producer
		want string
		then string
	}{
		{StateEmpty, Producer{7, 5}, "NONE", "Ongoing 7/5"},
		{StateCompleteCommit, Producer{7, 5}, "NONE", "Ongoing 7/5"},
		{StateCompleteAbort, Producer{7, 5}, "NONE", "Ongoing 7/5"},
		{StateOngoing, Producer{7, 5}, "NONE", "Ongoing 7/5"},
		{StatePrepareCommit, Producer{7, 5}, "CONCURRENT_TRANSACTIONS", "PrepareCommit 7/5"},
		{StatePrepareAbort, Producer{7, 5}, "CONCURRENT_TRANSACTIONS", "PrepareAbort 7/5"},
		{StateOngoing, Producer{7, 4}, "PRODUCER_FENCED", "Ongoing 7/5"},
		{StateOngoing, Producer{7, 6}, "PRODUCER_FENCED", "Ongoing 7/5"},
		{StateOngoing, Producer{8, 5}, "INVALID_PRODUCER_ID_MAPPING", "Ongoing 7/5"},
	} {
		for _, tv2 := range []bool{false, true} {
			t.Run(fmt.Sprintf("%v by %v tv2=%v", row.from, row.p, tv2), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newWorld(t, nil)
					if row.from.preparing() {
						stuck(w)
					}
					w.has("id", in(row.from))
					req := AddRequest{TransactionalID: "id", Producer: row.p, TV2: tv2, Partitions: []base.TopicPartition{{Topic: "u", Partition: 3}, {Topic: "t", Partition: 1}}}
					missing, err := w.c.Verify(t.Context(), req)
					require.Equal(t, row.want, code(err))
					if err == nil && row.from == StateOngoing {
						require.Equal(t, req.Partitions[:1], missing)
					} else if err == nil {
						require.Equal(t, req.Partitions, missing)
					}
					require.Equal(t, row.want, code(w.c.AddPartitions(t.Context(), req)))
					require.Equal(t, row.then, w.show("id"))
					if err == nil {
						missing, err = w.c.Verify(t.Context(), req)
						require.NoError(t, err)
						require.Empty(t, missing)
					}
				})
			})
		}
	}
}
