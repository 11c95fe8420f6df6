package db

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/keys"
)

func TestDamageOfAbortedTransactionsTouchesItsPartition(t *testing.T) {
	damaged := Damage{spans: []keySpan{{keys.Entry(keys.KindAborted, 1, 0), keys.Entry(keys.KindAborted, 1, 9)}}}
	require.True(t, damaged.Touches(1))
	require.False(t, damaged.Touches(2))
}
