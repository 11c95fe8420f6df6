package topic

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestDefaultRetentionKeepsOldRecords(t *testing.T) {
	onEachLog(t, func(t *testing.T, l testLog) {
		topic := fixture.CreateTopic(t, l.Log, "orders", leat.TopicConfig{})
		require.Equal(t, leat.Forever, topic.Config().Retention)
		old := leat.Record{Topic: "orders", Value: []byte("a lamp"), Timestamp: time.Now().AddDate(-1, 0, 0)}
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Produce(old) }))
		require.NoError(t, fixture.OnlyError(fixture.Topic(t, l.server, "orders").ApplyRetention(t.Context())))
		require.Equal(t, []string{"a lamp"}, fixture.CommittedValues(t, l.Log, "orders"))
	})
}

func TestDeclaredRetentionDiffers(t *testing.T) {
	onEachLog(t, func(t *testing.T, l testLog) {
		open := func(on *leat.Log, cfg leat.TopicConfig) error {
			return fixture.OnlyError(leat.OpenTopic(t.Context(), on, "orders", leat.StringCodec(), leat.StringCodec(), cfg))
		}
		require.NoError(t, open(l.Log, leat.TopicConfig{Retention: time.Hour, RetentionBytes: 1 << 30}))
		for want, cfg := range map[string]leat.TopicConfig{
			`Retention.*Forever.*1h0m0s`:            {Retention: leat.Forever},
			`Retention.*1m0s.*1h0m0s`:               {Retention: time.Minute},
			`RetentionBytes.*Unlimited.*1073741824`: {RetentionBytes: leat.Unlimited},
			`CleanupPolicy.*compact.*delete`:        {CleanupPolicy: leat.Compact},
		} {
			err := open(l.Log, cfg)
			require.ErrorAs(t, err, new(*leat.ConfigError))
			require.Regexp(t, `"orders".*`+want+`.*AlterExisting`, err.Error())
		}
		require.NoError(t, open(l.Log, leat.TopicConfig{}))
		require.NoError(t, open(l.server, leat.TopicConfig{Retention: leat.Forever, AlterExisting: true}))
		require.NoError(t, open(l.Log, leat.TopicConfig{Retention: leat.Forever}), "a dialed Log must see the change at once")
	})
}

func TestNilLoggerPassesWarningsToDefault(t *testing.T) {
	var logged fixture.LogBuffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&logged, nil)))
	for _, health := range []*leat.Health{nil, new(leat.Health)} {
		synctest.Test(t, func(t *testing.T) {
			before := logged.Count("declared topic config is not applied")
			l, err := leat.Open(t.Context(), leat.Config{InMemory: true, Health: health})
			require.NoError(t, err)
			defer func() { require.NoError(t, l.Close()) }()
			for _, partitions := range []int{1, 2} {
				require.NoError(t, fixture.OnlyError(leat.OpenTopic(t.Context(), l, "t", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: partitions})))
			}
			require.Equal(t, before+1, logged.Count("declared topic config is not applied"))
			require.Zero(t, logged.Count("level=INFO"))
		})
	}
}

func TestOpenDeadLetterTopicRaisesNoAlert(t *testing.T) {
	l := fixture.Open(t, leat.Config{TopicDefaults: leat.TopicConfig{Retention: time.Hour}})
	fixture.CreateTopic(t, l, "dlq.mailer", leat.TopicConfig{MaxMessageBytes: 4 << 20})
	require.NoError(t, fixture.OnlyError(leat.OpenTopic(t.Context(), l, "dlq.mailer", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})))
	require.Empty(t, l.Alerts())
}
