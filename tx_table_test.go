package leat

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTxGetRecord(t *testing.T) {
	l := openTest(t, Config{})
	table := mustTable(t, l, "t", 1)
	put(t, l, table, "other=0")
	written := Record{Topic: "t", Key: []byte("k"), Value: []byte("v"), Timestamp: time.UnixMilli(1000), Headers: []Header{{Key: "h", Value: []byte("1")}}}
	require.NoError(t, l.Update(t.Context(), func(tx *Tx) error {
		_, ok, err := tx.GetRecord(table, written.Key)
		require.NoError(t, err)
		require.False(t, ok)
		require.NoError(t, tx.Produce(written))
		r, _, err := tx.GetRecord(table, written.Key)
		written.Offset = -1
		require.Equal(t, written, r)
		return err
	}))
	require.NoError(t, l.Update(t.Context(), func(tx *Tx) error {
		r, _, err := tx.GetRecord(table, written.Key)
		written.Offset = 1
		require.Equal(t, written, r)
		return err
	}))
}

// Each record stores the offset of the row that the previous record wrote.
func TestTxGetRecordHasOffsetInProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := openTest(t, Config{})
		mustTopic(t, l, "in", TopicConfig{})
		table := mustTable(t, l, "t", 1)
		put(t, l, table, "k=")
		produceTo(t, l, "in", 0, numbers(5)...)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.ErrorIs(t, l.Process(ctx, "g", []string{"in"}, func(tx *Tx, _ Record) error {
			time.Sleep(time.Second) // lets rounds overlap
			r, _, err := tx.GetRecord(table, []byte("k"))
			if err != nil {
				return err
			}
			return tx.Put(table, r.Key, append(r.Value, '0'+byte(r.Offset)))
		}), context.DeadlineExceeded)
		require.Equal(t, []string{"k=01234"}, rows(t, table.Range(t.Context(), nil, nil)))
	})
}
