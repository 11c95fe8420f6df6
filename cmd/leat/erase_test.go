package main

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestEraseListsTombstones(t *testing.T) {
	t.Parallel()
	g := withRows(t)
	in, _ := leatOn(t, g.addr)
	require.Equal(t, "deleted data is erased on all nodes\n", in("", "erase"))
	in(`{"key":"bob","value":null}`+"\n", "produce", "accounts", "--input", "json")
	require.Regexp(t, `erase again after their time:\nTOPIC +PARTITION +TOMBSTONES +UNTIL\naccounts +\d +1 +20`, in("", "erase"))
	require.Regexp(t, `"erased": ?true(?s:.*)"count": ?1`, in("", "erase", "--json"))

	_, kafka := fakeKafka(t, kfake.NumBrokers(1))
	require.Contains(t, failLeat(t, exitFailed, "erase", "--brokers", kafka), "it is not leat, or needs an upgrade")
}

func TestEraseListsPostponedTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), newLog(t)
		orders, err := leat.OpenTable(ctx, log, "orders", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		require.NoError(t, log.SetGroupOffsets(ctx, "history", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "orders"}: {}}))
		require.NoError(t, orders.Put(ctx, "o-1", "placed"))
		require.NoError(t, orders.Put(ctx, "o-1", "paid"))
		run := inMemory(t, log)
		require.Contains(t, run("erase").stdout, "topic orders needs another erasure: overwritten values")
		require.Regexp(t, `"postponed": ?\[\s*\{\s*"topic": ?"orders"`, run("erase", "--json").stdout)
	})
}

func TestEraseNeedsAlterOnTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := newLog(t)
		got := inMemory(t, log, leat.WithKafkaInsecure(), leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Admin: leat.KafkaUser{Name: "root", Password: "a long password"}}))("erase")
		require.Equal(t, exitFailed, got.status)
		require.Contains(t, got.stderr, "CLUSTER_AUTHORIZATION_FAILED")
		require.Zero(t, log.Metrics().Storage.Erasures)
	})
}

func TestEraseNamesADownNode(t *testing.T) {
	testenv.NeedsCluster(t)
	for _, timeout := range []string{"15s", "4s"} { // the second is less than the broker waits for the node
		synctest.Test(t, func(t *testing.T) {
			c := newMemoryCluster(t)
			c.Kill(3)
			got := c.run("", "erase", "--timeout", timeout)
			require.Equal(t, exitFailed, got.status)
			require.Contains(t, got.stderr, "on node 3: node is unreachable")
			require.Empty(t, got.stdout)
		})
	}
}

func TestEraseGoesThroughTheGivenBroker(t *testing.T) {
	testenv.NeedsCluster(t)
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t)
		c.Cut(1, 3)
		var out strings.Builder
		c.app("", &out, &out).run(t.Context(), []string{"erase", "--brokers", c.ClientAddrs()[1]})
		require.Contains(t, out.String(), "node 3: starting")
		require.NotContains(t, out.String(), "node is unreachable")
	})
}
