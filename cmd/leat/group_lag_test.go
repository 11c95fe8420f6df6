package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leatprom"
	"github.com/leatlog/leat/leattest"
)

func TestToolsAgreeOnLag(t *testing.T) {
	t.Parallel()
	ctx, l := t.Context(), leattest.New(t)
	brokers := leattest.ServeKafka(t, l)
	in, _ := leatOn(t, brokers)
	in("", "topic", "create", "t", "-p", "1")
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers), kgo.TransactionalID("id"), kgo.DefaultProduceTopic("t"))
	require.NoError(t, err)
	defer client.Close()
	for i := range 3 { // a record and a marker each
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(ctx, kgo.StringRecord("v")).FirstErr())
		require.NoError(t, client.EndTransaction(ctx, i < 2))
	}
	cases := []struct {
		group                   string
		committed, lag, deleted int64
	}{{"overtaken", 0, 1, 1}, {"behind", 1, 1, 0}, {"finished", 3, 0, 0}} // behind is at a deleted marker
	for _, c := range cases {
		require.NoError(t, l.SetGroupOffsets(ctx, c.group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: leat.Offset(c.committed)}}))
	}
	topic, err := l.Topic(ctx, "t")
	require.NoError(t, err)
	p, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, p.DeleteRecords(ctx, 2))

	get := func(h http.Handler, path string) string {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost"+path, nil))
		require.Equal(t, http.StatusOK, w.Code, w.Body)
		return w.Body.String()
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(leatprom.NewCollector(l, leatprom.WithGroupLag(10, nil)))
	metrics := get(promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), "/")
	ui, err := console.New(l)
	require.NoError(t, err)
	defer func() { require.NoError(t, ui.Close()) }()
	for _, c := range cases {
		d := parse[[]describedGroup](t, in("", "group", "describe", c.group, "--json"))[0]
		assert.Equal(t, []int64{c.lag, c.deleted}, []int64{d.Lag, d.Deleted}, c.group)
		assert.Contains(t, metrics, fmt.Sprintf("leat_group_lag_records{group=%q,topic=\"t\"} %d\n", c.group, c.lag))
		page := get(ui, "/group?name="+c.group)
		assert.Contains(t, page, fmt.Sprintf("lag of %d record", c.lag))
		assert.Contains(t, page, fmt.Sprintf(`data-name="lag">%d<`, c.lag))
	}
	overview := get(ui, "/")
	assert.Contains(t, overview, "Group overtaken has not read 1 offset that the log no longer has.")
	assert.NotContains(t, overview, "Group behind has not read")
	assert.NotContains(t, overview, "Group finished")
}
