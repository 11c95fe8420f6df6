package mirrorprom_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/mirror"
	"github.com/leatlog/leat/mirror/mirrorprom"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// scrape returns the samples by their short names and label values, such as "lag_records m sales".
func scrape(t *testing.T, mirrors ...*mirror.Mirror) map[string]float64 {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(mirrorprom.NewCollector(mirrors...)))
	families, err := registry.Gather()
	require.NoError(t, err)
	all := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			name := strings.TrimPrefix(f.GetName(), "leat_mirror_")
			for _, l := range m.GetLabel() {
				name += " " + l.GetValue()
			}
			all[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	return all
}

// newSource returns a Log with the topic sales, which has two partitions.
func newSource(t *testing.T) *leat.Log {
	log := leattest.New(t, leattest.WithoutLeakCheck())
	_, err := log.CreateTopic(t.Context(), "sales", leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	return log
}

func produce(t *testing.T, log *leat.Log, partition int32, values ...string) {
	p, err := log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	for _, v := range values {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "sales", Partition: partition, Value: []byte(v)})
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
}

// newMirror returns a mirror of a topic, which drops the value "drop" and fails at "bad".
func newMirror(t *testing.T, source mirror.Endpoint, name, topic string) *mirror.Mirror {
	m, err := mirror.New(source, mirror.Local(leattest.New(t, leattest.WithoutLeakCheck())), mirror.Config{
		Name: name, Topics: map[string]string{topic: ""}, Logger: slog.New(slog.DiscardHandler),
		Map: func(r *leat.Record) (bool, error) {
			if string(r.Value) == "bad" {
				return false, errors.New("bad")
			}
			return string(r.Value) != "drop", nil
		}})
	require.NoError(t, err)
	return m
}

// run runs the mirrors until they have settled, and returns a function that stops them.
func run(t *testing.T, mirrors ...*mirror.Mirror) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for _, m := range mirrors {
		running.Go(func() { assert.NoError(t, m.Run(ctx)) })
	}
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	time.Sleep(20 * time.Second)
	return stop
}

func TestCollectorTwoMirrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := newSource(t)
		a, b := newMirror(t, mirror.Local(log), "a", "sales"), newMirror(t, mirror.Local(log), "b", "missing")
		require.Equal(t, map[string]float64{
			"active a": 0, "records_total a": 0, "bytes_total a": 0, "skipped_records_total a": 0, "failures_total a": 0,
			"lag_unknown_partitions a sales": 1, "failing_partitions a sales": 0,
		}, scrape(t, a, nil), "nothing is known before Run")

		run(t, a, b)
		produce(t, log, 0, "one", "drop")
		require.NoError(t, a.Flush(t.Context()))
		time.Sleep(time.Minute)
		produce(t, log, 1, "two", "bad", "three")
		produced := time.Now()
		time.Sleep(10 * time.Second)

		got := scrape(t, a, b)
		require.Subset(t, got, map[string]float64{
			"active a": 1, "records_total a": 2, "skipped_records_total a": 1,
			"lag_records a sales": 2, "lag_unknown_partitions a sales": 0, "failing_partitions a sales": 1,
			"lost_records a sales": 0, "deletions_missing_partitions a sales": 0,
			"records_total b": 0, "lag_unknown_partitions b missing": 1, "failing_partitions b missing": 1,
		})
		require.Positive(t, got["bytes_total a"])
		require.Positive(t, got["failures_total a"])
		require.GreaterOrEqual(t, got["last_copy_timestamp_seconds a sales"], float64(produced.Unix()), "the latest of the partitions")
		require.NotContains(t, got, "lag_records b missing")
		require.NotContains(t, got, "last_copy_timestamp_seconds b missing")
	})
}

func TestCollectorOmitsLagWhileSourceIsDown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := newSource(t)
		ln, dial := listenInMemory(t)
		serving, cut := context.WithCancel(t.Context())
		served := make(chan error, 1)
		go func() { served <- log.ServeKafka(serving, ln) }()
		m := newMirror(t, mirror.Remote(kgo.SeedBrokers(ln.Addr().String()), kgo.Dialer(dial)), "m", "sales")
		run(t, m)
		require.Subset(t, scrape(t, m), map[string]float64{"lag_records m sales": 0, "lag_unknown_partitions m sales": 0})

		cut()
		require.NoError(t, <-served)
		time.Sleep(time.Minute)
		got := scrape(t, m)
		require.Subset(t, got, map[string]float64{"lag_unknown_partitions m sales": 2, "failing_partitions m sales": 2})
		require.NotContains(t, got, "lag_records m sales")
	})
}

func TestCollectorLostRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := newSource(t)
		m := newMirror(t, mirror.Local(log), "m", "sales")
		run(t, m)()
		topic, err := log.Topic(t.Context(), "sales")
		require.NoError(t, err)
		for n := range int32(2) {
			produce(t, log, n, "a", "b", "c")
			p, err := topic.Partition(n)
			require.NoError(t, err)
			require.NoError(t, p.DeleteRecords(t.Context(), leat.Offset(1+n)))
		}
		run(t, m)
		require.Subset(t, scrape(t, m), map[string]float64{"lost_records m sales": 3, "records_total m": 3, "lag_records m sales": 0})
	})
}

func listenInMemory(t *testing.T) (net.Listener, func(context.Context, string, string) (net.Conn, error)) {
	host := faultnet.New(1).Node("127.0.0.1")
	ln, err := host.Listen("127.0.0.1:9092")
	require.NoError(t, err)
	return ln, func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }
}
