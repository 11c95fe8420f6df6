package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// rowWriter updates and deletes random rows, in committed and aborted transactions.
type rowWriter struct {
	t      *trial
	client *kgo.Client
	topic  string
	rows   map[string]string // as committed
	writes int
}

func (t *trial) newRowWriter(broker, topic string) *rowWriter {
	return &rowWriter{t: t, client: t.connect(broker, kgo.TransactionalID(topic)), topic: topic, rows: make(map[string]string)}
}

// write changes rows in a range of keys that moves on, so that later writes do not hide a lost one.
func (w *rowWriter) write() {
	var records []*kgo.Record
	for range 20 {
		w.writes++
		key, value := fmt.Sprint("row-", w.writes/4+rand.IntN(20)), fmt.Sprint(w.writes)
		r := &kgo.Record{Topic: w.topic, Key: []byte(key), Value: []byte(value)}
		w.rows[key] = value
		if rand.IntN(4) == 0 {
			r.Value = nil
			delete(w.rows, key)
		}
		records = append(records, r)
	}
	w.t.produce(w.client, records...)
}

func (t *trial) requireRows(what string, got, want map[string]string) {
	if !maps.Equal(got, want) {
		t.failf("%s: %d rows differ from the %d expected\n got %v\nwant %v", what, len(got), len(want), got, want)
	}
}

// tableNode is a process of the program tablenode.
type tableNode struct {
	*node
	http string
}

// startTableNodes starts a cluster whose nodes all mirror a Kafka topic.
func (t *trial) startTableNodes(topic string) (nodes []tableNode) {
	addrs := t.freeAddrs(3 * clusterNodes)
	var starts []func()
	for i := range clusterNodes {
		dir := filepath.Join(t.dir, fmt.Sprint("node", i+1))
		n := tableNode{&node{id: int32(i + 1), log: dir + ".log", parseAddr: parseLeatAddr}, addrs[2*clusterNodes+i]}
		n.args = []string{t.w.cached("bin", "tablenode"), "-node-id", fmt.Sprint(n.id), "-dir", dir, "-seeds", strings.Join(addrs[:clusterNodes], ","),
			"-listen", addrs[clusterNodes+i], "-http", n.http, "-source", t.target.bootstrap(), "-topic", topic}
		nodes, starts = append(nodes, n), append(starts, func() { t.start(n.node) })
	}
	t.together(starts...)
	return nodes
}

// get decodes a node's response into v.
func (t *trial) get(n tableNode, path string, v any) {
	req, err := http.NewRequestWithContext(t.ctx, http.MethodGet, "http://"+n.http+path, nil)
	t.must(err)
	resp, err := http.DefaultClient.Do(req)
	t.must(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	t.must(err)
	if err := json.Unmarshal(body, v); err != nil {
		t.failf("node %d: %s: %w: %s", n.id, path, err, body)
	}
}

// awaitActive waits until one mirror is active and the others are standbys, and returns its index.
func (t *trial) awaitActive(nodes []tableNode) (active int) {
	t.await("one active mirror", func() bool {
		roles := make([]string, len(nodes))
		for i, n := range nodes {
			t.get(n, "/role", &roles[i])
		}
		active = slices.Index(roles, "active")
		return active >= 0 && len(slices.DeleteFunc(roles, func(role string) bool { return role == "standby" })) == 1
	})
	return active
}

// mirrorIntoTable copies a compacted Kafka topic into a cluster's table, and kills the active node.
func mirrorIntoTable(t *trial) string {
	const topic = "prices"
	source := t.target.bootstrap()
	t.createTopic(source, topic, 3, "cleanup.policy=compact", "segment.ms=2000", "min.cleanable.dirty.ratio=0.01")
	writer := t.newRowWriter(source, topic)
	stopWriting := t.repeat(100*time.Millisecond, writer.write)
	t.await("compaction", func() bool { // which removes the aborted record at offset 0
		cl, err := newClient(source, kgo.ConsumeTopics(topic))
		t.must(err)
		defer cl.Close()
		fetches := cl.PollRecords(t.ctx, 1)
		t.must(fetches.Err())
		return fetches.Records()[0].Offset > 0
	})

	nodes := t.startTableNodes(topic)
	active := t.awaitActive(nodes)
	t.awaitCopied(topic, source, topic)
	t.must(nodes[active].kill())
	nodes = slices.Delete(nodes, active, active+1)
	t.awaitActive(nodes)
	t.awaitCopied(topic, source, topic)
	stopWriting()

	want := rowsOf(t.consume(source, topic))
	t.requireRows("Kafka", want, writer.rows)
	for _, n := range nodes {
		var rows map[string]string
		t.get(n, "/rows", &rows)
		t.requireRows(fmt.Sprint("node ", n.id), rows, want)
	}
	return fmt.Sprintf("%d rows after %d writes", len(want), writer.writes)
}

// mirrorFromTable copies a table to Kafka, which rejects leat's own configs.
func mirrorFromTable(t *trial) string {
	const topic = "stock"
	source, target := t.serve("source").addr, t.target.bootstrap()
	t.createTopic(source, topic, 3, "cleanup.policy=compact", "leat.table=true", "leat.row.ttl.ms=86400000", "delete.retention.ms=999999999")
	writer := t.newRowWriter(source, topic)
	for range 10 {
		writer.write()
	}
	t.mirrorToEnd(topic, source, target, "--topic", topic)
	t.requireRows("Kafka", rowsOf(t.consume(target, topic)), writer.rows)
	t.requireConfigs(target, topic, "cleanup.policy=compact", "delete.retention.ms=999999999")
	return ""
}

// requireConfigs checks that a topic has configs, each given as NAME=VALUE.
func (t *trial) requireConfigs(broker, topic string, configs ...string) {
	described, err := t.admin(broker).DescribeTopicConfigs(t.ctx, topic)
	t.must(err)
	one, err := described.On(topic, nil)
	t.must(cmp.Or(err, one.Err))
	for _, want := range configs {
		if !slices.ContainsFunc(one.Configs, func(c kadm.Config) bool { return c.Key+"="+c.MaybeValue() == want }) {
			t.failf("topic %s lacks %s", topic, want)
		}
	}
}
