package topic

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// fillDisks lets another program take all free space of the short nodes.
func (m *machines) fillDisks() {
	m.Helper()
	m.leave(0)
	for _, id := range m.short {
		require.True(m, m.node(id).Metrics().Storage.DiskFull, "node %d", id)
	}
}

func (m *machines) dialed() *leat.Log {
	addr, dialer := leattest.ServeKafkaInMemory(m, m.log(), leat.WithKafkaDial(), leat.WithKafkaNoAuthentication())
	l, err := leat.Dial(m.Context(), leat.DialConfig{Addrs: []string{addr}, Dialer: dialer, Clock: m.clock})
	require.NoError(m, err)
	m.Cleanup(func() { require.NoError(m, l.Close()) })
	return l
}

func TestNewRetentionAppliesAtOnceOnFullDisk(t *testing.T) {
	for name, change := range map[string]func(m *machines){
		"AlterTopic": func(m *machines) {
			require.NoError(m, m.log().AlterTopic(m.Context(), "old", func(c *leat.TopicConfig) { c.Retention = time.Millisecond }))
		},
		"declaration": func(m *machines) {
			m.crash()
			m.fillDisks()
			cfg := leat.TopicConfig{RetentionBytes: 1, AlterExisting: true}
			require.NoError(m, fixture.OnlyError(leat.OpenTopic(m.Context(), m.log(), "old", leat.StringCodec(), leat.BytesCodec(), cfg)))
		},
		"Kafka": func(m *machines) {
			set := []kadm.AlterConfig{{Name: "retention.bytes", Value: new("1")}}
			results, err := kadm.NewClient(m.kafkaClient()).AlterTopicConfigs(m.Context(), set, "old")
			require.NoError(m, err)
			require.NoError(m, results[0].Err)
		},
		"TopicDefaults": func(m *machines) {
			m.defaults.Retention = time.Millisecond
			m.crash()
			if m.cluster == nil {
				require.NoError(m, m.produceOne(leat.Record{Topic: "old"}), "the first write after Open")
			}
		},
	} {
		for _, top := range []topology{topologies[0], topologies[1], topologies[4]} {
			t.Run(name+"/"+top.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					m := newMachines(t, top.nodes)
					fixture.CreateTopic(m, m.log(), target, plainTopic)
					m.storeOldData()
					m.short = top.short(m.leader())
					m.fillDisks()
					change(m)
					m.await(func() error { return m.produceOne(leat.Record{Topic: target}) })
				})
			})
		}
	}
}

func (m *machines) produceOne(r leat.Record) error {
	p := m.newProducer()
	defer p.Close()
	return fixture.OnlyError(p.ProduceSync(m.Context(), r))
}

// deletion is a call that deletes some of what storeDeletables has stored.
type deletion struct {
	name string
	run  func(ctx context.Context, m *machines, l *leat.Log) error
}

func tombstone(topic, key string) leat.Record { return leat.Record{Topic: topic, Key: []byte(key)} }

