package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// kafkaJVM holds the JVM options set by kafka-server-start.sh.
var kafkaJVM = []string{"-Xmx1G", "-Xms1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
	"-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true"}

// kafkaFlush is Kafka with an fsync per batch.
func kafkaFlush() system { return kafka("kafka-flush", "log.flush.interval.messages=1") }

// kafkaTuned is Kafka without the defaults that make the transaction, share and failover workloads wait.
func kafkaTuned() system {
	return tuned(kafka("kafka",
		"add.partitions.to.txn.retry.backoff.ms=1",
		fmt.Sprint("group.share.max.partition.max.record.locks=", tunedRecordLocks),
		"broker.heartbeat.interval.ms=500",
		"broker.session.timeout.ms=2000",
		"controller.quorum.fetch.timeout.ms=1000"))
}

// kafka is Apache Kafka in KRaft mode, with each node both broker and controller, and with the given
// properties. Deleted topics leave the disk after a second instead of a minute, so that the rounds do not pile up.
func kafka(name string, properties ...string) system {
	s := system{name: name, jvm: true}
	s.prepare = func(ctx context.Context, w *workspace, cfg nodeConfig) error {
		voters := make([]string, len(cfg.raft))
		for i, port := range cfg.raft {
			voters[i] = fmt.Sprintf("%d@%s", i+1, loopback(port))
		}
		replicas := len(cfg.raft)
		config := fmt.Sprintf(`process.roles=broker,controller
node.id=%d
controller.quorum.voters=%s
listeners=PLAINTEXT://%[3]s,CONTROLLER://%[4]s
advertised.listeners=PLAINTEXT://%[3]s,CONTROLLER://%[4]s
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs=%[5]s
offsets.topic.replication.factor=%[6]d
transaction.state.log.replication.factor=%[6]d
transaction.state.log.min.isr=%[7]d
share.coordinator.state.topic.replication.factor=%[6]d
share.coordinator.state.topic.min.isr=%[7]d
log.segment.delete.delay.ms=1000
`, cfg.node, strings.Join(voters, ","), loopback(cfg.port), loopback(cfg.raft[cfg.node-1]), filepath.Join(cfg.dir, "data"), replicas, (replicas+1)/2)
		config += strings.Join(properties, "\n")
		if err := os.WriteFile(filepath.Join(cfg.dir, "server.properties"), []byte(config), 0o644); err != nil {
			return err
		}
		id := base64.RawURLEncoding.EncodeToString([]byte("leat-bench-wire."))
		return w.execute(ctx, "java", "-cp", w.kafka, "kafka.tools.StorageTool", "format",
			"-t", id, "-c", filepath.Join(cfg.dir, "server.properties"))
	}
	s.command = func(w *workspace, cfg nodeConfig) []string {
		args := append([]string{"java"}, kafkaJVM...)
		return append(args, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", w.kafka,
			"kafka.Kafka", filepath.Join(cfg.dir, "server.properties"))
	}
	return s
}
