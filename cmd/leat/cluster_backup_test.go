package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// TestClusterBackupRequiresACLs checks that only a user who sees all topics can back up, and that
// the backup includes ACLs and quotas.
func TestClusterBackupRequiresACLs(t *testing.T) {
	t.Parallel()
	access := leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})
	addr := leattest.ServeKafka(t, newLog(t), access)
	as := func(user, password string) []string {
		return []string{"--brokers", addr, "--user", user, "--password-file", passwordFile(t, password)}
	}
	root, bob := as("root", "r00t"), as("bob", "b0b")
	run := func(stdin string, args ...string) string { return mustLeat(t, stdin, append(args, root...)...) }
	dir := filepath.Join(t.TempDir(), "copy")
	run("", "topic", "create", "t", "secret")
	run("b0b", "user", "set", "bob")
	run("", "acl", "allow", "bob", "read", "topic:t")
	run("", "quota", "set", "--of-user", "bob", "--produce", "1MiB")
	backup := append([]string{"cluster", "backup", dir}, bob...)
	require.Contains(t, failLeat(t, exitFailed, backup...), "describe ACL on the cluster")
	run("", "acl", "allow", "bob", "describe", "cluster")
	require.Contains(t, failLeat(t, exitFailed, backup...), "topics secret: this user lacks a permission on the topic (TOPIC_AUTHORIZATION_FAILED)")
	for _, operation := range []string{"read", "describe-configs"} {
		run("", "acl", "allow", "bob", operation, "topic:*")
	}
	require.Contains(t, failLeat(t, exitFailed, backup...), "describe-configs ACL on the cluster")
	run("", "acl", "allow", "bob", "describe-configs", "cluster")
	require.Empty(t, parse[backupResult](t, mustLeat(t, "", append(backup, "--json")...)).Warnings)

	out := parse[backupResult](t, run("", "cluster", "backup", dir, "--json"))
	require.Len(t, out.LeftOut, 1)
	require.Contains(t, out.LeftOut[0], "2 users")
	rules, quotas := run("", "acl", "list"), run("", "quota", "list")
	copied, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	defer func() { require.NoError(t, copied.Close()) }()
	root = append(root[2:], "--brokers", leattest.ServeKafka(t, copied, access))
	require.Equal(t, rules, run("", "acl", "list"))
	require.Equal(t, quotas, run("", "quota", "list"))
}

// TestClusterBackup takes a full and an incremental backup, and then serves the backup.
func TestClusterBackup(t *testing.T) {
	t.Parallel()
	in, _ := leatOn(t, leattest.ServeKafka(t, newLog(t)))
	in("", "topic", "create", "t", "-p", "3", "-c", "retention.ms=-1")
	in("", "topic", "create", "rows", "-c", "leat.table=true", "-c", "cleanup.policy=compact")
	var lines strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&lines, "%d\t%d %s\n", i, i, strings.Repeat("x", 300))
	}
	in(lines.String(), "produce", "t", "-K", `\t`)
	in("k\tv\n", "produce", "rows", "-K", `\t`)
	in("", "consume", "t", "-g", "g", "-n", "100")

	dir := filepath.Join(t.TempDir(), "copy")
	first := parse[backupResult](t, in("", "cluster", "backup", dir, "--json"))
	require.Greater(t, first.Bytes, int64(900_000))
	in("new\tnew\n", "produce", "t", "-K", `\t`)
	second := parse[backupResult](t, in("", "cluster", "backup", dir, "--json"))
	require.Less(t, second.Bytes, int64(1000))
	require.Positive(t, second.Bytes)
	require.Zero(t, second.Anew)
	require.Empty(t, second.LeftOut)
	offsets := in("", "group", "describe", "g", "--json")
	want := strings.Split(in("", "consume", "t", "-e", "--format", `%p %o %k %v\n`), "\n")

	addr := addrtest.Free(t)
	p := startProcess(t, "serve", "--dir", dir, "--listen", addr)
	in, _ = leatOn(t, addr)
	require.ElementsMatch(t, want, strings.Split(in("", "consume", "t", "-e", "--format", `%p %o %k %v\n`), "\n"))
	require.JSONEq(t, offsets, in("", "group", "describe", "g", "--json"))
	require.Contains(t, in("", "topic", "describe", "t"), "retention.ms")
	require.Contains(t, failLeat(t, exitFailed, "cluster", "backup", dir, "--brokers", addr), "opened as a Log")
	require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
}