var deletions = []deletion{
	{"Tx.Delete", func(ctx context.Context, m *machines, l *leat.Log) error {
		return l.Update(ctx, func(tx *leat.Tx) error { return tx.Delete(m.table(l, "rows"), []byte("a")) })
	}},
	{"tombstones in an Update", func(ctx context.Context, _ *machines, l *leat.Log) error {
		return l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(tombstone("rows", "b"), tombstone("compacted", "b")) })
	}},
	{"tombstones of a Producer", func(ctx context.Context, m *machines, l *leat.Log) error {
		p, err := l.NewProducer()
		require.NoError(m, err)
		defer p.Close()
		return fixture.OnlyError(p.ProduceSync(ctx, tombstone("rows", "c"), tombstone("compacted", "c")))
	}},
	{"tombstones of a Kafka client", func(ctx context.Context, m *machines, _ *leat.Log) error {
		return m.kafkaClient().ProduceSync(ctx, &kgo.Record{Topic: "rows", Key: []byte("d")}, &kgo.Record{Topic: "compacted", Key: []byte("d")}).FirstErr()
	}},
	{"tombstones of Process", func(ctx context.Context, m *machines, l *leat.Log) error {
		rows := m.table(l, "rows")
		ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		err := l.Process(ctx, "deleter", []string{"records"}, func(tx *leat.Tx, _ leat.Record) error { return tx.Delete(rows, []byte("e")) })
		require.ErrorIs(m, err, context.DeadlineExceeded)
		_, found, err := rows.Get(m.Context(), []byte("e"))
		require.False(m, found)
		return err
	}},
	{"Compact", func(ctx context.Context, m *machines, l *leat.Log) error {
		return fixture.OnlyError(fixture.Topic(m, l, "compacted").Compact(ctx))
	}},
	{"DeleteSchedule", func(ctx context.Context, _ *machines, l *leat.Log) error {
		return errors.Join(l.DeleteSchedule(ctx, "a"), l.DeleteSchedule(ctx, "b"))
	}},
	{"CancelJob", func(ctx context.Context, _ *machines, l *leat.Log) error {
		return fixture.OnlyError(l.CancelJob(ctx, "queue", leat.JobID{Topic: "jobs", Offset: 4}))
	}},
	{"CancelJob of a dead letter", func(ctx context.Context, _ *machines, l *leat.Log) error {
		return fixture.OnlyError(l.CancelJob(ctx, "queue", leat.JobID{Topic: "jobs", Offset: 0}))
	}},
	{"CancelJobs", func(ctx context.Context, m *machines, l *leat.Log) error {
		totals, err := l.CancelJobs(ctx, "queue", leat.JobSelection{All: true})
		require.EqualValues(m, 3, totals.Changed, "%v", err)
		return err
	}},
	{"DetachQueue", func(ctx context.Context, _ *machines, l *leat.Log) error {
		return l.DetachQueue(ctx, "queue", "records")
	}},
	{"DeleteQueue", func(ctx context.Context, _ *machines, l *leat.Log) error { return l.DeleteQueue(ctx, "queue") }},
	{"DeleteGroupOffsets", func(ctx context.Context, _ *machines, l *leat.Log) error {
		return l.DeleteGroupOffsets(ctx, "group", leat.TopicPartition{Topic: "jobs"})
	}},
	{"DeleteGroup", func(ctx context.Context, _ *machines, l *leat.Log) error { return l.DeleteGroup(ctx, "group") }},
	{"DeleteRecords", func(ctx context.Context, m *machines, l *leat.Log) error {
		return fixture.Partition(m, l, "jobs", 0).DeleteRecords(ctx, 1)
	}},
	{"ApplyRetention", func(ctx context.Context, m *machines, l *leat.Log) error {
		err := l.AlterTopic(ctx, "jobs", func(c *leat.TopicConfig) { c.Retention = time.Millisecond })
		return errors.Join(err, fixture.OnlyError(fixture.Topic(m, l, "jobs").ApplyRetention(ctx)))
	}},
	{"DeleteTopic", func(ctx context.Context, _ *machines, l *leat.Log) error { return l.DeleteTopic(ctx, "records") }},
	{"Erase", func(ctx context.Context, _ *machines, l *leat.Log) error { return fixture.OnlyError(l.Erase(ctx, nil)) }},
	{"user", func(ctx context.Context, m *machines, _ *leat.Log) error {
		results, err := kadm.NewClient(m.kafkaClient()).AlterUserSCRAMs(ctx, []kadm.DeleteSCRAM{{User: "ada", Mechanism: kadm.ScramSha256}}, nil)
		return errors.Join(err, results.Error())
	}},
}

func (m *machines) table(l *leat.Log, name string) *leat.Table {
	table, err := l.Table(m.Context(), name)
	require.NoError(m, err)
	return table
}

