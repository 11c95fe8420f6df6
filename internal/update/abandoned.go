package update

import (
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/txbuf"
)

// abandonedTx is a transaction whose caller has returned while its commitGroup continues for other calls. The
// engine cannot tell, so later calls in its partitions wait for it here. Otherwise it could overwrite them.
type abandonedTx struct {
	partitions []base.PartitionID // those that it writes to
	done       <-chan struct{}    // commitGroup.done
}

func (a abandonedTx) ended() bool {
	select {
	case <-a.done:
		return true
	default:
		return false
	}
}

// abandonedTxs holds at most groupCallsMax transactions for each running group.
type abandonedTxs struct {
	mu  sync.Mutex
	all []abandonedTx
}

func (a *abandonedTxs) add(tx abandonedTx) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.all = append(a.all, tx)
}

// running returns the transactions that have not ended, and forgets the others.
func (a *abandonedTxs) running() []abandonedTx {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.all = slices.DeleteFunc(a.all, abandonedTx.ended)
	return slices.Clone(a.all)
}

// awaitAbandoned waits for the call's earlier abandoned transactions in the partitions of buf. It reports whether
// there were any, and the call's context is still live.
func (u *call) awaitAbandoned(buf *txbuf.Buffer) bool {
	before := len(u.earlier)
	if before == 0 {
		return false
	}
	used := buf.Written()
	for _, s := range buf.Claim() {
		used = append(used, s.Partition)
	}
	u.earlier = slices.DeleteFunc(u.earlier, func(a abandonedTx) bool {
		if !slices.ContainsFunc(a.partitions, func(p base.PartitionID) bool { return slices.Contains(used, p) }) {
			return false
		}
		select {
		case <-a.done:
		case <-u.ctx.Done():
		}
		return true
	})
	return len(u.earlier) < before && u.ctx.Err() == nil
}
