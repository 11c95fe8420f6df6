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

// kafka is Apache Kafka in KRaft mode, with each node both broker and controller. It uses the
// defaults or, if flush is set, an fsync per batch. Deleted topics leave the disk after a second
// instead of a minute, so that the rounds do not pile up.
func kafka(flush bool) system {
	s := system{name: "kafka"}
	if flush {
		s.name = "kafka-flush"
	}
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
		if flush {
			config += "log.flush.interval.messages=1\n" // the default flush.messages for all topics
		}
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
