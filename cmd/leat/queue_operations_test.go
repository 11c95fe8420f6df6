package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestQueueJobs(t *testing.T) {
	t.Parallel()
	g := withQueue(t)
	in, fail := leatOn(t, g.addr)
	require.Regexp(t, `\nmails:0:0 +dead +\w+ +1 +- +- +- +no\n$`, g.output(t, "queue jobs mailer --state dead"))
	type page struct {
		Jobs []listedJob
		Next string
	}
	var listed []string
	for p, more := (page{}), true; more; more = p.Next != "" {
		p = parse[page](t, in("", "queue", "jobs", "mailer", "--json", "-n", "4", "--page", p.Next))
		for _, j := range p.Jobs {
			listed = append(listed, strings.TrimPrefix(j.Job, "mails:0:")+string(j.State[:1]))
		}
	}
	require.Equal(t, strings.Fields("3i 4i 5i 0d 1s 2s 6r 7r 8r 9r"), listed)

	require.Equal(t, "redrove the dead letter of mails:0:0\nmade ready mails:0:1, which was scheduled\n", g.output(t, "queue run mailer mails:0:0 mails:0:1"))
	require.Equal(t, "canceled mails:0:3, which was in flight\n", g.output(t, "queue cancel mailer mails:0:3"))
	require.Equal(t, []changedJob{{"mails:0:2", "scheduled", true}}, parse[[]changedJob](t, g.output(t, "queue reschedule mailer mails:0:2 --at 2999-01-01 --json")))
	require.Contains(t, g.output(t, "queue jobs mailer --state scheduled"), "2999-01-01T00:00:00Z")
	require.Contains(t, fail(exitFailed, "queue", "run", "mailer", "mails:0:4"), "mails:0:4 is in flight")
	require.Contains(t, fail(exitFailed, "queue", "jobs", "missing"), `no queue "missing"`)
	require.Contains(t, fail(exitUsage, "queue", "cancel", "mailer", "mails/0/4"), "TOPIC:PARTITION:OFFSET")
	require.Contains(t, fail(exitUsage, "queue", "reschedule", "mailer", "mails:0:2"), "--at")
	require.Contains(t, fail(exitUsage, "queue", "jobs", "mailer", "--state", "late"), "retrying")
}

func TestQueueSelections(t *testing.T) {
	t.Parallel()
	g := withQueue(t)
	_, fail := leatOn(t, g.addr)
	for _, args := range []string{"cancel mailer", "cancel mailer --state=", "cancel mailer --all --key k", "cancel mailer mails:0:1 --all", "run mailer --state late", "discard mailer --state ready"} {
		fail(exitUsage, strings.Fields("queue "+args)...)
	}
	require.Contains(t, fail(exitFailed, "queue", "cancel", "missing", "--all"), "leat queue list")
	require.Equal(t, "canceled 0 jobs\n", g.output(t, "queue cancel mailer --key="))
	require.Equal(t, "made ready 2 jobs (2 scheduled)\n", g.output(t, "queue run mailer --state scheduled"))
	require.Equal(t, "discarded 1 job (1 dead)\n", g.output(t, "queue discard mailer --all"))
	require.JSONEq(t, `{"changed": 9, "by_state": {"in_flight": 3, "retrying": 0, "dead": 0, "blocked": 0, "scheduled": 0, "ready": 6}, "skipped": 0, "exact": true, "complete": true}`,
		g.output(t, "queue cancel mailer --all --json"))
}

func TestQueueAdministration(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	_, err := log.CreateTopic(t.Context(), "mails", leat.TopicConfig{})
	require.NoError(t, err)
	w, err := log.NewWorker(t.Context(), "mails", []string{"mails"})
	require.NoError(t, err)
	g := target{addr: leattest.ServeKafka(t, log)}
	_, fail := leatOn(t, g.addr)
	require.Regexp(t, `\nmails +Stable`, g.output(t, "group list --state stable"))
	require.NotContains(t, g.output(t, "group list --state Empty"), "mails")

	require.Equal(t, "paused mails\n", g.output(t, "queue pause mails"))
	require.Contains(t, g.output(t, "queue describe mails"), "workers 1, paused\n")
	g.output(t, "queue resume mails")
	g.output(t, "queue config mails -c share.delivery.count.limit=1 --delete-config leat.share.keep")
	settings := parse[[]adminclient.QueueSetting](t, g.output(t, "queue config mails --json"))
	require.Subset(t, settings, []adminclient.QueueSetting{{Name: "share.delivery.count.limit", Value: "1"}, {Name: "leat.share.paused", Value: "false"}, {Name: "leat.share.keep", Value: "false", Default: true}})
	require.Contains(t, fail(exitFailed, "queue", "config", "mails", "-c", "share.delivery.count.limit=0"), "share.delivery.count.limit")
	require.Contains(t, fail(exitFailed, "queue", "pause", "missing"), "GROUP_ID_NOT_FOUND")

	require.Contains(t, fail(exitFailed, "queue", "delete", "mails"), "stop the queue's workers")
	require.NoError(t, w.Close())
	require.Regexp(t, `\nmails +Empty`, g.output(t, "group list"))
	g.output(t, "queue config mails -c leat.share.keep=true")
	require.Equal(t, "detached mails\n", g.output(t, "queue detach mails mails"))
	require.Equal(t, "deleted mails\n", g.output(t, "queue delete mails"))
	require.Equal(t, "[]\n", g.output(t, "queue list --json"))
}

