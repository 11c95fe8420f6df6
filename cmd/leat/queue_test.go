package main

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// fillQueue creates a queue on partition 0 of a new topic "mails". One job is a dead letter, two are
// delayed, three are in flight and four are ready. All are an hour old.
func fillQueue(t *testing.T, log *leat.Log, group string) {
	t.Helper()
	ctx := testContext(t)
	_, err := log.CreateTopic(ctx, "mails", leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	p, err := log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	w, err := log.NewWorker(ctx, group, []string{"mails"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, w.Close()) })
	for i := range 10 {
		_, err := p.ProduceSync(ctx, leat.Record{Topic: "mails", Timestamp: time.Now().Add(-time.Hour)})
		require.NoError(t, err)
		if i >= 6 {
			continue
		}
		jobs, err := w.Take(ctx, 1)
		require.NoError(t, err)
		if outcomes := []error{leat.Reject(errors.New("no")), leat.Snooze(time.Hour), leat.Snooze(time.Hour)}; i < len(outcomes) {
			require.NoError(t, w.Finish(ctx, outcomes[i], jobs...))
		}
	}
	require.NoError(t, p.Close())
	for try := 0; ; try++ {
		q, err := log.DescribeQueue(ctx, group)
		require.NoError(t, err)
		if q.DeadLetters > 0 && q.Dead == 0 {
			return
		}
		require.Less(t, try, 2500, "%+v", q)
		time.Sleep(20 * time.Millisecond)
	}
}

func withQueue(t *testing.T) target {
	log, err := leat.Open(t.Context(), leat.Config{InMemory: true, Groups: leat.GroupsConfig{OffsetsPartitions: 2}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	fillQueue(t, log, "mailer")
	require.NoError(t, log.AlterQueue(t.Context(), "new", func(*leat.QueueConfig) {}))
	g := target{addr: leattest.ServeKafka(t, log)}
	g.must(t, "", "group reset idle --topic mails --to-offset 1 --execute")
	return g
}

func TestQueues(t *testing.T) {
	t.Parallel()
	addr := withQueue(t).addr
	in, fail := leatOn(t, addr)
	list := parse[[]adminclient.Queue](t, in("", "queue", "list", "--json"))
	require.Len(t, list, 2, "a consumer group is not a queue")
	q := list[0]
	require.InDelta(t, 3600, q.OldestSeconds, 600)
	counts := adminclient.QueueCounts{Depth: 9, Ready: 4, InFlight: 3, Delayed: 2, Scheduled: 2, OldestSeconds: q.OldestSeconds}
	require.Equal(t, adminclient.Queue{Name: "mailer", QueueCounts: counts, Workers: 1, DeadLetters: 1, DeadLetterTopic: "dlq.mailer", Unknown: []string{},
		Partitions: []adminclient.QueuePartition{{Topic: "mails", Start: 1, QueueCounts: counts}, {Topic: "mails", Partition: 1}}}, q)
	require.Regexp(t, `\nmailer +9 +3 +2 +1 +1h\w+ +0 +2 +1 +no\nnew +- +- +- +0 +- +- +- +0 +no\nunknown: queue "new": .*no topics.*\n$`, in("", "queue", "list"))
	require.Regexp(t, `^mailer: depth 9, dead letters 1 \(topic dlq.mailer\), workers 1\n\n.*\nmails +0 +1 +9 +4 +3 +2 +0 +0 +1h`, in("", "queue", "describe", "mailer"))

	for _, command := range []string{"describe", "redrive"} {
		for _, name := range []string{"missing", "idle"} {
			stderr := fail(exitFailed, "queue", command, name)
			require.Regexp(t, `queue "`+name+`": .*\(GROUP_ID_NOT_FOUND\)`, stderr)
			require.Contains(t, stderr, `hint: "leat queue list"`)
		}
	}
	for _, args := range [][]string{{"group", "describe", "mailer"}, {"group", "reset", "mailer", "--topic", "mails", "--to-earliest"}} {
		require.Regexp(t, `"mailer" is a queue.*\nhint: see "leat queue describe mailer"`, fail(exitFailed, args...))
	}
	require.Equal(t, "redrove 1 jobs of mailer\nredrove 0 jobs of new\n", in("", "queue", "redrive", "mailer", "new"))
	require.Equal(t, []redrivenQueue{{"mailer", 0}}, parse[[]redrivenQueue](t, in("", "queue", "redrive", "mailer", "--json")))
	require.Contains(t, in("", "queue", "describe", "mailer"), "depth 10, dead letters 0")
	require.Len(t, parse[[]adminclient.Queue](t, in("", "queue", "list", "--json")), 2)
	require.Equal(t, "mailer\nnew\n:4\n", mustLeat(t, "", "__complete", "queue", "describe", "--brokers", addr, ""))
}

func TestQueueHeadlineCountsUnmovedJobs(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	writeQueue(&out, &adminclient.Queue{Name: "q", DeadLetterTopic: "dlq.q", QueueCounts: adminclient.QueueCounts{Dead: 1}})
	require.Equal(t, "q: depth 0, dead letters 0 (topic dlq.q), 1 dead and not yet moved, workers 0\n", out.String())
}

// Other brokers skip leat's tagged fields.
func TestQueuesOnOtherBrokers(t *testing.T) {
	t.Parallel()
	p := kafkatest.NewProxy(t, withQueue(t).addr)
	p.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		switch resp := resp.(type) {
		case *kmsg.DescribeShareGroupOffsetsResponse:
			g := &resp.Groups[0]
			g.UnknownTags, g.Topics[0].Partitions[0].UnknownTags, g.Topics[0].Partitions[1].UnknownTags = kmsg.Tags{}, kmsg.Tags{}, kmsg.Tags{}
		case *kmsg.AlterShareGroupOffsetsResponse:
			t.Error("a redrive reached a broker that does not support it")
		}
	})
	in, fail := leatOn(t, p.Addr())
	require.Regexp(t, `(?s)^mailer: depth 9, dead letters -, workers -\n.*\nmails +0 +1 +9( +-){8}\n.*report only the depth\n$`, in("", "queue", "describe", "mailer"))
	require.Contains(t, fail(exitFailed, "queue", "redrive", "mailer"), "only leat's brokers")
}

