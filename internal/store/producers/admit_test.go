package producers

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/layout"
)

// TestNoTransactionHangs explores all interleavings of one producer, one partition, one coordinator
// and delayed requests. None may leave a hanging transaction.
func TestNoTransactionHangs(t *testing.T) {
	for _, newEpochs := range []bool{false, true} {
		t.Run(fmt.Sprintf("newEpochs=%v", newEpochs), func(t *testing.T) {
			seen := map[hangState]bool{{ended: -1, last: -1}: true}
			todo := []hangState{{ended: -1, last: -1}}
			refused := 0
			for len(todo) > 0 {
				x := todo[0]
				todo = todo[1:]
				if x.open && (!x.registered || x.coordinator == hangNone) {
					t.Fatalf("%+v: hanging transaction", x)
				}
				for _, n := range x.next(newEpochs, &refused) {
					if !seen[n] {
						seen[n] = true
						todo = append(todo, n)
					}
				}
			}
			require.Greater(t, len(seen), 1000)
			require.Positive(t, refused, "no batch came too late")
		})
	}
}

// Coordinator states in a hangState.
const (
	hangNone int8 = iota
	hangOngoing
	hangEnding
)

// hangRequest is a produce request. Its stages are 0 none, 1 sent, 2 last marker read and
// coordinator being consulted, 3 verified, 4 done.
type hangRequest struct {
	stage, txn int8
	noted      base.Offset
}

type hangState struct {
	coordinator int8
	registered  bool // the partition is in the transaction
	k           int8 // transaction number, and the producer epoch if each transaction bumps it
	producing   bool // from the client's point of view
	// Partition state. To keep offsets small, ended counts markers.
	open  bool
	ended base.Offset
	last  int16 // the producer's epoch, or -1 if unknown
	r     [3]hangRequest
}

// table returns the partition's producer state.
func (x *hangState) table() *Table {
	t := new(Table)
	if x.last >= 0 {
		t.entry(1, x.last)
	}
	if x.open || x.ended >= 0 {
		known := Transaction{First: -1, Ended: x.ended}
		if x.open {
			known.First = 100
		}
		t.txns.set(1, known)
	}
	return t
}

// append simulates an append.
func (x *hangState) append(kind layout.TxnKind, epoch int16, noted base.Offset, newEpoch bool) error {
	t := x.table()
	h := recordbatch.Header{ProducerID: 1, ProducerEpoch: epoch, BaseSequence: recordbatch.NoSequence}
	if _, _, err := t.Admit(Batch{Partition: 1, Header: &h, Kind: kind, Ended: noted, NewEpoch: newEpoch}); err != nil {
		return err
	}
	t.trackTxnBatch(x.ended+1, &layout.IndexEntry{ProducerID: 1, ProducerEpoch: epoch, BaseSequence: -1, Txn: kind}, 0)
	known := t.txns.of(1)
	x.open, x.ended, x.last = known.First >= 0, known.Ended, t.entries[1].epoch
	return nil
}

func (x hangState) next(newEpochs bool, refused *int) (out []hangState) {
	const transactions = 3
	epoch := func(k int8) int16 {
		if newEpochs {
			return int16(k)
		}
		return 0
	}
	add := func(f func(n *hangState)) {
		n := x
		f(&n)
		out = append(out, n)
	}
	if !x.producing && x.coordinator != hangEnding && x.k < transactions {
		add(func(n *hangState) {
			n.producing = true
			if !newEpochs {
				n.coordinator, n.registered = hangOngoing, true // AddPartitionsToTxn
			}
		})
	}
	if x.producing {
		for i := range x.r {
			if x.r[i].stage == 0 {
				add(func(n *hangState) { n.r[i] = hangRequest{stage: 1, txn: x.k} })
				break
			}
		}
		// The client may have abandoned requests that are still in flight.
		add(func(n *hangState) { n.producing, n.coordinator = false, hangEnding })
	}
	if x.coordinator == hangEnding {
		add(func(n *hangState) {
			if n.registered {
				marks := epoch(n.k)
				if newEpochs {
					marks++
				}
				if err := n.append(layout.TxnCommit, marks, n.ended, newEpochs); err != nil {
					panic(errors.Join(errors.New("the marker was refused"), err))
				}
			}
			n.coordinator, n.registered = hangNone, false
			n.k++
		})
	}
	for i := range x.r {
		r := x.r[i]
		switch r.stage {
		case 1:
			add(func(n *hangState) {
				n.r[i].noted, n.r[i].stage = n.ended, 2
				if n.open { // no verification needed
					n.r[i].stage = 3
				}
			})
		case 2:
			add(func(n *hangState) {
				ok := !newEpochs && n.coordinator == hangOngoing && n.registered
				if newEpochs && r.txn == n.k && n.coordinator != hangEnding {
					ok, n.coordinator, n.registered = true, hangOngoing, true
				}
				if n.r[i].stage = 4; ok {
					n.r[i].stage = 3
				}
			})
		case 3:
			add(func(n *hangState) {
				n.r[i].stage = 4
				if n.append(layout.TxnPlain, epoch(r.txn), r.noted, false) != nil {
					*refused++
				}
			})
		}
	}
	return out
}