func TestQueueSchedules(t *testing.T) {
	t.Parallel()
	g := withQueue(t)
	in, fail := leatOn(t, g.addr)
	require.Equal(t, "[]\n", g.output(t, "queue schedule list --json"))
	in("", "queue", "schedule", "set", "report", "-t", "mails", "--cron", "0 0 29 2 *", "--time-zone", "Asia/Tokyo", "--value", "a\x1b", "-H", "h=1")
	require.Regexp(t, `\nreport +mails +0 0 29 2 \* in Asia/Tokyo +false +- +\d+-02-28T15:00:00Z +"a\\x1b" +-\n$`, g.output(t, "queue schedule list"))
	require.Contains(t, fail(exitFailed, "queue", "schedule", "set", "x", "-t", "mails", "--cron", "* *"), "five fields")
	require.Contains(t, fail(exitUsage, "queue", "schedule", "set", "x", "-t", "mails"), "--every or --cron")
	require.Contains(t, leatIn(t, testContext(t), "x\n", "produce", "__leat_schedules", "--key", "report", "--brokers", g.addr).stderr, "INVALID_TOPIC")
	require.Equal(t, "deleted report\n", g.output(t, "queue schedule delete report"))
	require.Contains(t, fail(exitFailed, "queue", "schedule", "delete", "report"), "unknown schedule")
}

func TestScheduleOfClientCreatesNoTopic(t *testing.T) {
	t.Parallel()
	log, err := leat.Open(t.Context(), leat.Config{InMemory: true, AutoCreateTopics: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	_, fail := leatOn(t, leattest.ServeKafka(t, log))
	require.Contains(t, fail(exitFailed, "queue", "schedule", "set", "x", "-t", "typo", "--every", "1s"), "unknown topic")
	topics, err := log.Topics(t.Context())
	require.NoError(t, err)
	require.Empty(t, topics)
}

func TestQueueOperationsOnOtherBrokers(t *testing.T) {
	t.Parallel()
	p := kafkatest.NewProxy(t, withQueue(t).addr)
	p.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		if resp, ok := resp.(*kmsg.DescribeShareGroupOffsetsResponse); ok {
			resp.UnknownTags = kmsg.Tags{}
		}
	})
	_, fail := leatOn(t, p.Addr())
	require.Contains(t, fail(exitFailed, "queue", "jobs", "mailer"), "needs a current version of leat")
}

// Each command is denied until the last of its ACLs is added. The later ones keep those of the earlier ones.
func TestQueueOperationsNeedTheirACLs(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	fillQueue(t, log, "mailer")
	addr := leattest.ServeKafka(t, log, leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	root := target{addr, []string{"--user", "root", "--password-file", passwordFile(t, "r00t")}}
	root.must(t, "secret\n", "user set ops")
	root.must(t, "", "topic create secrets")
	root.must(t, "", "queue schedule set hidden -t secrets --every 1000h")
	outputs := func(line string) (stdout, stderr string) {
		r := leatIn(t, testContext(t), "", append(strings.Fields("queue "+line), "--brokers", addr, "--user", "ops", "--password-file", passwordFile(t, "secret"))...)
		return r.stdout, r.stderr
	}
	run := func(line string) string {
		stdout, stderr := outputs(line)
		return stdout + stderr
	}
	for _, step := range [][]string{
		{"jobs mailer --state ready", "mails:0:6", "describe group:mailer", "read topic:mails"},
		{"cancel mailer mails:0:6", "canceled", "read group:mailer"},
		{"jobs mailer --state dead", "mails:0:0", "read topic:dlq.mailer"},
		{"run mailer mails:0:0", "redrove", "write topic:mails"},
		{"pause mailer", "paused", "alter-configs group:mailer"},
		{"delete mailer", "has a worker", "delete group:mailer"},
		{"schedule set hidden -t mails --every 1000h", "set hidden", "write topic:secrets"},
	} {
		for _, acl := range step[2:] {
			require.Regexp(t, `(?i)authorization.failed`, run(step[0]), step[0])
			schedules, warning := outputs("schedule list --json")
			require.Equal(t, "[]\n", schedules)
			require.Equal(t, "warning: schedules are missing: this user may not read their topics\n", warning)
			root.must(t, "", "acl allow ops "+acl)
		}
		require.Contains(t, run(step[0]), step[1])
	}
}

func TestClusterBackupHasSchedulesOrFails(t *testing.T) {
	t.Parallel()
	addr := leattest.ServeKafka(t, newLog(t), leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	root := target{addr, []string{"--user", "root", "--password-file", passwordFile(t, "r00t")}}
	root.must(t, "", "topic create t")
	root.must(t, "", "queue schedule set s -t t --every 1000h")
	for _, acl := range []string{"read topic:*", "describe-configs topic:*", "describe cluster", "describe-configs cluster"} {
		root.must(t, "", "acl allow ANONYMOUS "+acl)
	}
	dir := filepath.Join(t.TempDir(), "copy")
	mustLeat(t, "", "cluster", "backup", dir, "--brokers", addr)
	copied, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	defer func() { require.NoError(t, copied.Close()) }()
	all, err := copied.Schedules(t.Context())
	require.NoError(t, err)
	require.Len(t, all, 1)

	root.must(t, "", "acl deny ANONYMOUS read topic:deleted") // a schedule outlasts its topic
	require.Contains(t, failLeat(t, exitFailed, "cluster", "backup", dir+"2", "--brokers", addr), "TOPIC_AUTHORIZATION_FAILED")
}

// output runs a command line, which must succeed, and returns what it has printed.
func (g target) output(t *testing.T, line string) string {
	t.Helper()
	return mustLeat(t, "", append(strings.Fields(line), "--brokers", g.addr)...)
}
