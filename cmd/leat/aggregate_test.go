package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
	"github.com/leatlog/leat/leattest"
)

func TestAggregateList(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	in, fail := leatOn(t, leattest.ServeKafka(t, log))
	require.JSONEq(t, "[]", in("", "aggregate", "list", "--json"))
	fixture.OpenAggregates(t, log)

	var all []aggregatestate.Status
	require.NoError(t, json.Unmarshal([]byte(in("", "aggregate", "list", "--json")), &all))
	require.Equal(t, []aggregatestate.Status{
		{Name: "usage", Version: 1, Source: "calls", Processes: 1, Progress: 1},
		{Name: "usage", Version: 2, Source: "calls", Lag: 3, Progress: 0.25, Failure: fixture.AggregateFailure},
	}, all)
	require.Contains(t, strings.Join(strings.Fields(in("", "aggregate", "list")), " "), "usage 1 calls running 1 0 0 - usage 2 calls failed 0 3 0 leat: processing")
	require.Contains(t, fail(1, "table", "put", "usage.v1", "all", "5"), "belongs to an aggregate")
	require.Contains(t, fail(1, "table", "delete", "usage.v1", "all"), "belongs to an aggregate")
}
