package erase

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestEraseRemovesDeletedRowsOfAnAggregate(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d deployment) {
		ctx, m := t.Context(), markers{}
		notes, err := leat.OpenTopic(ctx, d.Log, "notes", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		type note = leat.TypedRecord[string, string]
		latest, err := leat.OpenAggregate(ctx, notes, "latest", leat.StringCodec(), leat.StringCodec(), func(r note) []string { return []string{r.Key} },
			func(_ string, row *string, r note) error {
				if *row = r.Value; r.Value == "forget" {
					return leat.DeleteRow()
				}
				return nil
			}, leat.AggregateConfig[string]{})
		require.NoError(t, err)
		require.NoError(t, d.AlterTopic(ctx, "latest.v1", func(c *leat.TopicConfig) { c.DeleteRetention = leat.AtOnce }))
		customer := string(m.new("key", 0))
		for _, value := range []string{string(m.new("value", 0)), "forget"} {
			require.NoError(t, fixture.OnlyError(notes.Produce(ctx, customer, value)))
			require.NoError(t, fixture.OnlyError(latest.Sync(ctx)))
		}
		require.Len(t, d.search(m), 2)
		require.NoError(t, fixture.Partition(t, d.Log, "notes", 0).DeleteRecords(ctx, 2))
		require.Zero(t, erase(t, d.Log))
		require.Empty(t, d.search(m))
	})
}
