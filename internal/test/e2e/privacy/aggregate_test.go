package privacy

import (
	"testing"
	"time"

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

// openProfiles opens an aggregate whose rows have a value that no record has. The record "forget" deletes a row.
func openProfiles(t *testing.T, d deployment, profile string) (*leat.TypedTopic[string, string], *leat.Aggregate[string, string]) {
	type note = leat.TypedRecord[string, string]
	ctx, text := t.Context(), leat.StringCodec()
	notes, err := leat.OpenTopic(ctx, d.Log, "notes", text, text, leat.TopicConfig{})
	require.NoError(t, err)
	require.NoError(t, fixture.OnlyError(notes.Produce(ctx, "ada", "joined")))
	profiles, err := leat.OpenAggregate(ctx, notes, "profiles", text, text, func(r note) []string { return []string{r.Key} },
		func(_ string, row *string, r note) error {
			if r.Value == "forget" {
				return leat.DeleteRow()
			}
			*row = profile
			return nil
		}, leat.AggregateConfig[string]{Interval: 3 * time.Minute})
	require.NoError(t, err)
	require.NoError(t, fixture.OnlyError(profiles.Sync(ctx)))
	return notes, profiles
}

func TestEraseWaitsForAggregates(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d deployment) {
		m := markers{}
		notes, _ := openProfiles(t, d, string(m.new("profile", 0)))
		require.NoError(t, fixture.OnlyError(notes.Produce(t.Context(), "ada", "forget")))
		require.Len(t, d.search(m), 1)
		require.Empty(t, erase(t, d.Log).Postponed)
		require.Empty(t, d.search(m))
	})
}

func TestEraseFailsForAStoppedAggregate(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d deployment) {
		m := markers{}
		notes, profiles := openProfiles(t, d, string(m.new("profile", 0)))
		require.NoError(t, profiles.Close())
		require.NoError(t, fixture.OnlyError(notes.Produce(t.Context(), "ada", "forget")))
		_, err := d.Log.Erase(t.Context(), nil)
		require.ErrorContains(t, err, "aggregate profiles.v1 has a lag of 1, and no process has it open")

		require.NoError(t, d.Log.DeleteAggregate(t.Context(), "profiles"))
		erase(t, d.Log)
		require.Empty(t, d.search(m))
	})
}
