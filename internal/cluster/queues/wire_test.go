package queues

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
)

func sampleShareReply() shareReply {
	d := queue.Delivery{Lock: 1, Count: 2, Losses: 1, Suspect: true, LastError: "failed"}
	d.Offset, d.Timestamp, d.LeaderEpoch, d.Key, d.NumHeaders, d.RawHeaders = 3, 4, 5, []byte{}, 1, []byte{0, 0}
	return shareReply{result: sharetype.Result{Deliveries: []queue.Delivery{d, {}}, More: true, Suspects: true, Unreceived: []queue.Ack{{Lock: 2, Type: queue.Return}},
		AckErrs: []error{nil, fmt.Errorf("offset 3: %w", queue.ErrHeld)}, ReadErr: errors.New("unreadable")}}
}

func TestShareReplyRoundTrip(t *testing.T) {
	t.Parallel()
	want := sampleShareReply()
	b, err := want.appendTo(nil)
	require.NoError(t, err)
	var got shareReply
	require.ErrorIs(t, got.decode(b, 3), errShareReply)
	require.ErrorIs(t, got.decode(b[:len(b)-1], 2), errShareReply)
	require.NoError(t, got.decode(b, 2))
	require.NoError(t, got.result.AckErrs[0])
	require.ErrorIs(t, got.result.AckErrs[1], queue.ErrHeld)
	require.EqualError(t, got.result.ReadErr, "unreadable")
	got.result.AckErrs, got.result.ReadErr = want.result.AckErrs, want.result.ReadErr
	require.Equal(t, want, got)
}

func FuzzShareReply(f *testing.F) {
	sample := sampleShareReply()
	b, err := sample.appendTo(nil)
	require.NoError(f, err)
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		var r, again shareReply
		if r.decode(b, 2) != nil {
			return
		}
		b, err := r.appendTo(nil)
		require.NoError(t, err)
		require.NoError(t, again.decode(b, 2))
		require.Equal(t, r.result.Deliveries, again.result.Deliveries)
	})
}