func TestQueueAccess(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	const name = "mailer\x1b"
	fillQueue(t, log, name)
	addr := leattest.ServeKafka(t, log, leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	root := target{addr, []string{"--user", "root", "--password-file", passwordFile(t, "r00t")}}
	root.must(t, "secret\n", "user set ops")
	run := func(args ...string) string {
		r := leatIn(t, testContext(t), "", append(args, "--brokers", addr, "--user", "ops", "--password-file", passwordFile(t, "secret"))...)
		assertEscaped(t, r, args[1])
		return r.stdout + r.stderr
	}
	require.Equal(t, "[]\nwarning: groups and queues may be missing: the brokers omit what this user may not describe\n", run("queue", "list", "--json"))
	require.Contains(t, run("queue", "describe", name), "GROUP_AUTHORIZATION_FAILED")

	root.must(t, "", "acl allow ops describe group:*")
	hidden := run("queue", "list")
	require.Regexp(t, `"mailer\\x1b"( +-){9}\n`, hidden, "a hidden topic must not count as empty")
	require.NotContains(t, hidden, "mails")

	root.must(t, "", "acl allow ops describe topic:mails")
	hidden = run("queue", "describe", name)
	require.Contains(t, hidden, "depth 9, dead letters -, workers 1\n")
	require.NotContains(t, hidden, "dlq.")

	for _, step := range []struct{ missing, then string }{
		{"GROUP_AUTHORIZATION_FAILED", "read group:*"},
		{"topics that User:ops may not describe", "describe topic:dlq.*"},
		{"needs read on topic:dlq.mailer_", "read topic:dlq.*"},
		{"needs write on topic:mails", "write topic:mails"},
	} {
		require.Contains(t, run("queue", "redrive", name), step.missing)
		root.must(t, "", "acl allow ops "+step.then)
	}
	require.Contains(t, run("queue", "redrive", name), "redrove 1 jobs")
}

func TestQueuesInCluster(t *testing.T) {
	testenv.SoakOnly(t, "a cluster runs for up to a minute of virtual time")
	synctest.Test(t, func(t *testing.T) {
		nodes := replicationtest.NewCluster(t, 3, leattest.WithConfig(func(cfg *leat.Config) { cfg.Groups.OffsetsPartitions = 1 }))
		c := memoryCluster{nodes, t, nil, nodes.Dial}
		log := c.Node(1)
		fillQueue(t, log, "mailer")
		require.Regexp(t, `\nmailer +9 +3 +2 +1 `, c.must("", "queue", "list"), "markers do not count")
		require.Equal(t, "redrove 1 jobs of mailer\n", c.must("", "queue", "redrive", "mailer"))
		require.Regexp(t, `\nmailer +10 +3 +2 +0 `, c.must("", "queue", "list"))

		// A partition without a leader is unknown, and delays nothing else.
		_, err := log.CreateTopic(t.Context(), "single", leat.TopicConfig{Partitions: 3, ReplicationFactor: 1})
		require.NoError(t, err)
		w, err := log.NewWorker(t.Context(), "half", []string{"single"})
		require.NoError(t, err)
		require.NoError(t, w.Close())
		victim := max(c.Leader("single", 0), c.Leader("single", 1), c.Leader("single", 2))
		require.NotEqual(t, 1, victim)
		c.Stop(victim)
		time.Sleep(15 * time.Second)
		list := c.run("", "queue", "list")
		require.Equal(t, exitFailed, list.status)
		require.Regexp(t, `\nhalf +- +- +- +0 +- .*\nmailer +10 `, list.stdout)
		require.Regexp(t, `unknown: queue "half": [12] of 3 partitions`, list.stdout)
	})
}

func TestQueueRedriveLeavesANewerRow(t *testing.T) {
	t.Parallel()
	ctx, log := testContext(t), leattest.New(t)
	_, err := log.CreateTopic(ctx, "rows", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
	require.NoError(t, err)
	rows, err := log.Table(ctx, "rows")
	require.NoError(t, err)
	w, err := log.NewWorker(ctx, "indexer", []string{"rows"})
	require.NoError(t, err)
	put := func(value string) {
		require.NoError(t, log.Update(ctx, func(tx *leat.Tx) error { return tx.Put(rows, []byte("k"), []byte(value)) }))
	}
	put("old")
	jobs, err := w.Take(ctx, 1)
	require.NoError(t, err)
	require.NoError(t, errors.Join(w.Finish(ctx, leat.Reject(nil), jobs...), w.Close()))
	put("new")
	require.Eventually(t, func() bool {
		q, err := log.DescribeQueue(ctx, "indexer")
		return err == nil && q.DeadLetters == 1
	}, time.Minute, 10*time.Millisecond)

	in, _ := leatOn(t, leattest.ServeKafka(t, log))
	require.Equal(t, "redrove 1 job (1 dead)\n", in("", "queue", "run", "indexer", "--state", "dead"))
	row, _, err := rows.Get(ctx, []byte("k"))
	require.NoError(t, err)
	require.Equal(t, "new", string(row.Value))
}
