package standalone

import (
	"context"
	"strconv"
	"sync"

	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// updates lets a backup over the Kafka protocol detect and pause calls of Commit, which write
// nothing to __transaction_state.
type updates struct {
	gate *txn.Gate

	mu      sync.Mutex
	storing int
	last    int64 // starts at the time of Open in ns, so that a restart does not reuse marks
}

// storeUpdates stores batches that include those of a Commit.
func (e *Engine) storeUpdates(list []*storetype.Append) error {
	e.updates.note(+1)
	defer e.updates.note(-1)
	for _, a := range list {
		a.Epoch = e.epoch
	}
	return e.Store.Append(list, storetype.AppendHooks{})
}

func (u *updates) note(storing int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.storing += storing
	u.last++
}

// LastUpdate implements engine.Committer.
func (e *Engine) LastUpdate() string {
	u := &e.updates
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.storing > 0 {
		return ""
	}
	return strconv.FormatInt(u.last, 10)
}

// HoldCommits implements engine.Committer.
func (e *Engine) HoldCommits(ctx context.Context, on bool) error {
	e.updates.gate.Hold(on)
	return engine.HoldTransactions(ctx, e.host, on)
}
