package main

import (
	"fmt"
	"slices"
)

// baseScenarios run in this order, in one process per client.
var baseScenarios = []string{
	"create", "first-use", "none", "gzip", "snappy", "lz4", "zstd", "idempotent",
	"from-start", "from-offset", "from-time", "group-classic", "group-consumer",
	"commit-resume", "admin", "unknown-topic", "too-large",
}

// migrationScenarios are for clients that support both group protocols and can report a group's
// type. librdkafkaScenarios test server-side regex subscriptions, and that library's rules for leader
// epochs and response sizes.
var (
	migrationScenarios  = []string{"group-mixed"}
	librdkafkaScenarios = []string{"group-pattern", "recreated", "share-max-bytes"}
)

// toolScenarios test Kafka's console tools.
var toolScenarios = []string{"topics", "console-producer", "console-consumer", "consumer-groups", "configs", "share-groups"}

// toolLogins test the console tools as an authenticated administrator, and as a user that the
// administrator creates.
var toolLogins = []string{"users", "acls"}

// commandTests are the leat CLI tests that run against any Kafka broker, plus one that checks which
// ACLs the broker requires for each API.
var commandTests = []string{
	"TestTopics", "TestProduceConsume", "TestReadCommitted", "TestConsumeGroup", "TestGroups", "TestGroupWithMembers",
	"TestClusterOfOne", "TestClusterDrainElsewhere", "TestClusterReplicateElsewhere", "TestBench",
	"TestRightsElsewhere",
}

const (
	share              = "share"
	failover           = "failover"
	failoverPartitions = 3
)

// failoverGroupScenarios are the group scenarios that consume the failover records. Clients without KIP-848
// support run only the first.
var failoverGroupScenarios = []string{"failover-classic", "failover-consumer"}

// client is a Kafka library or tool, with the program that drives it.
type client struct {
	name          string
	scenarios     []string               // excluding failover
	extra         []string               // in addition to baseScenarios
	logins        []string               // scenarios for the target with authentication
	failover      bool                   // whether it runs the failover scenario
	groups        []string               // scenarios that consume the failover records
	copies        []string               // transactional scenarios
	stages        []stage                // scenarios that the driver runs itself, after all others
	trials        []string               // the selected scenarios of stages
	byTarget      map[string][]string    // additional scenarios by target
	prepare       func(*workspace) error // installs and builds the client; may be nil
	command       func(*workspace) []string
	topics        []topic // created before the client's programs start
	shares        bool    // runs the share scenario, also with authentication
	customRecords bool    // sends its own records instead of the samples, and uses one partition in failover
	duplicates    bool    // has no idempotent producer, so retries may create duplicates
	skipsLeave    bool    // may close a consumer without leaving its group
	isLeat        bool    // leat's own client, which runs against Apache Kafka instead of leat
}

// topic is a topic that the driver creates, named <client>-<scenario>.
type topic struct {
	scenario   string
	partitions int32
	config     map[string]*string
}

// clients returns all clients, slowest first.
func clients() []*client {
	all := []*client{
		{name: "kafka-tools", prepare: consoleTools, command: script("tools", "run.sh"), scenarios: toolScenarios, logins: toolLogins,
			byTarget: map[string][]string{"standalone": {transactions, "copier"}, "cluster": {"copier"}}},
		{name: "kafka-clients", prepare: javaProgram, command: java, extra: migrationScenarios, shares: true, groups: failoverGroupScenarios,
			copies: []string{transactions, streams}},
		{name: "sarama", prepare: goProgram("sarama"), command: binary("sarama"), copies: []string{transactions}},
		{name: "franz-go", prepare: goProgram("franz"), command: binary("franz"), shares: true, groups: failoverGroupScenarios, copies: []string{transactions}},
		{name: "kafka-go", prepare: goProgram("kafkago"), command: binary("kafkago"), duplicates: true},
		{name: "kafka-python", prepare: pythonPackages, command: python("kafka_python.py"), copies: []string{transactions}},
		{name: "confluent-kafka", prepare: pythonPackages, command: python("confluent.py"), extra: librdkafkaScenarios, groups: failoverGroupScenarios, copies: []string{transactions}},
		{name: "php", prepare: phpWithLibrdkafka, command: php},
		{name: "kafkajs", prepare: npmPackages, command: javascript("kafkajs.mjs"), copies: []string{transactions}},
		{name: "platformatic", prepare: npmPackages, command: javascript("platformatic.mjs"), groups: failoverGroupScenarios, copies: []string{transactions}, skipsLeave: true},
	}
	all = append(all, &client{name: "leat", prepare: consoleTools, command: script("leat", "run.sh"), scenarios: commandTests, isLeat: true})
	all = append(all, &client{name: "leat-mirror", prepare: mirrorPrograms, scenarios: []string{}, stages: mirrorStages, isLeat: true})
	all = append(all, &client{name: "kafka-connect", prepare: connectPrograms, scenarios: []string{}, stages: []stage{{"debezium": debezium}}})
	small := "5000"
	kcatTopics := []topic{
		{scenario: "group-classic", partitions: 4},
		{scenario: "too-large", partitions: 1, config: map[string]*string{"max.message.bytes": &small}},
	}
	all = append(all, &client{name: "kcat", prepare: kcat, command: script("kcat", "run.sh"), topics: kcatTopics, customRecords: true})
	for _, c := range all {
		c.trials = scenariosOf(c.stages)
		if c.scenarios == nil {
			c.scenarios, c.logins, c.failover = slices.Concat(baseScenarios, c.extra), loginScenarios, true
			c.topics = append(c.topics, topic{scenario: failover, partitions: failoverPartitions})
			if c.groups == nil {
				c.groups = failoverGroupScenarios[:1]
			}
		}
		if c.shares {
			c.scenarios, c.logins = append(c.scenarios, share), append(slices.Clip(c.logins), share)
			c.topics = append(c.topics, topic{scenario: share, partitions: 1})
		}
	}
	return all
}

// on returns the client as configured for a target, or nil if it has nothing to run there.
func (c *client) on(target string) *client {
	other := *c
	c = &other
	switch target {
	case logins:
		c.scenarios, c.topics, c.failover, c.copies, c.trials = c.logins, nil, false, nil, nil
	}
	c.scenarios = slices.Concat(c.scenarios, c.byTarget[target])
	if c.isLeat != (target == kafka) || len(c.scenarios) == 0 && len(c.copies) == 0 && len(c.trials) == 0 && !c.failover {
		return nil
	}
	return c
}

// only restricts the client to the wanted scenarios. An empty list keeps all.
func (c *client) only(wanted []string) {
	if len(wanted) == 0 {
		return
	}
	filter := func(all []string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return !slices.Contains(wanted, s) })
	}
	c.scenarios, c.logins, c.copies, c.trials = filter(c.scenarios), filter(c.logins), filter(c.copies), filter(c.trials)
	for target, all := range c.byTarget {
		c.byTarget[target] = filter(all)
	}
	c.failover = c.failover && slices.Contains(wanted, failover)
}

func (c *client) failoverTopic() string { return c.name + "-" + failover }

// sentInFailover returns the values that the client sends to a partition during failover. Clients
// that use all partitions finish each with an "end" record, to show that nothing follows.
func (c *client) sentInFailover(partition, records int) (values []string) {
	if c.customRecords {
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
