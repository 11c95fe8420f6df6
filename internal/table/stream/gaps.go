package stream

import (
	"bytes"
	"context"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// CheckPartition returns ErrGap if an event at or after an offset follows a gap. It reads all rows of the partition.
//
// A reader of the log cannot tell the offsets that compaction has removed from those that a salvage has. The rows can.
func CheckPartition(ctx context.Context, t *table.Table, p *catalog.Partition, from base.Offset) error {
	format, _ := streamkey.FormatOf(t.Topic.Given().BareKeyShape())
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
			if row.Offset >= from && !isFirstOrNext(previous, row.Key) {
				if err := checkFollowsDeletion(ctx, t, p, format, row.Key); err != nil {
					return err
				}
			}
			previous = row.Key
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

// checkFollowsDeletion returns ErrGap unless a deletion explains why the event before a key is missing.
func checkFollowsDeletion(ctx context.Context, t *table.Table, p *catalog.Partition, format streamkey.Format, row []byte) error {
	key, version, err := format.Split(row)
	if err != nil {
		return catalog.PartitionError(t.Topic.Name, p.Number, err)
	}
	var d deletion
	marker, isDeleted, err := t.Get(ctx, format.Stream(key).MarkerKey(), table.Current)
	if isDeleted {
		d, err = deletionOf(marker)
	}
	if err == nil && d.version < version-1 {
		return gapError(p, version-2)
	}
	return err
}
