package standalone

import (
	"context"
	"strconv"
	"sync"

	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

// updates is what a backup over Kafka's protocol needs of Commit, which leaves no trace in
// __transaction_state: to learn whether there was one, and to have the next wait.
type updates struct {
	gate *txn.Gate

	mu      sync.Mutex
	storing int
	last    int64 // counts on from the time of Open in ns: a restart does not begin with old marks
}

// storeUpdates stores batches among which are those of a Commit.
func (e *Engine) storeUpdates(list []*store.Append) error {
	e.updates.note(+1)
	defer e.updates.note(-1)
	return e.Store.Append(list, store.AppendHooks{})
}

func (u *updates) note(storing int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.storing += storing
	u.last++
}

// LastUpdate implements engine.Committer.
func (e *Engine) LastUpdate() (mark string, ok bool) {
	u := &e.updates
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.storing > 0 {
		return "", true
	}
	return strconv.FormatInt(u.last, 10), true
}

// HoldCommits implements engine.Committer.
func (e *Engine) HoldCommits(ctx context.Context, on bool) error {
	e.updates.gate.Hold(on)
	return engine.HoldTransactions(ctx, e.host, on)
}
