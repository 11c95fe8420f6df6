package table

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestTxGetRecord(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	table := mustTable(t, l, "t", 1)
	put(t, l, table, "other=0")
	written := leat.Record{Topic: "t", Key: []byte("k"), Value: []byte("v"), Timestamp: time.UnixMilli(1000), Headers: []leat.Header{{Key: "h", Value: []byte("1")}}}
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		_, ok, err := tx.GetRecord(table, written.Key)
		require.NoError(t, err)
		require.False(t, ok)
		require.NoError(t, tx.Produce(written))
		r, _, err := tx.GetRecord(table, written.Key)
		written.Offset = -1
		require.Equal(t, written, r)
		return err
	}))
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		r, _, err := tx.GetRecord(table, written.Key)
		written.Offset = 1
		require.Equal(t, written, r)
		return err
	}))
}

// Each record stores the offset of the row that the previous record wrote.
func TestTxGetRecordHasOffsetInProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		table := mustTable(t, l, "t", 1)
		put(t, l, table, "k=")
		fixture.Produce(t, l, "in", 0, numbers(5)...)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, _ leat.Record) error {
			time.Sleep(time.Second) // lets rounds overlap
			r, _, err := tx.GetRecord(table, []byte("k"))
			if err != nil {
				return err
			}
			return tx.Put(table, r.Key, append(r.Value, '0'+byte(r.Offset)))
		}), context.DeadlineExceeded)
		require.Equal(t, []string{"k=01234"}, rows(t, table.Scan(t.Context(), leat.KeyRange{})))
	})
}
