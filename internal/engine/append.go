package engine

import (
	"time"

	"github.com/leatlog/leat/internal/engine/storetype"
)

// Append is a sealed batch to be appended to a partition.
type Append struct {
	storetype.Append
	To      Partition
	Timeout time.Duration
	AcksAll bool
	// Wait is set by Appender.Append for a slow batch that should not delay the others. It waits
	// for the result.
	Wait func()
}

// Finish waits for an append that was left in flight, and reports whether there was one.
func (a *Append) Finish() bool {
	if a.Wait == nil {
		return false
	}
	a.Wait()
	a.Wait = nil
	return true
}

// Appender stores batches of several partitions.
type Appender interface {
	Append(appends []*Append, hooks storetype.AppendHooks) error
	// RetainsBatches reports whether the batches' bytes are still referenced after Append returns.
	// Such a reference must hold or share Append.Memory: the caller reuses the bytes otherwise.
	RetainsBatches() bool
}
