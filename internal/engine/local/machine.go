package local

import (
	"log/slog"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/detach"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/store"
)

// Machine holds the resources that both engines run on.
type Machine struct {
	Store  *store.Store
	Dir    string
	Clock  base.Clock
	Guard  *clockguard.Guard
	Logger *slog.Logger
	// Shares runs the share partitions that this node leads.
	Shares *share.Manager
	// Offload runs the writes whose callers must be able to leave a hung disk.
	Offload *detach.Pool
}
