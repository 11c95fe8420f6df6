package main

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// These scenarios run the procedures of docs/how-to/coming-from-kafka.md.

// rest is the limit for a group that reads to the end.
const rest = math.MaxInt32

// migrateByBackup moves a topic and its group from Kafka to leat with their offsets, and then back
// with a mirror.
func migrateByBackup(t *trial) string {
	const topic, group = "orders", "billing"
	old, dir := t.target.bootstrap(), filepath.Join(t.dir, "data")
	w := t.newSequences(old, topic, topic, 3, kgo.TransactionalID(topic))
	w.write(1000)
	stopWriting := t.repeat(20*time.Millisecond, func() { w.write(10) })
	billed := t.consumeInGroup(old, topic, group, 300)
	t.leat("cluster", "backup", dir, "--brokers", old)
	billed = append(billed, t.consumeInGroup(old, topic, group, 300)...)
	stopWriting()

	began := time.Now()
	t.leat("cluster", "backup", dir, "--brokers", old)
	leat := t.serve("data", "--no-authentication").addr // Kafka also has a SASL listener
	t.leat("group", "reset", "leat-mirror.back", "--topic", topic, "--to-latest", "--execute", "--brokers", leat)
	cutover := time.Since(began)

	original := t.consume(old, topic)
	t.requireOnce("Kafka", original, w)
	if !slices.Equal(t.consume(leat, topic), original) {
		t.failf("the records on leat differ from those on Kafka")
	}

	w.connect(leat, kgo.TransactionalID(topic))
	for range 3 {
		w.write(100)
	}
	unread := (len(original) - len(billed)) / int(w.partitions)
	billed = append(billed, t.consumeInGroup(leat, topic, group, unread+150)...) // stops among the new records

	t.mirrorToEnd("back", leat, old, "--topic", topic, "--exactly-once")
	t.requireOnce("Kafka after the way back", t.consume(old, topic), w)
	t.leat("mirror", "groups", "back", group, "--brokers", leat, "--target-brokers", old)
	t.requireOnce("the group", append(billed, t.consumeInGroup(old, topic, group, rest)...), w)
	return fmt.Sprintf("%d records; cutover in %.1f s", len(original), cutover.Seconds())
}

// migrateByMirror moves a group from Kafka to leat while the producer continues, and then the producer.
// The group returns to Kafka before it has read all migrated records.
func migrateByMirror(t *trial) string {
	const name, topic, group = "migration", "payments", "accounting"
	old, leat := t.target.bootstrap(), t.serve("data").addr
	w := t.newSequences(old, topic, topic, 3, kgo.TransactionalID(topic))
	t.leat("topic", "alter", topic, "--config", "retention.ms=-1", "--brokers", old)
	for range 5 {
		w.write(100)
	}
	stopWriting := t.repeat(200*time.Millisecond, func() { w.write(10) })
	m := t.startMirror(name, old, leat, "--topic", topic, "--exactly-once")
	read := t.consumeInGroup(old, topic, group, 250)
	t.awaitCopied(name, old, topic)
	t.leat("mirror", "groups", name, group, "--brokers", old, "--target-brokers", leat)
	read = append(read, t.consumeInGroup(leat, topic, group, 100)...)

	stopWriting()
	t.must(m.stop())
	t.mirrorToEnd(name, old, leat, "--topic", topic, "--exactly-once")
	w.connect(leat, kgo.TransactionalID(topic))
	w.write(10)
	t.requireConfigs(leat, topic, "retention.ms=-1")
	t.requireOnce("leat", t.consume(leat, topic), w)

	t.mirrorToEnd("return", leat, old, "--topic", topic, "--exactly-once")
	t.leat("mirror", "groups", "return", group, "--brokers", leat, "--target-brokers", old)
	read = append(read, t.consumeInGroup(old, topic, group, rest)...)
	t.requireOnce("the group", read, w)
	return fmt.Sprintf("%d records", len(read))
}
