package db

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"
)

// Reclaiming space deletes range keys, to make Pebble compact a range.
func TestOperationsOfTheStoreCanBeReplayed(t *testing.T) {
	b := new(pebble.Batch)
	from, to := []byte{1}, []byte{2}
	require.NoError(t, errors.Join(b.Set(from, nil, nil), b.Delete(from, nil), b.DeleteRange(from, to, nil),
		b.RangeKeyDelete(from, to, nil), b.LogData(nil, nil)))
	require.NoError(t, eachValueRef(b.Repr(), nil))
	require.NoError(t, b.Merge(from, to, nil))
	require.ErrorContains(t, eachValueRef(b.Repr(), nil), "cannot be replayed")
}
