package main

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// inBothModes runs a scenario for both modes concurrently. name is for its mirror and its topics.
func (t *trial) inBothModes(prefix string, scenario func(name, flag string)) {
	var steps []func()
	for mode, flag := range mirrorModes {
		steps = append(steps, func() { scenario(prefix+"-"+mode, flag) })
	}
	t.together(steps...)
}

// mirrorRejected checks that a partition pauses before a record that Kafka rejects or would delete on arrival,
// and resumes once the topic accepts it.
func mirrorRejected(t *trial) string {
	const before = 5
	faults := []struct {
		name, strict, raised, code string
		edit                       func(*kgo.Record)
	}{
		{"size", "max.message.bytes=5000", "max.message.bytes=100000", "MESSAGE_TOO_LARGE", func(r *kgo.Record) {
			for len(r.Value) < 20_000 {
				r.Value = fmt.Append(r.Value, " ", rand.Text())
			}
		}},
		{"time", "message.timestamp.before.max.ms=3600000", "message.timestamp.before.max.ms=86400000", "INVALID_TIMESTAMP", func(r *kgo.Record) {
			r.Timestamp = time.Now().Add(-2 * time.Hour)
		}},
		{"age", "retention.ms=3600000", "retention.ms=86400000", "target retention is too short", func(r *kgo.Record) {
			r.Timestamp = time.Now().Add(-2 * time.Hour)
		}},
	}
	source, target := t.serve("source").addr, t.target.bootstrap()
	t.inBothModes("rejected", func(name, flag string) {
		var writers []*sequences
		var topics []string
		flags, paused := []string{flag}, &sequences{sent: make(map[string]int)}
		for _, f := range faults {
			topic := name + "-" + f.name
			t.createTopic(target, topic, 1, f.strict)
			w := t.newSequences(source, topic, topic, 1)
			w.write(before)
			paused.sent = sentBy(paused, w)
			w.write(1, f.edit)
			w.write(5)
			writers, topics, flags = append(writers, w), append(topics, topic), append(flags, "--topic", topic)
		}
		m := t.startMirror(name, source, target, flags...)
		for i, f := range faults {
			t.awaitLog(m, fmt.Sprintf("record %s/0@%d cannot be copied", topics[i], before), f.code)
		}
		t.requireOnce(name+", paused", t.consume(target, topics...), paused)
		for i, f := range faults {
			t.leat("topic", "alter", topics[i], "--config", f.raised, "--brokers", target)
		}
		t.awaitCopied(name, source, topics...)
		t.must(m.stop())
		t.requireOnce(name, t.consume(target, topics...), writers...)
	})
	return ""
}

// mirrorRecreated checks that a running mirror stops when its target topic is recreated, and copies
// everything again after a reset of its group.
func mirrorRecreated(t *trial) string {
	source, target := t.serve("source").addr, t.target.bootstrap()
	t.inBothModes("recreated", func(name, flag string) {
		w := t.newSequences(source, name, name, 2)
		w.write(10)
		m := t.startMirror(name, source, target, "--topic", name, flag)
		t.awaitCopied(name, source, name)
		t.leat("topic", "delete", name, "--brokers", target)
		t.createTopic(target, name, 2)
		w.write(10)
		t.awaitLog(m, "target topic has lost copied records")
		t.must(m.stop())

		t.leat("group", "reset", "leat-mirror."+name, "--topic", name, "--to-earliest", "--execute", "--brokers", source)
		t.mirrorToEnd(name, source, target, "--topic", name, flag)
		t.requireOnce(name, t.consume(target, name), w)
	})
	return ""
}

// mirrorCheckpointsDeleted checks that a mirror resumes from the source group once the checkpoints on
// Kafka are gone, as after their expiry.
func mirrorCheckpointsDeleted(t *trial) string {
	const name = "expired"
	source, target := t.serve("source").addr, t.target.bootstrap()
	w := t.newSequences(source, name, name, 2)
	w.write(10)
	t.mirrorToEnd(name, source, target, "--topic", name, "--exactly-once")
	t.requireOnce("before the deletion", t.consume(target, name), w) // also waits for the transaction's markers
	deleted, err := t.admin(target).DeleteGroup(t.ctx, "leat-mirror-checkpoints."+name)
	t.must(cmp.Or(err, deleted.Err))
	w.write(10)
	t.mirrorToEnd(name, source, target, "--topic", name, "--exactly-once")
	t.requireOnce("after the deletion", t.consume(target, name), w)
	return ""
}
