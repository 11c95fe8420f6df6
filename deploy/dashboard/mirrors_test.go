package dashboard

import (
	"context"
	"errors"
	"log/slog"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	client "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
	"github.com/leatlog/leat/leatprom"
	"github.com/leatlog/leat/mirror"
	"github.com/leatlog/leat/mirror/mirrorprom"
)

// startMirrors starts mirrors between the topics of one Log, each named after its condition. It returns
// the address of their metrics and the Log's.
func startMirrors(t *testing.T) (metrics string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	log, err := leat.Open(ctx, leat.Config{InMemory: true, AutoCreateTopics: true, Groups: leat.GroupsConfig{InitialRebalanceDelay: leat.AtOnce}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	p, err := log.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(ctx, leat.Record{Topic: "sales", Value: []byte("v")})
	require.NoError(t, err)

	newMirror := func(name, topic string) *mirror.Mirror {
		cfg := mirror.Config{Name: name, Topics: map[string]string{topic: name}, ExactlyOnce: name == "healthy", Logger: slog.New(slog.DiscardHandler)}
		if name == "paused" {
			cfg.Map = func(*leat.Record) (bool, error) { return false, errors.New("rejected") }
		}
		m, err := mirror.New(mirror.Local(log), mirror.Local(log), cfg)
		require.NoError(t, err)
		return m
	}
	// flushed runs a mirror up to the end, and changes the state that it has committed.
	flushed := func(name string, change func(*mirrorstate.State)) *mirror.Mirror {
		m, ran := newMirror(name, "sales"), make(chan error, 1)
		running, stop := context.WithCancel(ctx)
		go func() { ran <- m.Run(running) }()
		err := m.Flush(ctx)
		stop()
		require.NoError(t, errors.Join(err, <-ran))
		offsets, err := log.GroupOffsets(ctx, mirrorstate.SourcePrefix+name)
		require.NoError(t, err)
		for tp, o := range offsets {
			s := mirrorstate.Decode(int64(o.Offset), o.Metadata)
			change(&s)
			o.Metadata, err = s.Encode()
			require.NoError(t, err)
			offsets[tp] = o
		}
		require.NoError(t, log.SetGroupOffsets(ctx, mirrorstate.SourcePrefix+name, offsets))
		return newMirror(name, "sales")
	}
	mirrors := []*mirror.Mirror{
		newMirror("healthy", "sales"), newMirror("paused", "sales"), newMirror("missing", "none"),
		flushed("lost", func(s *mirrorstate.State) { s.Lost = 3 }),
		flushed("deletions", func(s *mirrorstate.State) { s.DeletionsMissing = true }),
	}
	for _, m := range mirrors {
		runRepeatedly(t, m.Run)
	}
	require.NoError(t, mirrors[0].Flush(ctx))

	registry := client.NewRegistry()
	registry.MustRegister(mirrorprom.NewCollector(append(mirrors, newMirror("stopped", "sales"))...), leatprom.NewCollector(log, leatprom.WithGroupLag(100, nil)))
	server := httptest.NewServer(promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.HTTPErrorOnError}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// TestMirrorAlerts checks that each alert fires for the mirrors with its fault, and for no others.
func TestMirrorAlerts(t *testing.T) {
	testenv.SoakOnly(t, "needs Prometheus")
	p := startPrometheus(t, prometheusProgram(t), map[string][]string{"mirrors": {startMirrors(t)}})
	firing := map[string][]string{ // by the first metric of the alert
		"leat_mirror_failing_partitions":           {"deletions", "missing", "paused"},
		"leat_mirror_lag_unknown_partitions":       {"missing", "stopped"},
		"leat_mirror_lag_records":                  {"paused"},
		"leat_mirror_lost_records":                 {"lost"},
		"leat_mirror_deletions_missing_partitions": {"deletions"},
		"leat_mirror_active":                       {"stopped"},
		"leat_group_lag_records":                   {"leat-mirror.deletions", "leat-mirror.healthy", "leat-mirror.lost", "leat-mirror.paused"},
	}
	// A scrape during the mirrors' start stays in the ranges of the alerts, so shorten them. The lag alert gets a threshold
	// that every group exceeds.
	shorten := strings.NewReplacer("[5m]", "[5s]", "[10m]", "[5s]", "> 1e6", ">= 0")
	for _, alert := range alerts(t) {
		metric := metricName.FindString(alert)
		want, ok := firing[metric]
		require.True(t, ok || !strings.HasPrefix(metric, "leat_mirror_"), "%s is not tested", alert)
		if !ok {
			continue
		}
		delete(firing, metric)
		require.EventuallyWithT(t, func(c *assert.CollectT) {
			samples, err := p.query(t.Context(), shorten.Replace(alert))
			require.NoError(c, err)
			var got []string
			for _, s := range samples {
				got = append(got, s.Metric["mirror"]+s.Metric["group"])
			}
			slices.Sort(got)
			require.Equal(c, want, got)
		}, time.Minute, scrapeInterval/4, alert)
	}
	require.Empty(t, firing, "dashboard.md lacks these alerts")
}
