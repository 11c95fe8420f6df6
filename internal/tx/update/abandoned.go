package update

import (
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// abandonedTx is a transaction whose caller has returned while its commitGroup continues for other calls, or
// while its commit waits for the disk.
// The engine cannot tell, so later calls in its partitions wait for it here. Otherwise it could overwrite them.
type abandonedTx struct {
	partitions []base.PartitionID // those that it writes to
	done       <-chan struct{}    // closed when it can no longer commit
}

func (a abandonedTx) ended() bool {
	select {
	case <-a.done:
		return true
	default:
		return false
	}
}

// abandonedTxs holds at most groupCallsMax transactions for each running group, and those of each abandoned
// operation of the detach.Pool.
type abandonedTxs struct {
	mu  sync.Mutex
	all []abandonedTx // only appended to or replaced, because thousands of calls share it while a disk hangs
}

func (a *abandonedTxs) add(tx abandonedTx) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.all = append(without(a.all, abandonedTx.ended), tx)
}

// NoteAbandoned makes later calls wait for the commit of batches, if its error says that it is still waiting for
// the disk. It returns err.
func (r *Runner) NoteAbandoned(batches []*engine.Append, err error) error {
	if done := detach.Abandoned(err); done != nil {
		tx := abandonedTx{done: done}
		for _, b := range batches {
			tx.partitions = append(tx.partitions, b.To.ID())
		}
		r.abandoned.add(tx)
	}
	return err
}

// noteLeft is NoteAbandoned for one transaction of a merged commit. The other callers still wait for theirs.
func (r *Runner) noteLeft(buf *txbuf.Buffer, err error) {
	if done := detach.Abandoned(err); done != nil {
		r.abandoned.add(abandonedTx{buf.Written(), done})
	}
}

// running returns the transactions that have not ended, and forgets the others. The result must not be modified.
func (a *abandonedTxs) running() []abandonedTx {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.all = without(a.all, abandonedTx.ended)
	return a.all
}

// without is slices.DeleteFunc for a shared slice.
func without(all []abandonedTx, drop func(abandonedTx) bool) []abandonedTx {
	if !slices.ContainsFunc(all, drop) {
		return all
	}
	var kept []abandonedTx
	for _, tx := range all {
		if !drop(tx) {
			kept = append(kept, tx)
		}
	}
	return kept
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
	u.earlier = without(u.earlier, func(a abandonedTx) bool {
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
