package stream

import (
	"bytes"
	"context"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/update"
)

// CheckPartition returns ErrGap if an event at or after an offset follows a gap. It reads all rows of the partition.
//
// A reader of the log cannot tell the offsets that compaction has removed from those that a salvage has. The rows can.
func CheckPartition(ctx context.Context, t *table.Table, p *catalog.Partition, from base.Offset) error {
	return visitJumps(ctx, t, p, func(j jump) error {
		if j.offset >= from && j.deleted < j.version-1 {
			return gapError(p, j.version-2)
		}
		return nil
	})
}

// CompleteDeletions completes the deletions in a partition that have left events, and reports whether there were any. It reads
// all rows of the partition. The caller must have entered the Log's calls.
func CompleteDeletions(ctx context.Context, t *table.Table, p *catalog.Partition, updates *update.Runner) (found bool, _ error) {
	err := visitJumps(ctx, t, p, func(j jump) error {
		if j.version >= j.deleted {
			return nil
		}
		found = true
		return j.stream.continueDeletion(ctx, updates, progress{version: j.deleted})
	})
	return found, err
}

// jump is an event whose predecessor has no row.
type jump struct {
	stream  *Stream
	version int64
	offset  base.Offset
	deleted int64 // the version of the stream's latest deletion, or 0
}

// visitJumps visits the jumps in a partition. It holds no snapshot during a visit.
func visitJumps(ctx context.Context, t *table.Table, p *catalog.Partition, visit func(jump) error) error {
	scan := engine.Read{Kind: engine.ReadRows, In: p.At}
	var previous []byte
	for {
		var rows page
		err := t.ReadPartition(ctx, p, []engine.Read{scan}, func(view engine.Rows) error { return rows.fill(view, scan) })
		if err != nil || len(rows.rows) == 0 {
			return err
		}
		for _, row := range rows.rows {
			if streamkey.IsMarker(row.Key) {
				continue
			}
			isJump := !isFirstOrNext(previous, row.Key)
			previous = row.Key
			if !isJump {
				continue
			}
			j, err := jumpAt(ctx, t, p, row)
			if err == nil {
				err = visit(j)
			}
			if err != nil {
				return err
			}
		}
		scan.Keys.From = append(slices.Clone(rows.rows[len(rows.rows)-1].Key), 0)
	}
}

// isFirstOrNext reports whether a key is that of a stream's first event, or of the event after the previous key.
func isFirstOrNext(previous, key []byte) bool {
	version := streamkey.Version(key)
	isSameStream := bytes.Equal(streamkey.Prefix(previous), streamkey.Prefix(key))
	return version == 1 || (isSameStream && version == streamkey.Version(previous)+1)
}

func jumpAt(ctx context.Context, t *table.Table, p *catalog.Partition, row storetype.Row) (jump, error) {
	s, err := ofEvent(t, p, row.Key)
	if err != nil {
		return jump{}, err
	}
	state, err := s.State(ctx)
	return jump{stream: s, version: streamkey.Version(row.Key), offset: row.Offset, deleted: state.Deleted}, err
}

// IsDeleted reports whether the event with a record key in p has been deleted.
func IsDeleted(ctx context.Context, t *table.Table, p *catalog.Partition, eventKey []byte) (bool, error) {
	s, err := ofEvent(t, p, eventKey)
	if err != nil {
		return false, err
	}
	state, err := s.State(ctx)
	if err != nil {
		return false, err
	}
	return streamkey.Version(eventKey) < state.Deleted, nil
}

// ofEvent returns the stream of the event with a record key in p.
func ofEvent(t *table.Table, p *catalog.Partition, eventKey []byte) (*Stream, error) {
	key, _, err := t.Topic.Streams().Split(eventKey)
	if err != nil {
		return nil, catalog.PartitionError(t.Topic.Name, p.Number, err)
	}
	return New(t, t.Topic.Streams().Stream(key))
}
