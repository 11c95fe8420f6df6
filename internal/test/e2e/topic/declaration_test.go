package topic

import (
	"log/slog"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestOpenTopicWithAnotherConfig(t *testing.T) {
	t.Parallel()
	var logged fixture.LogBuffer
	l := fixture.Open(t, leat.Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))})
	open := func(name string, cfg leat.TopicConfig) leat.TopicConfig {
		topic, err := leat.OpenTopic(t.Context(), l, name, leat.StringCodec(), leat.StringCodec(), cfg)
		require.NoError(t, err)
		return topic.Untyped().Config()
	}
	const builtin, larger = 1_048_588, 2 << 20
	for name, resolve := range map[string]func(string){
		"applied": func(name string) {
			got := open(name, leat.TopicConfig{MaxMessageBytes: larger, RetentionBytes: 99, AlterExisting: true})
			require.Equal(t, leat.TopicConfig{MaxMessageBytes: larger, RetentionBytes: 99}.Properties(), got.Properties())
		},
		"altered": func(name string) {
			require.NoError(t, l.AlterTopic(t.Context(), name, func(c *leat.TopicConfig) { c.MaxMessageBytes = larger }))
		},
		"deleted":    func(name string) { require.NoError(t, l.DeleteTopic(t.Context(), name)) },
		"redeclared": func(name string) { open(name, leat.TopicConfig{MaxMessageBytes: builtin, RetentionBytes: 99}) },
	} {
		open(name, leat.TopicConfig{RetentionBytes: 99})
		for _, declared := range []int{larger, larger, 0} {
			require.Equal(t, builtin, open(name, leat.TopicConfig{MaxMessageBytes: declared, RetentionBytes: 99}).MaxMessageBytes)
			require.Len(t, l.Alerts(), 1)
			require.Contains(t, l.Alerts()[0], "max.message.bytes is 1048588 instead of 2097152")
		}
		require.Equal(t, 1, logged.Count("topic="+name+" differences="))
		resolve(name)
		require.Empty(t, l.Alerts(), name)
	}
	for i := range 30 {
		open(strconv.Itoa(i), leat.TopicConfig{})
		open(strconv.Itoa(i), leat.TopicConfig{MaxMessageBytes: larger})
	}
	require.Len(t, l.Alerts(), 11)
}

func TestOpenTableWithAnotherTTL(t *testing.T) {
	t.Parallel()
	l := fixture.Open(t, leat.Config{})
	open := func(name string, ttl time.Duration, alter bool) error {
		return fixture.OnlyError(leat.OpenTable(t.Context(), l, name, leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{RowTTL: ttl, AlterExisting: alter}))
	}
	plain := fixture.CreateTopic(t, l, "plain", leat.TopicConfig{})
	require.ErrorAs(t, open("plain", 0, true), new(*leat.ConfigError))
	require.Equal(t, leat.Delete, plain.Config().CleanupPolicy)

	require.NoError(t, open("t", 0, false))
	require.ErrorContains(t, open("t", time.Hour, false), "differs from the existing topic's 0s")
	require.ErrorAs(t, open("t", -time.Hour, true), new(*leat.ConfigError))
	require.NoError(t, open("t", time.Hour, true))
	require.Empty(t, l.Alerts())
	require.ErrorContains(t, open("t", fixture.Day, false), "differs from the existing topic's 1h0m0s")
	require.NoError(t, open("t", 0, false))
	require.Len(t, l.Alerts(), 1)
	require.Equal(t, time.Hour, fixture.Topic(t, l, "t").Config().RowTTL)
	require.NoError(t, open("t", 0, true))
	require.Empty(t, l.Alerts())
	require.Zero(t, fixture.Topic(t, l, "t").Config().RowTTL)
}
