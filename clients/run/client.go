package main

import (
	"fmt"
	"slices"
)

// firstScenarios are run by one program of each client, in this order.
var firstScenarios = []string{
	"create", "first-use", "none", "gzip", "snappy", "lz4", "zstd", "idempotent",
	"from-start", "from-offset", "from-time", "group-classic", "group-consumer",
	"commit-resume", "admin", "unknown-topic", "too-large",
}

// migrationScenarios are run by clients that have both group protocols and can tell
// groups' types, patternScenarios by those that can leave a pattern to the coordinator.
var (
	migrationScenarios = []string{"group-mixed"}
	patternScenarios   = []string{"group-pattern"}
)

// toolScenarios are those of Kafka's own console tools.
var toolScenarios = []string{"topics", "console-producer", "console-consumer", "consumer-groups", "configs"}

// toolLogins are those of an administrator who logs in, and of a user that he makes.
var toolLogins = []string{"users", "acls"}

// commandTests are the tests of leat's command line that run against any Kafka, and one that asks
// it for the rights that each API takes.
var commandTests = []string{
	"TestTopics", "TestProduceConsume", "TestReadCommitted", "TestConsumeGroup", "TestGroups", "TestGroupWithMembers",
	"TestClusterOfOne", "TestClusterDrainElsewhere", "TestClusterReplicateElsewhere", "TestBench",
	"TestRightsElsewhere",
}

const (
	failover           = "failover"
	failoverPartitions = 3
)

// bothGroups are the scenarios of the groups that read what failover sends, of clients that
// have both group protocols; the others have the first.
var bothGroups = []string{"failover-classic", "failover-consumer"}

// client is a library for Kafka, or a tool, and the program that uses it.
type client struct {
	name      string
	scenarios []string              // but for failover
	more      []string              // besides those that all have
	logins    []string              // scenarios where clients log in
	failover  bool                  // whether it has that too
	groups    []string              // that read what failover sends
	copies    []string              // scenarios with transactions
	at        map[string][]string   // more scenarios, by target
	prepare   func(*workshop) error // installs and builds it; may be nil
	command   func(*workshop) []string
	topics    []topic // made before its programs start
	ownData   bool    // what it sends are not the samples, and in failover to one partition
	repeats   bool    // it has no idempotent producer, and may send twice what was not acknowledged
	ours      bool    // it is leat's, and runs against Apache Kafka instead of leat
}

// topic is one to be made; its name is that of a scenario behind the client's.
type topic struct {
	scenario   string
	partitions int32
	config     map[string]*string
}

// clients are all there are, slowest first.
func clients() []*client {
	all := []*client{
		{name: "kafka-tools", prepare: consoleTools, command: script("tools", "run.sh"), scenarios: toolScenarios, logins: toolLogins,
			at: map[string][]string{"standalone": {transactions, "copier"}, "cluster": {"copier"}}},
		{name: "kafka-clients", prepare: javaProgram, command: java, more: migrationScenarios, groups: bothGroups,
			copies: []string{transactions, streams}},
		{name: "sarama", prepare: goProgram("sarama"), command: binary("sarama"), copies: []string{transactions}},
		{name: "franz-go", prepare: goProgram("franz"), command: binary("franz"), groups: bothGroups, copies: []string{transactions}},
		{name: "kafka-go", prepare: goProgram("kafkago"), command: binary("kafkago"), repeats: true},
		{name: "kafka-python", prepare: pythonPackages, command: python("kafka_python.py"), copies: []string{transactions}},
		{name: "confluent-kafka", prepare: pythonPackages, command: python("confluent.py"), more: patternScenarios, groups: bothGroups, copies: []string{transactions}},
		{name: "php", prepare: phpWithLibrdkafka, command: php},
		{name: "kafkajs", prepare: npmPackages, command: javascript("kafkajs.mjs"), copies: []string{transactions}},
		{name: "platformatic", prepare: npmPackages, command: javascript("platformatic.mjs"), groups: bothGroups, copies: []string{transactions}},
	}
	all = append(all, &client{name: "leat", prepare: consoleTools, command: script("leat", "run.sh"), scenarios: commandTests, ours: true})
	small := "5000"
	kcatTopics := []topic{
		{scenario: "group-classic", partitions: 4},
		{scenario: "too-large", partitions: 1, config: map[string]*string{"max.message.bytes": &small}},
	}
	all = append(all, &client{name: "kcat", prepare: kcat, command: script("kcat", "run.sh"), topics: kcatTopics, ownData: true})
	for _, c := range all {
		if c.scenarios == nil {
			c.scenarios, c.logins, c.failover = slices.Concat(firstScenarios, c.more), loginScenarios, true
			c.topics = append(c.topics, topic{scenario: failover, partitions: failoverPartitions})
			if c.groups == nil {
				c.groups = bothGroups[:1]
			}
		}
	}
	return all
}

// on returns the client as it runs against a target, nil if it has nothing to run there.
func (c *client) on(target string) *client {
	other := *c
	c = &other
	switch target {
	case logins:
		c.scenarios, c.topics, c.failover, c.copies = c.logins, nil, false, nil
	}
	c.scenarios = slices.Concat(c.scenarios, c.at[target])
	if c.ours != (target == kafka) || len(c.scenarios) == 0 && len(c.copies) == 0 && !c.failover {
		return nil
	}
	return c
}

// only keeps those scenarios of a client that are wanted; none given are all.
func (c *client) only(wanted []string) {
	if len(wanted) == 0 {
		return
	}
	these := func(all []string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return !slices.Contains(wanted, s) })
	}
	c.scenarios, c.logins, c.copies = these(c.scenarios), these(c.logins), these(c.copies)
	for target, all := range c.at {
		c.at[target] = these(all)
	}
	c.failover = c.failover && slices.Contains(wanted, failover)
}

func (c *client) failoverTopic() string { return c.name + "-" + failover }

// sentInFailover is what the client sends to a partition in failover. Those that are not
// of a partition end it with a record of their own, to see that there is nothing behind.
func (c *client) sentInFailover(partition, records int) (values []string) {
	if c.ownData {
		for i := range records {
			values = append(values, fmt.Sprint(i))
		}
		return values[:(1-min(partition, 1))*records]
	}
	for i := partition; i < records; i += failoverPartitions {
		values = append(values, fmt.Sprint(i))
	}
	return append(values, "end")
}
