package serve

import (
	"log/slog"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// The default flags neither replace the owner's deletion policy, nor add to it.
func TestServeStoresOnlyTheFlagsThatAreSet(t *testing.T) {
	dir := t.TempDir()
	alertsOf := func(cfg leat.Config) []string {
		l, err := leat.Open(t.Context(), cfg)
		require.NoError(t, err)
		defer func() { require.NoError(t, l.Close()) }()
		return l.Alerts()
	}
	serve := func(args ...string) []string {
		var c Config
		f := pflag.NewFlagSet("serve", pflag.ContinueOnError)
		c.addFlags(f)
		require.NoError(t, f.Parse(append(args, "--dir", dir)))
		cfg, err := c.LogConfig(slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		return alertsOf(cfg)
	}
	require.Empty(t, serve())
	require.Empty(t, alertsOf(leat.Config{Dir: dir}))

	require.Empty(t, alertsOf(leat.Config{Dir: dir, TopicDefaults: leat.TopicConfig{Retention: time.Hour}}))
	alerts := serve()
	require.Len(t, alerts, 1)
	require.Contains(t, alerts[0], ": retention.ms is 3600000 instead of -1 (TopicDefaults.Retention, --topic-default);")
	require.Contains(t, alerts[0], "--reset-deletion-policy")
	require.Empty(t, serve("--reset-deletion-policy"))
	require.Empty(t, serve())
}
