package serve

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

func TestRetentionFlag(t *testing.T) {
	for text, want := range map[string]time.Duration{"forever": leat.Forever, "2147483647m": leat.Forever, "90m": 90 * time.Minute, "0": 0} {
		var parsed, again RetentionFlag
		require.NoError(t, parsed.Set(text))
		require.EqualValues(t, want, parsed, text)
		require.NoError(t, again.Set(parsed.String()))
		require.Equal(t, parsed, again, text)
	}
	require.Error(t, new(RetentionFlag).Set("never"))
}
