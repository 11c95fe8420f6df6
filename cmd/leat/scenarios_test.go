package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// scenario is a command line for the tests that cover every command.
type scenario struct {
	on      func(*testing.T) target
	prepare []string // command lines that run before, without the proxy
	line    string   // NAME stands for a name that is new in each run
	write   kmsg.Key // the request whose success the command reports; Produce means none
	fails   bool     // even without a fault
	// resends means that the command writes the missing elements of a truncated response again, which then has too few to truncate.
	resends bool
	// marksUnknown matches output that visibly says that something is unknown.
	marksUnknown string
	// compared matches the part of the output that is the same in each run; "" is all.
	compared string
}

var scenarios = []scenario{
	{on: withData, line: "topic list", marksUnknown: `(?m) -( |$)`},
	{on: withData, line: "topic describe orders other", marksUnknown: `(?m) -( |$)`},
	{on: withData, line: "topic create NAME NAME-2", write: kmsg.CreateTopics},
	{on: withData, prepare: []string{"topic create NAME NAME-2"}, line: "topic delete NAME NAME-2", write: kmsg.DeleteTopics},
	{on: withData, line: "topic alter orders other -c retention.ms=90000000", write: kmsg.IncrementalAlterConfigs},
	{on: withData, prepare: []string{"topic create NAME NAME-2"}, line: "topic alter NAME NAME-2 -p 2", write: kmsg.CreatePartitions},
	{on: withData, line: "produce NAME --create --offsets"},
	{on: withData, line: "consume orders --exit-at-end"},
	{on: withData, line: "consume orders --exit-at-end --since 1h --read-committed"},
	{on: withData, line: "consume orders --exit-at-end --group NAME"},
	{on: withData, line: "consume orders --offset -1 --count 2"},
	{on: withRows, line: "table get accounts ada"},
	{on: withRows, line: "table scan accounts"},
	{on: withRows, line: "table put accounts ada 4"},
	{on: withRows, line: "table delete accounts ada"},
	{on: withStream, line: "stream read orders o-1"},
	{on: withStream, line: "stream delete orders o-1"},
	{on: withAggregate, line: "aggregate list"},
	{on: withAggregate, line: "aggregate delete usage", fails: true},
	{on: withData, line: "group list"},
	{on: threeBrokers, line: "group list"},
	{on: withData, line: "group describe idle", marksUnknown: "unknown for"},
	{on: withData, line: "group describe live", marksUnknown: "unknown for"},
	{on: withData, line: "group reset idle --all-topics --to-time 1h"},
	{on: withData, line: "group reset live --topic orders --to-latest", fails: true},
	{on: withData, line: "group reset NAME --topic orders --to-latest --execute", write: kmsg.OffsetCommit},
	{on: withData, prepare: []string{"group reset NAME --topic orders --to-latest --execute"}, line: "group delete NAME", write: kmsg.DeleteGroups},
	{on: withQueue, line: "queue list", marksUnknown: "unknown:", compared: `(?m)^\w+( +\d+){4}`},
	{on: withQueue, line: "queue describe mailer new", marksUnknown: "unknown:", compared: `(?m)^\w+(: .*|( +\d+){8})`},
	{on: withQueue, line: "queue redrive new", write: kmsg.AlterShareGroupOffsets},
	{on: withQueue, line: "queue jobs mailer --state ready"},
	{on: withQueue, line: "queue run mailer mails:0:6"},
	{on: withQueue, line: "queue reschedule mailer mails:0:1 --at 100h"},
	{on: withQueue, line: "queue cancel mailer mails:0:99", fails: true},
	{on: withQueue, line: "queue discard mailer mails:0:99", fails: true},
	{on: withQueue, line: "queue pause new", write: kmsg.IncrementalAlterConfigs},
	{on: withQueue, line: "queue resume new", write: kmsg.IncrementalAlterConfigs},
	{on: withQueue, line: "queue config mailer"},
	{on: withQueue, line: "queue detach mailer mails", fails: true},
	{on: withQueue, line: "queue delete mailer", fails: true},
	{on: withData, line: "queue schedule set NAME --topic other --every 10000h"},
	{on: withData, prepare: []string{"queue schedule set s --topic other --every 10000h"}, line: "queue schedule list"},
	{on: withData, prepare: []string{"queue schedule set NAME --topic other --every 10000h"}, line: "queue schedule delete NAME"},
	{on: withMirrorTarget, line: "mirror run NAME --topic orders=NAME --exactly-once --exit-at-end", compared: `^copied \d+`, write: kmsg.OffsetCommit, resends: true},
	{on: withMirrorTarget, prepare: []string{"mirror run NAME --topic orders=NAME --exit-at-end"}, line: "mirror groups NAME idle"},
	{on: withData, line: "bench produce --topic NAME --records 3 --delete", compared: `^\d+ records`, write: kmsg.DeleteTopics},
	{on: withData, line: "bench consume --topic orders --records 100", compared: `^\d+ records`},
	{on: withAccess, line: "user list"},
	{on: withAccess, line: "user set NAME", write: kmsg.AlterUserSCRAMCredentials},
	{on: withAccess, prepare: []string{"user set NAME"}, line: "user delete NAME", write: kmsg.AlterUserSCRAMCredentials},
	{on: withAccess, line: "acl list"},
	{on: withAccess, line: "acl explain shop read topic:orders"},
	{on: withAccess, line: "acl allow NAME read,write topic:orders", write: kmsg.CreateACLs},
	{on: withAccess, line: "acl deny NAME read topic:orders", write: kmsg.CreateACLs},
	{on: withAccess, prepare: []string{"acl allow NAME read,write topic:orders"}, line: "acl delete NAME read,write topic:orders", write: kmsg.DeleteACLs},
	{on: withAccess, line: "quota list"},
	{on: withAccess, line: "quota set --of-client NAME --produce 1MiB", write: kmsg.AlterClientQuotas},
	{on: withAccess, prepare: []string{"quota set --of-client NAME --produce 1MiB"}, line: "quota delete --of-client NAME", write: kmsg.AlterClientQuotas},
	{on: oneNode, line: "cluster status", marksUnknown: "unknown:"},
	{on: threeBrokers, line: "cluster status", marksUnknown: "unknown:"},
	{on: oneNode, line: "erase"},
	{on: oneNode, line: "cluster drain 1 --cancel", write: kmsg.IncrementalAlterConfigs},
	{on: oneNode, line: "cluster replicate 1", write: kmsg.IncrementalAlterConfigs},
	{on: oneNode, line: "cluster finalize", write: kmsg.IncrementalAlterConfigs},
	{on: oneNode, line: "cluster remove 1", fails: true},
	{on: oneNode, line: "cluster reassign orders --to 1"},
	{on: threeBrokers, line: "cluster reassign orders --to 2 --execute", compared: "^TOPIC", write: kmsg.AlterPartitionAssignments},
}

