package update

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A copy for each call took hundreds of MB while a busy Log's disk hung.
func TestCallsShareTheAbandonedTransactions(t *testing.T) {
	var a abandonedTxs
	first, second := make(chan struct{}), make(chan struct{})
	a.add(abandonedTx{done: first})
	a.add(abandonedTx{done: second})
	before := a.running()
	require.Same(t, &before[0], &a.running()[0])

	close(first)
	require.Equal(t, []abandonedTx{{done: second}}, a.running())
	require.Equal(t, []abandonedTx{{done: first}, {done: second}}, before)
}
