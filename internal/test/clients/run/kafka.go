package main

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const kafka = "kafka"

// kafkaUsers is the number of users (u0, u1, ...). Each user's password is the user name.
const kafkaUsers = 64

// kafkaListeners are the additional addresses of Apache Kafka.
type kafkaListeners struct {
	login   string // requires SASL
	proxied string // advertises proxy
	proxy   string // free for a scenario's proxy
}

// newKafka returns a single Apache Kafka broker, run from the jars of the console tools. Anonymous
// clients are superusers. A second listener requires authentication, and its users are denied
// everything until ACLs exist. A third one advertises the address of a proxy.
func newKafka(w *workspace, dir string) (*target, error) {
	addrs, err := freeAddrs(5)
	if err != nil {
		return nil, err
	}
	dir = filepath.Join(dir, kafka)
	var users strings.Builder
	for i := range kafkaUsers {
		fmt.Fprintf(&users, ` user_u%d="u%[1]d"`, i)
	}
	fmt.Fprintf(&users, ` user_%s=%[1]q user_%s=%[2]q`, sourceUser, targetUser)
	config := fmt.Sprintf(`process.roles=broker,controller
node.id=1
controller.quorum.voters=1@%[2]s
listeners=PLAINTEXT://%[1]s,CONTROLLER://%[2]s,LOGIN://%[4]s,PROXIED://%[6]s
advertised.listeners=PLAINTEXT://%[1]s,LOGIN://%[4]s,PROXIED://%[7]s
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT,PROXIED:PLAINTEXT
controller.listener.names=CONTROLLER
listener.name.login.sasl.enabled.mechanisms=PLAIN
listener.name.login.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required%[5]s;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
log.dirs=%[3]s
log.cleaner.backoff.ms=500
log.cleaner.dedupe.buffer.size=8388608
group.initial.rebalance.delay.ms=0
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
`, addrs[0], addrs[1], dir, addrs[2], users.String(), addrs[3], addrs[4])
	properties := dir + ".properties"
	if err := os.WriteFile(properties, []byte(config), 0o644); err != nil {
		return nil, err
	}
	// Log only errors and the startup line. The broker would otherwise log every denied request and
	// fill the stdout pipe, which is not drained.
	command := slices.Concat(jvm, []string{"-Dorg.slf4j.simpleLogger.logFile=System.out", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
		"-Dorg.slf4j.simpleLogger.log.kafka.server=off", "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info", "-cp", w.cached("tools", "lib", "*")})
	id := base64.RawURLEncoding.EncodeToString([]byte("leat-clients-run"))
	if err := w.execute(w.dir, slices.Concat(command, []string{"kafka.tools.StorageTool", "format", "-t", id, "-c", properties})...); err != nil {
		return nil, err
	}
	n := &node{id: 1, log: dir + ".log", args: slices.Concat(command, []string{"kafka.Kafka", properties}), stopStatus: 143} // the JVM's exit status after SIGTERM
	n.parseAddr = func(line []byte) (string, error) {
		if !bytes.Contains(line, []byte("Kafka Server started")) {
			return "", fmt.Errorf("unexpected output %q", line)
		}
		return addrs[0], nil
	}
	t := &target{name: kafka, nodes: []*node{n}, listeners: kafkaListeners{login: addrs[2], proxied: addrs[3], proxy: addrs[4]}}
	t.env = func(*client) []string { return []string{"LOGIN_BOOTSTRAP=" + t.listeners.login} }
	return t, nil
}