// TestClusterBackupDuringTransactions checks that continuous commits are paused briefly, so that
// each transaction is complete in the backup.
func TestClusterBackupDuringTransactions(t *testing.T) {
	testenv.SoakOnly(t, "runs three processes under load")
	const partitions, writers = 3, 24
	addrs := addrtest.FreeN(t, 6)
	nodes := startNodes(t, addrs)
	in, _ := leatOn(t, addrs[3])
	in("", "topic", "create", "t", "-p", fmt.Sprint(partitions))
	ctx, stop := context.WithCancel(testContext(t))
	var all, begun sync.WaitGroup
	defer all.Wait()
	defer stop()
	for w := range writers {
		client, err := kgo.NewClient(kgo.SeedBrokers(addrs[3:]...), kafkatest.AwaitPartitions(), kgo.TransactionalID(fmt.Sprint("writer-", w)), kgo.ProducerLinger(0),
			kgo.RecordPartitioner(kgo.ManualPartitioner()))
		require.NoError(t, err)
		begun.Add(1)
		all.Go(func() {
			defer client.Close()
			once := sync.OnceFunc(begun.Done)
			defer once()
			for n := 0; ; n++ {
				err := commitToEach(ctx, client, "t", partitions, fmt.Sprint(w, "/", n))
				if ctx.Err() != nil || !assert.NoError(t, err) {
					return
				}
				once()
			}
		})
	}
	begun.Wait()
	dir := filepath.Join(t.TempDir(), "copy")
	require.Empty(t, parse[backupResult](t, in("", "cluster", "backup", dir, "--json")).Warnings)
	stop()
	all.Wait()
	for _, p := range nodes {
		require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
	}

	copied, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	defer func() { require.NoError(t, copied.Close()) }()
	c, err := copied.NewConsumer(leat.Assign("t"))
	require.NoError(t, err)
	found := make(map[string]int)
	for r, err := range c.RecordsToEnd(testContext(t)) {
		require.NoError(t, err)
		found[string(r.Value)]++
	}
	require.GreaterOrEqual(t, len(found), writers)
	for value, n := range found {
		require.Equal(t, partitions, n, "records of transaction %s", value)
	}
}

// A backup waits for a partition's leader until its timeout, and then fails. Once the leader is back it succeeds.
func TestClusterBackupWaitsForLeaders(t *testing.T) {
	testenv.SoakOnly(t, "runs three processes")
	t.Parallel()
	addrs := addrtest.FreeN(t, 6)
	nodes := startNodes(t, addrs)
	in, fail := leatOn(t, addrs[3])
	in("", "topic", "create", "all", "--replication-factor", "3") // waits until every node can take replicas
	in("", "topic", "create", "t", "-p", "12", "--replication-factor", "1")
	require.Zero(t, nodes[2].end(t, syscall.SIGTERM), nodes[2].diagnostics())
	dir := filepath.Join(t.TempDir(), "copy")
	require.Contains(t, fail(exitFailed, "cluster", "backup", dir, "--timeout", "10s"), "timed out after 10s")
	nodes[2] = startProcess(t, nodes[2].cmd.Args[1:]...)
	in("", "cluster", "backup", dir)
	for _, p := range nodes {
		require.Zero(t, p.end(t, syscall.SIGTERM), p.diagnostics())
	}
}

// A standalone Log commits the offsets and output of Process without a Kafka transaction. Here each
// record produces the next, so in a consistent backup the group's lag is exactly 1.
func TestClusterBackupDuringUpdates(t *testing.T) {
	t.Parallel()
	l := newLog(t)
	in, _ := leatOn(t, leattest.ServeKafka(t, l))
	backUpDuringUpdates(t, l, in)
}

// The same holds for the one-phase commits of a cluster.
func TestClusterBackupDuringOnePhaseCommits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newMemoryCluster(t, func(cfg *leat.Config) { cfg.TopicDefaults.Spread = false })
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
		backUpDuringUpdates(t, c.Node(2), c.must)
		require.Zero(t, c.Node(2).Metrics().Cluster.TwoPhaseCommits)
	})
}

func backUpDuringUpdates(t *testing.T, l *leat.Log, in func(stdin string, args ...string) string) {
	_, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	in("first\n", "produce", "t")
	ctx, stop := context.WithCancel(testContext(t))
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	begun := make(chan struct{})
	begin := sync.OnceFunc(func() { close(begun) })
	all.Go(func() {
		defer begin()
		err := l.Process(ctx, "g", []string{"t"}, func(tx *leat.Tx, r leat.Record) error {
			if r.Offset > 0 {
				begin()
			}
			if runtime.GOMAXPROCS(0) == 1 { // this loop waits for no I/O, and would starve the backup
				time.Sleep(time.Millisecond)
			}
			return tx.Produce(leat.Record{Topic: "t"})
		})
		assert.ErrorIs(t, err, context.Canceled)
	})
	<-begun
	for range testenv.Size(2, 5) {
		dir := filepath.Join(t.TempDir(), "copy")
		require.Empty(t, parse[backupResult](t, in("", "cluster", "backup", dir, "--json")).Warnings)
		copied, err := leat.Open(t.Context(), leat.Config{Dir: dir})
		require.NoError(t, err)
		lags, err := copied.GroupLag(t.Context(), "g")
		require.NoError(t, errors.Join(err, copied.Close()))
		require.Len(t, lags, 1)
		require.EqualValues(t, 1, lags[0].Lag)
	}
}

// commitToEach produces a value to each partition of a topic, in one transaction.
func commitToEach(ctx context.Context, client *kgo.Client, topic string, partitions int32, value string) error {
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	var rs []*kgo.Record
	for p := range partitions {
		rs = append(rs, &kgo.Record{Topic: topic, Partition: p, Value: []byte(value)})
	}
	if err := client.ProduceSync(ctx, rs...).FirstErr(); err != nil {
		return err
	}
	return client.EndTransaction(ctx, kgo.TryCommit)
}
