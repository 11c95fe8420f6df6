package lifecycle

import (
	"iter"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

type streamEvent = leat.Event[string, string]

func openStreams(x *owned) *leat.Streams[string, string] {
	return prepared(leat.OpenStreams(x.Context(), x.l, "events", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{}))
}

// valuesUntilError returns the values of the events before the first error.
func valuesUntilError(events iter.Seq2[streamEvent, error]) (values []string, _ error) {
	for e, err := range events {
		if err != nil {
			return values, err
		}
		values = append(values, e.Value)
	}
	return values, nil
}

func TestSalvagedStreamReportsItsGap(t *testing.T) {
	onOnlyCopy(t, func(x *owned) {
		ctx, streams := x.Context(), openStreams(x)
		for _, value := range []string{"a", "the needle", "c"} {
			prepared(streams.Append(ctx, "ann", leat.AnyVersion, value))
		}
		prepared(streams.Append(ctx, "bob", 0, "b"))
		prepared(x.l.Erase(ctx, nil)) // writes the rows to an sstable
		x.stop()
		x.rot("the needle")
		require.Equal(x, []leat.LostRecords{{Topic: "events", Offset: 1, Next: 2, Count: 1}}, x.accept().Records)

		streams = openStreams(x)
		requireGap := func(events iter.Seq2[streamEvent, error]) {
			values, err := valuesUntilError(events)
			require.Equal(x, []string{"a"}, values)
			require.ErrorIs(x, err, leat.ErrStreamGap)
		}
		requireGap(streams.Read(ctx, "ann", 0))
		requireGap(streams.Follow(ctx, "ann", 0))
		require.NoError(x, x.l.View(ctx, func(tx *leat.Tx) error {
			requireGap(streams.ReadTx(tx, "ann", 0))
			return nil
		}))
		require.ErrorIs(x, errOf(streams.Append(ctx, "ann", 1, "in the gap")), leat.ErrStreamGap)
		require.Equal(x, &leat.VersionError{Topic: "events", Expected: 0, Actual: 3}, errOf(streams.Append(ctx, "ann", 0, "new")))
		require.Equal(x, []string{"b"}, prepared(valuesUntilError(streams.Read(ctx, "bob", 0))))

		count := func() (*leat.TypedTable[string, int], error) {
			a := prepared(leat.OpenAggregate(ctx, streams.Topic(), "count", leat.StringCodec(), leat.IntCodec[int](),
				func(streamEvent) []string { return []string{"all"} },
				func(_ string, n *int, _ streamEvent) error {
					*n++
					return nil
				}, leat.AggregateConfig[string]{}))
			defer a.Close()
			return a.Sync(ctx)
		}
		err := errOf(count())
		require.ErrorIs(x, err, leat.ErrMissingHistory)
		require.ErrorIs(x, err, leat.ErrStreamGap)

		require.NoError(x, streams.Delete(ctx, "ann"))
		require.Equal(x, []string{""}, prepared(valuesUntilError(streams.Read(ctx, "ann", 0))))
		require.NoError(x, errOf(count()))
	})
}
