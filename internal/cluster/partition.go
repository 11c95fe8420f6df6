package cluster

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// PartitionHandle is the engine's handle to a partition. It adds to the core's Partition the methods that
// need a component.
type PartitionHandle struct {
	*core.Partition
	parts *Parts
}

var _ engine.Partition = (*PartitionHandle)(nil)

// Reader implements engine.Partition.
func (h *PartitionHandle) Reader(wake chan<- struct{}, maxBytes int, committed bool) (engine.Reader, error) {
	return h.parts.Fetcher.Reader(h.Partition, wake, maxBytes, committed)
}

// ReadHole is Fetcher.ReadHole, for Kafka clients.
func (h *PartitionHandle) ReadHole(ctx context.Context, f *storetype.Fetch, from base.Offset, maxBytes int) bool {
	return h.parts.Fetcher.ReadHole(ctx, h.Partition, f, from, maxBytes)
}

// Row implements engine.Partition.
func (h *PartitionHandle) Row(ctx context.Context, key []byte) (storetype.Row, bool, error) {
	return h.parts.Tables.Row(ctx, h.Partition, key)
}

// StaleRow implements engine.Partition.
func (h *PartitionHandle) StaleRow(ctx context.Context, key []byte) (storetype.Row, bool, error) {
	return h.parts.Tables.StaleRow(ctx, h.Partition, key)
}

// Trim implements engine.Partition.
func (h *PartitionHandle) Trim(ctx context.Context, to base.Offset) (storetype.TrimStats, error) {
	return h.parts.Cleaner.Trim(ctx, h.Partition, to)
}

// Info implements engine.Partition.
func (h *PartitionHandle) Info(ctx context.Context) (engine.Info, error) {
	return h.parts.Topics.Info(ctx, h.Partition)
}
