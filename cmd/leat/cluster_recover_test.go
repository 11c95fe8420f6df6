package main

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/recovery"
)

// The recovery report stays short, because an operator reads it during an incident.
func TestPrintRecovery(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 20, 21, 0, 0, 0, time.Local)
	at := func(before time.Duration) int64 { return now.Add(-before).UnixMilli() }
	r := &recovery.Report{
		Remains: recovery.Remains{Node: 1, Lost: []base.NodeID{2, 3, 4}, Left: []base.NodeID{5}, Shards: []recovery.RemainingShard{
			{Shard: 1},
			{Shard: 16, Partitions: []recovery.RemainingPartition{{Topic: "orders", Records: 3, NewestMs: at(90 * time.Second)}, {Topic: "orders", Partition: 6, NewestMs: -1}}},
			{Shard: 17, Partitions: []recovery.RemainingPartition{{Topic: "a", Records: 7, NewestMs: at(26 * time.Hour)}, {Topic: "b", Partition: 2, NewestMs: -1}}},
		}},
		LostPartitions: []recovery.RemainingPartition{{Topic: "orders", Partition: 1}},
	}
	var out bytes.Buffer
	a := newApp(nil, &out, nil, nil)
	show := func() string {
		t.Helper()
		out.Reset()
		require.NoError(t, a.Print(r, func(w io.Writer) { writeRecovery(w, r, now) }))
		return out.String()
	}
	require.Equal(t, "SHARD  RECORDS  NEWEST RECORD                    PARTITIONS\n"+
		"16     3        2026-12-20 20:58:30 (1m30s ago)  orders 0,6\n"+
		"17     7        2026-12-19 19:00:00 (26h0m ago)  a 0; b 2\n\n"+
		"Records acknowledged after these times may have been lost with nodes 2, 3 and 4.\n"+
		"No replica survives of orders 1.\n"+
		"Node 5 is also among the survivors and may have more data: run this command there as well.\n"+
		"Nothing was changed. --execute recovers with this data; missing records are lost permanently.\n", show())
	r.Copy, r.First = "data-before", 5
	require.Equal(t, "node 1 was reconfigured without nodes 2, 3 and 4\n"+
		"start node 5 first, then this one\n"+
		"a copy of the original directory is in data-before\n", show())

	// The cluster still has a metadata quorum.
	r.Copy, r.First, r.Runs, r.Left, r.LostPartitions, r.Next = "", 1, true, nil, nil, []base.NodeID{3, 5}
	r.Shards, r.Several = r.Shards[1:2], []recovery.RemainingPartition{{Topic: "b", Partition: 4}}
	require.Equal(t, "SHARD  RECORDS  NEWEST RECORD                    PARTITIONS\n"+
		"16     3        2026-12-20 20:58:30 (1m30s ago)  orders 0,6\n\n"+
		"Records acknowledged after these times may have been lost with nodes 2, 3 and 4.\n"+
		"Several replicas survive of b 4, and these partitions cannot be recovered: read them with a library "+
		"consumer, and delete the topics.\n"+
		"The last replicas of other partitions are on nodes 3 and 5: run this command there next.\n"+
		"Nothing was changed. --execute recovers with this data; missing records are lost permanently.\n", show())
	r.Copy = "data-before"
	require.Equal(t, "node 1 was reconfigured without nodes 2, 3 and 4\n"+
		"start this node; its partitions accept writes once the cluster has applied the change, which may "+
		"take a few seconds\n"+
		"then repeat this on nodes 3 and 5, one at a time\n"+
		"a copy of the original directory is in data-before\n", show())
}

// Errors name the missing flag, and no directory is created.
func TestRecoverUsage(t *testing.T) {
	t.Parallel()
	require.Contains(t, failLeat(t, exitUsage, "cluster", "recover", "--lost", "2"), "--dir must name")
	require.Contains(t, failLeat(t, exitUsage, "cluster", "recover", "--dir", t.TempDir()), "--lost must list")
	dir := t.TempDir()
	require.Contains(t, failLeat(t, exitFailed, "cluster", "recover", "--dir", dir+"/none", "--lost", "2"), "directory does not exist")
	require.NoDirExists(t, dir+"/none")
	require.Contains(t, failLeat(t, exitFailed, "cluster", "recover", "--dir", dir, "--lost", "2"), "directory contains no log")
}
