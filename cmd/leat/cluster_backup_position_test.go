package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// A backup has the gaps of its source's compaction, but has not been compacted itself. A gap at the last
// record that a view read is no sign of a different history.
func TestTablePositionResumesInBackupOfCompactedTable(t *testing.T) {
	inQueueBackups(t, true, func(x *queueBackups) {
		x.queues = 0
		x.createTopic("rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
		rows, err := x.l.Table(x.ctx, "rows")
		require.NoError(x, err)
		put := func(key, value string) {
			require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Put(rows, []byte(key), []byte(value)) }))
		}
		var position leat.TablePosition
		catchUp := func(table *leat.Table) (values []string) {
			for c, err := range table.Changes(x.ctx, leat.KeyRange{}, position) {
				require.NoError(x, err)
				if position = c.Position; c.Kind == leat.ChangeReady {
					break
				}
				values = append(values, string(c.Record.Value))
			}
			return values
		}
		put("a", "1")
		put("b", "2")
		require.Equal(x, []string{"1", "2"}, catchUp(rows))
		put("b", "3")
		_, err = rows.Topic().Compact(x.ctx)
		require.NoError(x, err)

		l := x.open(x.backUp(true), false)
		defer func() { require.NoError(x, l.Close()) }()
		restored, err := l.Table(x.ctx, "rows")
		require.NoError(x, err)
		require.Equal(x, []string{"3"}, catchUp(restored))
	})
}
