package keymap

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestKeyMap(t *testing.T) {
	m := New(1_000_000, 1)
	n := 0
	for m.HasCapacity(1) {
		m.Put(HashKey(fmt.Append(nil, n)), base.Offset(n))
		n++
	}
	require.Equal(t, m.limit, n)
	for i := range n {
		require.Equal(t, base.Offset(i), m.Get(HashKey(fmt.Append(nil, i))))
	}
	require.Equal(t, base.Offset(-1), m.Get(HashKey([]byte("other"))))
	m.Put(HashKey([]byte("0")), 77)
	require.Equal(t, base.Offset(77), m.Get(HashKey([]byte("0"))))
	require.Equal(t, n, m.used)
	require.LessOrEqual(t, len(New(1<<62, 1<<20).offsets)*slotBytes, 1<<20)
	require.Less(t, len(New(10, 1<<20).offsets), 100)
}
