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
	for name, resolve := range map[string]func(string){
		"applied": func(name string) {
			got := open(name, leat.TopicConfig{Retention: leat.Forever, RetentionBytes: 99, AlterExisting: true})
			require.Equal(t, leat.TopicConfig{Retention: leat.Forever, RetentionBytes: 99}.Properties(), got.Properties())
		},
		"altered": func(name string) {
			require.NoError(t, l.AlterTopic(t.Context(), name, func(c *leat.TopicConfig) { c.Retention = leat.Forever }))
		},
		"deleted":    func(name string) { require.NoError(t, l.DeleteTopic(t.Context(), name)) },
		"redeclared": func(name string) { open(name, leat.TopicConfig{Retention: 7 * fixture.Day, RetentionBytes: 99}) },
	} {
		open(name, leat.TopicConfig{RetentionBytes: 99})
		for _, declared := range []time.Duration{leat.Forever, leat.Forever, 0} {
			require.Equal(t, 7*fixture.Day, open(name, leat.TopicConfig{Retention: declared, RetentionBytes: 99}).Retention)
			require.Len(t, l.Alerts(), 1)
			require.Contains(t, l.Alerts()[0], "retention.ms is 604800000 instead of -1")
		}
		require.Equal(t, 1, logged.Count("topic="+name+" differences="))
		resolve(name)
		require.Empty(t, l.Alerts(), name)
	}
	for i := range 30 {
		open(strconv.Itoa(i), leat.TopicConfig{})
		open(strconv.Itoa(i), leat.TopicConfig{Retention: time.Hour})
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
	require.ErrorAs(t, open("t", time.Hour, false), new(*leat.ConfigError))
	require.ErrorAs(t, open("t", -time.Hour, true), new(*leat.ConfigError))
	require.NoError(t, open("t", time.Hour, true))
	require.Empty(t, l.Alerts())
	require.NoError(t, open("t", fixture.Day, false))
	require.Len(t, l.Alerts(), 1)
	require.Equal(t, time.Hour, fixture.Topic(t, l, "t").Config().RowTTL)
}