// withoutScenario lists the commands that have no scenario, with the reason.
var withoutScenario = map[string]string{
	"backup":          "works on a bucket, and connects to no broker",
	"serve":           "sends no request",
	"cluster recover": "sends no request",
	"convert":         "sends no request",
	"salvage":         "sends no request",
	"cluster restore": "sends no request",
	"completion":      "sends no request",
	"cluster join":    "serves until it is stopped; see TestFindClusterWithFaultyResponses",
	"console":         "is tested in its package",
	"cluster backup":  "has tests of its own",
}

func TestEveryCommandHasScenario(t *testing.T) {
	t.Parallel()
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		path := strings.TrimPrefix(cmd.CommandPath(), "leat ")
		if withoutScenario[path] != "" {
			return
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
		covered := slices.ContainsFunc(scenarios, func(s scenario) bool { return strings.HasPrefix(s.line+" ", path+" ") })
		require.True(t, covered || cmd.HasSubCommands(), "no scenario for %q", path)
	}
	visit(newApp(nil, nil, nil, func(string) string { return "" }).root())
}

// target is a cluster that scenarios run against.
type target struct {
	addr  string
	flags []string
}

func (g target) must(t *testing.T, stdin, line string) {
	t.Helper()
	mustLeat(t, stdin, slices.Concat(strings.Fields(line), g.flags, []string{"--brokers", g.addr})...)
}

