package standalone

import (
	"context"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

// ReadTx implements engine.Committer.
func (e *Engine) ReadTx(ctx context.Context, _ engine.Waiter) engine.ReadTx {
	return readTx{e.Store, ctx}
}

// readTx is a read-only transaction. Every transaction becomes visible in one commit of the store, so a
// snapshot needs no validation.
type readTx struct {
	store *store.Store
	ctx   context.Context
}

func (t readTx) Begin() (engine.Rows, error) { return rows{t.store.RowView(), t.ctx}, nil }

func (readTx) Validate() error { return nil }

func (readTx) End() {}
