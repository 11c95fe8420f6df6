package local

import (
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

// Partition is an engine.Partition or a *catalog.Partition.
type Partition interface {
	Local() (engine.LocalReplica, error)
}

// Open returns p's replica in this node's store, or the error of p.Local.
func Open(p Partition) (*store.Partition, error) {
	r, err := p.Local()
	return store.PartitionOf(r), err
}

// Opened returns p's replica if it is already open, and otherwise nil.
func Opened(p engine.Partition) *store.Partition { return store.PartitionOf(p.Opened()) }

// OrNil returns p as the result of engine.Partition.Opened, which must be nil if p is.
func OrNil(p *store.Partition) engine.LocalReplica {
	if p == nil {
		return nil
	}
	return p
}
