package rowfilter

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFilterHasItsKeysAndFewOthers(t *testing.T) {
	const keys = 50_000
	for _, tt := range []struct{ bytesMax, bytes, othersMax int64 }{
		{1 << 20, 2 * keys, keys / 100},
		{keys, keys, keys / 20},
	} {
		f := New(keys, tt.bytesMax)
		require.Equal(t, tt.bytes, f.Bytes())
		for i := range keys {
			f.Add(fmt.Append(nil, "in", i))
		}
		var others int64
		for i := range keys {
			require.True(t, f.MayContain(fmt.Append(nil, "in", i)))
			if f.MayContain(fmt.Append(nil, "out", i)) {
				others++
			}
		}
		require.Less(t, others, tt.othersMax)
	}
	require.Nil(t, New(keys, keys-1))
	require.Nil(t, New(1, minBytes-1))
}
