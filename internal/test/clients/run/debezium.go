package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	debeziumConnector = "items"
	debeziumTopic     = "kafka-connect.public.items"
	snapshotRows      = 2000
	brokerDowntime    = 3 * time.Second
)

// debezium captures a PostgreSQL table while the Connect worker and then each node is killed.
func debezium(t *trial) string {
	broker := t.target.bootstrap()
	worker := t.startConnect()
	table := newCapturedTable(t.startPostgres())
	worker.createConnector(debeziumConnector, map[string]string{
		"connector.class":      "io.debezium.connector.postgresql.PostgresConnector",
		"plugin.name":          "pgoutput",
		"database.hostname":    table.db.host,
		"database.port":        table.db.port,
		"database.user":        "postgres",
		"database.dbname":      "postgres",
		"topic.prefix":         "kafka-connect",
		"exactly.once.support": "required",
		// A transaction is then nearly always open, and ends anywhere in one of PostgreSQL's.
		"transaction.boundary":                      "interval",
		"transaction.boundary.interval.ms":          "1000",
		"topic.creation.default.partitions":         "3",
		"topic.creation.default.replication.factor": "-1",
	})
	committed, written := t.countRecords(debeziumTopic, kgo.ReadCommitted()), t.countRecords(debeziumTopic, kgo.ReadUncommitted())
	catchUp := func(what string) {
		want := table.events.Load()
		t.await(what, func() bool {
			worker.requireNoFailure(debeziumConnector)
			return committed.Load() >= want
		})
	}
	catchUp("the snapshot") // Debezium repeats an interrupted snapshot, even with exactly-once support

	stop := t.repeat(pollInterval, table.change)
	for _, n := range append([]*node{worker.node}, t.target.nodes...) {
		aborted := written.Load() - committed.Load()
		t.await("an open transaction", func() bool { return written.Load()-committed.Load() != aborted })
		t.must(n.kill())
		if n == worker.node {
			t.must(n.start())
		} else {
			time.Sleep(brokerDowntime)
			t.must(n.start())
			t.must(n.ready())
		}
		catchUp("the changes after a kill")
	}
	stop()
	catchUp("the last changes")
	t.must(worker.stop())

	t.must(checkChanges(t.consume(broker, debeziumTopic), table.want))
	if got, want := committed.Load(), table.events.Load(); got != want {
		t.failf("the consumer that ran throughout read %d records, want %d", got, want)
	}
	return fmt.Sprintf("%d records, and %d aborted ones", committed.Load(), written.Load()-committed.Load())
}

// countRecords counts the records of a topic of the target in the background.
func (t *trial) countRecords(topic string, level kgo.IsolationLevel) *atomic.Int64 {
	cl := t.connect(t.target.bootstrap(), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level), kgo.MetadataMinAge(time.Second))
	count := new(atomic.Int64)
	t.background.Go(func() {
		for t.ctx.Err() == nil {
			count.Add(int64(cl.PollFetches(t.ctx).NumRecords()))
		}
	})
	return count
}

// capturedTable changes a table, and records the events that Debezium must produce.
type capturedTable struct {
	db          *postgres
	first, next int              // the table has the IDs [first, next)
	version     int              // written by the latest transaction
	want        map[int][]string // by ID, in the form of describeChange
	events      atomic.Int64     // the number of events in want
}

func newCapturedTable(db *postgres) *capturedTable {
	c := &capturedTable{db: db, next: snapshotRows, want: make(map[int][]string)}
	db.execute(fmt.Sprintf(`CREATE TABLE items (id int PRIMARY KEY, version int); INSERT INTO items SELECT generate_series(0, %d), 0`, c.next-1))
	c.expect(0, c.next, "r 0")
	return c
}

// change inserts, updates and deletes rows in one transaction.
func (c *capturedTable) change() {
	const inserted, updated, deleted = 10, 30, 5
	c.version++
	c.db.execute(fmt.Sprintf(`INSERT INTO items SELECT generate_series(%d, %d), %d; UPDATE items SET version = %[3]d WHERE id < %d; DELETE FROM items WHERE id < %d`,
		c.next, c.next+inserted-1, c.version, c.first+updated, c.first+deleted))
	c.expect(c.next, inserted, fmt.Sprint("c ", c.version))
	c.expect(c.first, updated, fmt.Sprint("u ", c.version))
	c.expect(c.first, deleted, "d", tombstone)
	c.first, c.next = c.first+deleted, c.next+inserted
}

func (c *capturedTable) expect(first, rows int, events ...string) {
	for id := first; id < first+rows; id++ {
		c.want[id] = append(c.want[id], events...)
	}
	c.events.Add(int64(rows * len(events)))
}

// checkChanges checks that records have exactly the wanted events of each row, in order.
func checkChanges(records []consumed, want map[int][]string) error {
	got := make(map[int][]string)
	for _, r := range records {
		id, event, err := describeChange(r)
		if err != nil {
			return fmt.Errorf("%s/%s: %w", r.topic, r.position, err)
		}
		got[id] = append(got[id], event)
	}
	for id := range max(len(got), len(want)) { // the IDs count from 0
		if !slices.Equal(got[id], want[id]) {
			return fmt.Errorf("row %d has the events [%s], want [%s]", id, strings.Join(got[id], ", "), strings.Join(want[id], ", "))
		}
	}
	if len(got) != len(want) {
		return fmt.Errorf("%d rows have events, want %d", len(got), len(want))
	}
	return nil
}

// describeChange returns a record's row, and its operation with the version that it wrote.
func describeChange(r consumed) (id int, event string, err error) {
	var key struct{ ID int }
	if err := json.Unmarshal([]byte(r.key), &key); err != nil || r.value == tombstone {
		return key.ID, tombstone, err
	}
	var value struct {
		Op    string
		After *struct{ Version int }
	}
	if err := json.Unmarshal([]byte(r.value), &value); err != nil || value.After == nil {
		return key.ID, value.Op, err
	}
	return key.ID, fmt.Sprint(value.Op, " ", value.After.Version), nil
}