// withData has records in two partitions, a group with offsets, and a KIP-848 group with a member.
func withData(t *testing.T) target {
	log, err := leat.Open(t.Context(), leat.Config{InMemory: true, Groups: leat.GroupsConfig{OffsetsPartitions: 2, InitialRebalanceDelay: leat.AtOnce}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	g := target{addr: leattest.ServeKafka(t, log)}
	g.must(t, "", "topic create orders other -p 2")
	g.must(t, "a\nb\n", "produce orders -p 0")
	g.must(t, "c\nd\n", "produce orders -p 1")
	g.must(t, "", "group reset idle --topic orders --to-offset 1 --execute")
	member, err := log.JoinGroup(t.Context(), "live", []string{"orders"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, member.Close()) })
	_, err = member.Poll(testContext(t), 1)
	require.NoError(t, err)
	return g
}

// withMirrorTarget is withData with an empty target. Only the source's responses are disturbed.
func withMirrorTarget(t *testing.T) target {
	g := withData(t)
	g.flags = []string{"--target-brokers", leattest.ServeKafka(t, newLog(t))}
	return g
}

func withStream(t *testing.T) target {
	log := newLog(t)
	appendEvents(t, log, "orders", leat.StringCodec(), "o-1", "placed", "paid")
	return target{addr: leattest.ServeKafka(t, log)}
}

// withAggregate has an aggregate that has caught up with two partitions.
func withAggregate(t *testing.T) target {
	type call = leat.TypedRecord[string, string]
	log := newLog(t)
	g := target{addr: leattest.ServeKafka(t, log)}
	calls, err := leat.OpenTopic(t.Context(), log, "calls", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: 2})
	require.NoError(t, err)
	g.must(t, "a\nb\n", "produce calls -p 0")
	g.must(t, "c\n", "produce calls -p 1")
	usage, err := leat.OpenAggregate(t.Context(), calls, "usage", leat.StringCodec(), leat.IntCodec[int](),
		func(r call) []string { return []string{r.Value} }, func(_ string, n *int, _ call) error { *n++; return nil }, leat.AggregateConfig[string]{})
	require.NoError(t, err)
	_, err = usage.Sync(testContext(t))
	require.NoError(t, err)
	return g
}

func withAccess(t *testing.T) target {
	addr := leattest.ServeKafka(t, newLog(t), leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	g := target{addr, []string{"--user", "root", "--password-file", passwordFile(t, "r00t")}}
	g.must(t, "secret\n", "user set shop")
	g.must(t, "", "acl allow shop read,write topic:orders group:billing")
	g.must(t, "", "quota set --of-user shop --produce 1MiB")
	return g
}

func oneNode(t *testing.T) target {
	addrs := addrtest.FreeN(t, 2)
	log, err := leat.Open(testContext(t), leat.Config{InMemory: true,
		Cluster: &replication.Config{NodeID: 1, RaftAddr: addrs[0], ClientAddr: addrs[1], Seeds: map[uint64]string{1: addrs[0]}, ShardsPerFactor: 1}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, log.Close()) })
	g := target{addr: addrs[1]}
	g.must(t, "", "topic create orders -p 2")
	return g
}

// threeBrokers is another implementation of Kafka, with groups on several coordinators.
func threeBrokers(t *testing.T) target {
	_, addr := fakeKafka(t, kfake.NumBrokers(3))
	g := target{addr: addr}
	g.must(t, "", "topic create orders -p 6 -r 1")
	for i := range 6 {
		g.must(t, "", fmt.Sprintf("group reset g%d --topic orders --to-latest --execute", i))
	}
	return g
}

var scenarioRuns atomic.Int64

func newName() string { return fmt.Sprintf("name%06d", scenarioRuns.Add(1)) }

// run prepares the scenario and runs it through a proxy. The output has NAME in place of name.
func (s *scenario) run(t *testing.T, ctx context.Context, g target, p *kafkatest.Proxy, name string, flags ...string) result {
	run := func(ctx context.Context, line string, flags ...string) result {
		args := strings.Fields(line)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "NAME", name)
		}
		return leatIn(t, ctx, "input\n", slices.Concat(args, g.flags, flags)...)
	}
	for _, line := range s.prepare {
		if r := run(testContext(t), line, "--brokers", g.addr); r.status != exitOK {
			return r
		}
	}
	r := run(ctx, s.line, append(flags, "--brokers", p.Addr())...)
	if cli.IsSafe(name) {
		r.stdout = strings.ReplaceAll(r.stdout, name, "NAME")
	}
	r.stdout = p.RestoreAddrs(r.stdout)
	return r
}
