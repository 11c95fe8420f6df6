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
		{Name: "usage", Version: 1, Source: "calls", Processes: 1, Progress: 1, FailedPartition: -1, FailedOffset: -1},
		{Name: "usage", Version: 2, Source: "calls", Processes: 1, Lag: 3, Progress: 0.25, Failure: fixture.AggregateFailure, FailedOffset: 1},
	}, all)
	require.Contains(t, strings.Join(strings.Fields(in("", "aggregate", "list")), " "), "usage 1 calls running 1 0 0 0 - usage 2 calls failed 1 3 0 0 leat: processing")
	require.Contains(t, fail(1, "table", "put", "usage.v1", "all", "5"), "belongs to an aggregate")
	require.Contains(t, fail(1, "table", "delete", "usage.v1", "all"), "belongs to an aggregate")
}

func TestCommandsShowAStoppedAggregate(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	addr := leattest.ServeKafka(t, log)
	in, _ := leatOn(t, addr)
	warnings := warningsOn(t, addr)
	fixture.OpenAggregates(t, log)

	require.Equal(t, "4\n", in("", "table", "get", "usage.v1", "all"))
	require.Empty(t, warnings("", "table get usage.v1 all"))
	for _, line := range []string{"table get usage.v2 all", "table scan usage.v2", "consume usage.v2 --exit-at-end"} {
		require.Contains(t, warnings("", line), "aggregate usage.v2 has stopped: "+fixture.AggregateFailure, line)
	}
	require.Contains(t, in("", "group", "describe", "usage.v2"), "lag 3,")
}

func TestAggregateDelete(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	in, fail := leatOn(t, leattest.ServeKafka(t, log))
	program := leattest.Dial(t, log)
	fixture.OpenAggregates(t, program)
	in("", "topic", "create", "orders.v1")
	require.Contains(t, fail(1, "aggregate", "delete", "orders"), "does not exist")
	require.Contains(t, fail(1, "aggregate", "delete", "usage"), "usage.v1: a process has the aggregate open")
	require.Contains(t, fail(1, "topic", "delete", "usage.positions"), "leat aggregate delete usage")
	require.Contains(t, fail(1, "aggregate", "delete", "usage", "--version", "3"), "no such version")

	require.NoError(t, program.Close())
	in("", "topic", "delete", "calls")
	require.Contains(t, in("", "aggregate", "list"), `its source "calls" has been deleted`)
	require.Contains(t, fail(1, "topic", "delete", "usage.v2"), "leat aggregate delete usage --version 2")
	require.Equal(t, "deleted usage.v2\n", in("", "aggregate", "delete", "usage.v2"))
	require.Equal(t, "deleted usage.v1\ndeleted usage.positions\n", in("", "aggregate", "delete", "usage"))
	require.NotContains(t, in("", "topic", "list")+in("", "group", "list"), "usage")
}
