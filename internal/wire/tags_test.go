package wire

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The leat-specific tagged fields round-trip, and are absent from ordinary client requests.
func TestNodeTagsRoundTrip(t *testing.T) {
	t.Parallel()
	end := kmsg.NewPtrEndTxnRequest()
	end.Version = 5
	require.Zero(t, Settles(end))
	for most, want := range map[time.Duration]time.Duration{3 * time.Second: 3 * time.Second, time.Hour: settleMax, 1 << 62: settleMax} {
		Settle(end, most)
		got := kmsg.NewPtrEndTxnRequest()
		got.Version = 5
		require.NoError(t, got.ReadFrom(end.AppendTo(nil)))
		require.Equal(t, want, Settles(got))
	}
	end.UnknownTags.Set(settleTag, []byte{1})
	require.Zero(t, Settles(end))

	produce := kmsg.NewPtrProduceRequest()
	produce.Version = 12
	_, is := Updates(produce)
	require.False(t, is)
	for _, conditions := range [][]byte{nil, {1, 2, 3}} {
		Update(produce, conditions)
		got := kmsg.NewPtrProduceRequest()
		got.Version = 12
		require.NoError(t, got.ReadFrom(produce.AppendTo(nil)))
		b, is := Updates(got)
		require.True(t, is)
		require.Equal(t, len(conditions), len(b))
		require.Subset(t, b, conditions)
	}
}
