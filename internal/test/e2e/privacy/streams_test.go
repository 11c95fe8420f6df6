package privacy

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestEraseRemovesAStreamWithItsKey(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d deployment) {
		type event = leat.Event[string, string]
		ctx, m, text := t.Context(), markers{}, leat.StringCodec()
		streams, err := leat.OpenStreams(ctx, d.Log, "customers", text, text, leat.TopicConfig{Partitions: 2})
		require.NoError(t, err)
		profile := string(m.new("row of the aggregate", 0))
		profiles, err := leat.OpenAggregate(ctx, streams.Topic(), "profiles", text, text, func(e event) []string { return []string{e.Key.Stream} },
			func(_ string, row *string, e event) error {
				if e.Tombstone {
					return leat.DeleteRow()
				}
				*row = profile
				return nil
			}, leat.AggregateConfig[string]{})
		require.NoError(t, err)
		customer := string(m.new("key", 0))
		require.NoError(t, fixture.OnlyError(streams.Append(ctx, customer, 0, string(m.new("event", 0)), string(m.new("large event", 100<<10)))))
		require.NoError(t, fixture.OnlyError(profiles.Sync(ctx)))
		require.Len(t, d.search(m), 4)

		require.NoError(t, streams.Delete(ctx, customer))
		require.Zero(t, erase(t, d.Log))
		require.Empty(t, d.search(m))
		version, err := streams.Append(ctx, customer, leat.AnyVersion)
		require.NoError(t, err)
		require.EqualValues(t, 3, version)
	})
}
