package leatprom_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leatprom"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/mirror"
	"github.com/leatlog/leat/mirror/mirrorprom"
)

var update = flag.Bool("update", false, "rewrite docs/reference/metrics.md")

const docsHead = "# Metrics\n\n" +
	"Package `leatprom` exports these metrics from `Log.Metrics()`, `Topic.StoredPartitionInfos` and, with\n" +
	"`WithGroupLag`, `Log.GroupLag` and `Log.DescribeQueue`. Counters start at 0 when the Log is opened. Only cluster nodes export\n" +
	"`leat_cluster_` metrics, and only the nodes that store a partition export its `leat_partition_`\n" +
	"metrics. `leat_certificate_` metrics need `WithCertificateExpiry`, which `leat serve` sets.\n" +
	"`leat_tiered_` metrics are 0 without a [bucket](object-storage.md).\n" +
	"`leat_mirror_` metrics come from package `mirror/mirrorprom` or `leat mirror run --metrics`, in the process of the [mirror](mirror.md).\n" +
	"Their `topic` is the source topic, and their counters start at 0 in `mirror.New`.\n" +
	"A test checks this page, and `go test ./leatprom -update` regenerates it.\n\n" +
	"| metric | type | labels | description |\n" +
	"|---|---|---|---|\n"

// TestDocs checks that docs/reference/metrics.md matches the metrics that a registry gathers.
func TestDocs(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	l := newClusterLog(t)
	fillQueue(t, l, "q")
	recordBackup(t, l)
	fixture.OpenAggregates(t, l)
	c := leatprom.NewCollector(l, leatprom.WithGroupLag(10, nil),
		leatprom.WithCertificateExpiry(func() map[string]time.Time { return map[string]time.Time{"cert.pem": time.Now()} }))
	require.NoError(t, registry.Register(c))
	mirrors := mirrorprom.NewCollector(newRunningMirror(t))
	require.NoError(t, registry.Register(mirrors))
	families, err := registry.Gather()
	require.NoError(t, err)
	dir := t.TempDir()
	for _, remote := range []*leat.RemoteConfig{{Bucket: leattest.NewBucket()}, nil} { // the second start lacks its backup
		l, err := leat.Open(t.Context(), leat.Config{Dir: dir, Remote: remote})
		require.NoError(t, err)
		standalone := prometheus.NewPedanticRegistry()
		require.NoError(t, standalone.Register(leatprom.NewCollector(l)))
		if remote != nil {
			require.NoError(t, l.WaitBackup(t.Context()))
		}
		more, err := standalone.Gather()
		require.NoError(t, err)
		require.NoError(t, l.Close())
		families = append(families, more...)
	}
	dialed, client := prometheus.NewPedanticRegistry(), leatprom.NewCollector(leattest.Dial(t, l))
	require.NoError(t, dialed.Register(client))
	more, err := dialed.Gather()
	require.NoError(t, err)
	require.Empty(t, samples(t, client, "leat_storage_failed"), "it is unknown")
	families = append(families, more...)
	byName := make(map[string]int)
	for i, f := range families {
		byName[f.GetName()] = i
	}
	descs := make(chan *prometheus.Desc, 1000)
	c.Describe(descs)
	mirrors.Describe(descs)
	require.Len(t, byName, len(descs), "every described metric is collected")

	var b strings.Builder
	b.WriteString(docsHead)
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		f := families[byName[name]]
		var labels []string
		for _, l := range f.GetMetric()[0].GetLabel() {
			labels = append(labels, l.GetName())
		}
		slices.Reverse(labels)
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", f.GetName(), strings.ToLower(f.GetType().String()), strings.Join(labels, ", "), f.GetHelp())
	}
	const path = "../docs/reference/metrics.md"
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(b.String()), 0o644))
	}
	got, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, b.String(), string(got), "run go test ./leatprom -update")
}

// newRunningMirror returns a mirror that has copied a record, and runs until the test ends.
func newRunningMirror(t *testing.T) *mirror.Mirror {
	l := leattest.New(t, leattest.WithoutLeakCheck(), leattest.WithConfig(func(cfg *leat.Config) {
		cfg.AutoCreateTopics, cfg.Groups.InitialRebalanceDelay = true, leat.AtOnce
	}))
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "a", Value: []byte("v")})
	require.NoError(t, err)
	m, err := mirror.New(mirror.Local(l), mirror.Local(l), mirror.Config{Name: "m", Topics: map[string]string{"a": "b"}})
	require.NoError(t, err)
	ran := make(chan error, 1)
	go func() { ran <- m.Run(t.Context()) }()
	t.Cleanup(func() { require.NoError(t, <-ran) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, m.Flush(ctx))
	return m
}