func (m *machines) storeDeletables() {
	ctx, l := m.Context(), m.log()
	for name, cfg := range map[string]leat.TopicConfig{"rows": tableTopic, "compacted": {CleanupPolicy: leat.Compact}, "jobs": plainTopic} {
		fixture.CreateTopic(m, l, name, cfg)
		for _, key := range []string{"a", "b", "c", "d", "e"} {
			require.NoError(m, m.produceOne(leat.Record{Topic: name, Key: []byte(key), Value: m.random(kib)}))
		}
	}
	fixture.CreateTopic(m, l, "records", plainTopic)

	w, err := l.NewWorker(ctx, "queue", []string{"jobs", "records"})
	require.NoError(m, err)
	for _, outcome := range []error{leat.Reject(nil), leat.Reject(nil), leat.Snooze(time.Hour)} {
		jobs, err := w.Take(ctx, 1)
		require.NoError(m, err)
		require.NoError(m, w.Finish(ctx, outcome, jobs...))
	}
	require.NoError(m, w.Close())
	require.NoError(m, m.produceOne(leat.Record{Topic: "records"}))
	require.NoError(m, fixture.OnlyError(l.CancelJob(ctx, "queue", leat.JobID{Topic: "records"})))

	require.NoError(m, l.SetGroupOffsets(ctx, "group", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "jobs"}: {}, {Topic: "rows"}: {}}))
	for _, name := range []string{"a", "b", "c"} {
		require.NoError(m, l.SetSchedule(ctx, leat.Schedule{Name: name, Cron: "@yearly", Topic: "jobs"}))
	}
	user := kadm.UpsertSCRAM{User: "ada", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "password"}
	results, err := kadm.NewClient(m.kafkaClient()).AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{user})
	require.NoError(m, errors.Join(err, results.Error()))
	time.Sleep(5 * time.Second) // the dead letters move to their topic
}

func TestEveryDeletionWorksOnFullDisk(t *testing.T) {
	for _, c := range []struct {
		top             topology
		dialed, restart bool
	}{{topologies[0], false, false}, {topologies[0], false, true}, {topologies[0], true, true}, {topologies[1], false, true}} {
		t.Run(fmt.Sprintf("%s/dialed=%v/restart=%v", c.top.name, c.dialed, c.restart), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMachines(t, c.top.nodes)
				m.short = c.top.short(1)
				m.storeDeletables()
				m.fillDisks()
				if c.restart {
					m.crash()
				}
				l := m.log()
				if c.dialed {
					l = m.dialed()
				}
				for _, d := range deletions {
					time.Sleep(3 * time.Second)
					require.True(m, m.log().Metrics().Storage.DiskFull, "before %s", d.name)
					ctx, cancel := context.WithTimeout(m.Context(), time.Minute)
					assert.NoError(m, d.run(ctx, m, l), d.name)
					cancel()
				}
				m.requireRunning()

				for _, disk := range m.disks {
					disk.Vacate()
				}
				m.requireSpace(volumeBytes)
				require.NoError(m, l.DeleteSchedule(m.Context(), "c"))
				require.NoError(m, l.SetSchedule(m.Context(), leat.Schedule{Name: "d", Cron: "@yearly", Topic: "jobs"}))
			})
		})
	}
}

// The table itself has filled the disk, so its files are far larger than the space for their copies.
func TestEraseRewritesTableThatHasFilledDisk(t *testing.T) {
	testenv.SkipUnderRace(t, "writes tens of MiB")
	synctest.Test(t, func(t *testing.T) {
		m := newMachines(t, 1)
		topic := fixture.CreateTopic(m, m.log(), target, tableTopic)
		m.updateEach(1000, 100, func() []byte { return m.random(2 * kib) })
		require.True(m, m.rejected)
		for row := 0; row < 10_000; row += 500 {
			require.NoError(m, m.produceOne(tombstone(target, fmt.Sprint(row))))
		}
		require.NoError(m, fixture.OnlyError(m.log().Erase(m.Context(), nil)))
		require.NoError(m, fixture.OnlyError(topic.Compact(m.Context())))
		m.requireRunning()
	})
}
