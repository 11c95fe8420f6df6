package remote

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// produceOld writes two month-old records with one key to the topic "s".
func produceOld(t *testing.T, l *leat.Log) {
	t.Helper()
	p, err := l.NewProducer()
	require.NoError(t, err)
	defer p.Close()
	for range 2 {
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "s", Key: []byte("k"), Value: []byte("v"), Timestamp: time.Now().Add(-30 * fixture.Day)})
		require.NoError(t, err)
	}
}

func alerts(l *leat.Log) string { return strings.Join(l.Alerts(), "\n") }

// restart opens the machine's directory without a bucket, and with only the settings of change.
func (m *machine) restart(change func(*leat.Config)) *machine {
	if m.Log != nil {
		m.stop()
	}
	m.config = seam.With(leat.Config{Dir: dataDir, AutoCreateTopics: true, MemTableBytes: 1 << 20}, *seam.Of(&m.config))
	change(&m.config)
	return m.start()
}

func unset(*leat.Config)     {}
func forever(c *leat.Config) { c.TopicDefaults.Retention = leat.Forever }

func TestPolicyOutlivesItsProcess(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		set   func(*leat.Config)
		alert string
	}{
		"compaction lag": {set: func(c *leat.Config) {
			c.TopicDefaults = leat.TopicConfig{CleanupPolicy: leat.Compact, MinCompactionLag: 99 * fixture.Day}
		}, alert: "min.compaction.lag.ms"},
		"no retention":  {func(c *leat.Config) { c.TopicDefaults.Retention, c.RetentionCheckInterval = time.Hour, -1 }, "retention is off"},
		"no compaction": {func(c *leat.Config) { c.TopicDefaults.CleanupPolicy, c.CompactionInterval = leat.Compact, -1 }, "compaction is off"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m := newMachine(t, b, "a").restart(row.set)
				produceOld(t, m.Log)
				require.Empty(t, m.Alerts())
				m.kill()

				m.restart(unset)
				time.Sleep(2 * time.Hour)
				require.Len(t, fixture.CommittedValues(t, m.Log, "s"), 2)
				require.Contains(t, alerts(m.Log), row.alert)

				m.restart(func(c *leat.Config) { c.ResetDeletionPolicy = true }).restart(unset)
				require.Empty(t, m.Alerts())
				require.Equal(t, leat.TopicConfig{}.Properties(), fixture.Topic(t, m.Log, "s").Config().Properties())
				require.NoError(t, m.AlterTopic(t.Context(), "s", func(c *leat.TopicConfig) { c.Retention = time.Hour }))
				time.Sleep(2 * time.Hour)
				require.Empty(t, fixture.CommittedValues(t, m.Log, "s"))
			})
		})
	}
}

func TestPolicyChangesOnlyWhereItIsSet(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").restart(func(c *leat.Config) {
			c.TopicDefaults = leat.TopicConfig{Retention: leat.Forever, MinCompactionLag: time.Hour, Compression: leat.Zstd}
		})
		m.restart(func(c *leat.Config) { c.TopicDefaults.Retention = time.Minute }).stop()
		m.config.TopicDefaults = leat.TopicConfig{MaxCompactionLag: time.Minute}
		require.ErrorAs(t, m.open(), new(*leat.ConfigError))
		topic := fixture.CreateTopic(t, m.restart(unset).Log, "s", leat.TopicConfig{})
		require.Equal(t, leat.TopicConfig{Retention: time.Minute, MinCompactionLag: time.Hour}.Properties(), topic.Config().Properties())
	})
}

func TestPolicyChangesOnAFullDisk(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.disk.SetCapacity(24 << 20)
		produceOld(t, m.restart(forever).Log)
		m.stop()
		m.disk.SetCapacity(m.disk.Used())
		m.restart(func(c *leat.Config) { c.TopicDefaults.Retention = time.Hour })
		require.ErrorIs(t, m.store.AdmitRecords(1<<10), leat.ErrDiskFull)
		time.Sleep(10 * time.Minute)
		require.Empty(t, fixture.CommittedValues(t, m.Log, "s"))
		m.disk.SetCapacity(24 << 20)
		time.Sleep(time.Minute)
		require.Equal(t, time.Hour, fixture.Topic(t, m.restart(unset).Log, "s").Config().Retention)
	})
}

// dropPolicy makes the directory look like one of an earlier release to the next start.
func (m *machine) dropPolicy() *machine {
	require.NoError(m.t, m.store.Update(func(tx *store.Tx) error { return tx.Delete("config/131/policy") }))
	return m
}

// Releases up to 0.6.0 read a missing retention as 7 days, so a rollback needs the stored values.
func TestPolicyStoresForeverWithoutAChoice(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").restart(unset)
		produceOld(t, m.Log)
		for name, start := range map[string]func(){
			"another start":              func() { m.restart(unset) },
			"data of an earlier release": func() { m.dropPolicy().restart(unset) },
			"reset": func() {
				m.restart(func(c *leat.Config) { c.TopicDefaults.Retention, c.Groups.OffsetsRetention = 99*fixture.Day, time.Hour })
				m.restart(func(c *leat.Config) { c.ResetDeletionPolicy = true })
			},
		} {
			start()
			stored, _, err := m.store.Get("config/131/policy")
			require.NoError(t, err)
			require.Contains(t, string(stored), `"retention.ms":"-1"`, name)
			require.Contains(t, string(stored), `"offsets.retention":"-1ns"`, name)
			time.Sleep(2 * time.Hour)
			require.Len(t, fixture.CommittedValues(t, m.Log, "s"), 2, name)
			require.Empty(t, m.Alerts(), name)
		}
	})
}

func TestFullDiskNamesTopicsWithoutRetention(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.disk.SetCapacity(24 << 20)
		fixture.CreateTopic(t, m.restart(unset).Log, "limited", leat.TopicConfig{Retention: fixture.Day})
		fill(t, m.Log, "limited", 20, 1000)
		fill(t, m.Log, "large", 10, 1000)
		produceOld(t, m.Log)
		m.stop()
		m.disk.SetCapacity(m.disk.Used())
		m.restart(unset)
		require.ErrorIs(t, m.store.AdmitRecords(1<<10), leat.ErrDiskFull)
		require.Regexp(t, `without a retention on the disk are "large" \([^)]+\), "s" \([^)]+\);`, alerts(m.Log))

		require.NoError(t, m.AlterTopic(t.Context(), "s", func(c *leat.TopicConfig) { c.Retention = time.Hour }))
		time.Sleep(10 * time.Minute)
		require.Empty(t, fixture.CommittedValues(t, m.Log, "s"))
	})
}

func TestOffsetsExpireWithoutARequest(t *testing.T) {
	for name, node := range map[string]bool{"standalone": false, "cluster": true} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m := newMachine(t, b, "a")
				m.config.Remote, m.config.RetentionCheckInterval = nil, time.Minute
				m.config.Groups = leat.GroupsConfig{OffsetsRetention: time.Minute}
				if node {
					m.asNode()
				}
				fixture.CreateTopic(t, m.start().Log, "s", leat.TopicConfig{})
				require.NoError(t, m.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "s"}: {}}))
				m.stop()
				m.start()
				time.Sleep(12 * time.Minute)
				offsets, err := m.GroupOffsets(t.Context(), "g")
				require.NoError(t, err)
				require.Empty(t, offsets)
			})
		})
	}
}

// The policy passes through a bucket, a checkpoint, the conversion to a cluster, and that cluster's backup.
func TestPolicyTravelsWithTheData(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		m.write(1, 10)
		m.stop()
		m.config.TopicDefaults.Retention, m.config.Groups.OffsetsRetention = leat.Forever, time.Hour
		m.config.ProducerIDExpiration, m.config.RetentionCheckInterval = 48*time.Hour, -1
		m.start().write(1, 10)
		m.stop()

		m = newMachine(t, b, "a")
		for _, node := range []bool{false, true, false} {
			r := serve(m, node).conn.RoundTrip(&kmsg.DescribeConfigsRequest{Version: 4,
				Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1"}}})
			got := make(map[string]string)
			for _, c := range r.(*kmsg.DescribeConfigsResponse).Resources[0].Configs {
				if c.Value != nil {
					got[c.Name] = *c.Value
				}
			}
			require.Subset(t, got, map[string]string{"log.retention.ms": "-1", "offsets.retention.minutes": "60", "log.retention.check.interval.ms": "-1"})
			require.Contains(t, got["leat.node.policy"], `"producer.id.expiration":"48h0m0s"`)
			require.Equal(t, leat.Forever, fixture.Topic(t, m.Log, "s").Config().Retention)

			require.NoError(t, m.Checkpoint(t.Context(), "copy"))
			m.stop()
			next := newMachine(t, b, "a")
			require.NoError(t, fixture.OnlyError(vfs.Clone(m.disk.FS(), next.disk.FS(), "copy", dataDir)))
			m, next.config.Remote = next, nil
		}
	})
}

func TestPolicyOfACluster(t *testing.T) {
	bubble(t, func(t *testing.T, _ *leattest.Bucket) {
		retention := map[int]time.Duration{1: leat.Forever}
		c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			cfg.TopicDefaults.Retention, cfg.RetentionCheckInterval = retention[node], time.Second
		}))
		fixture.CreateTopic(t, c.Node(2), "s", leat.TopicConfig{})
		produceOld(t, c.Node(2))
		expect := func(want time.Duration, records int, nodes ...int) {
			t.Helper()
			c.Leader("s", 0)
			time.Sleep(5 * time.Second)
			for _, node := range nodes {
				require.Equal(t, want, fixture.Topic(t, c.Node(node), "s").Config().Retention, "node %d", node)
				require.Len(t, fixture.CommittedValues(t, c.Node(node), "s"), records)
			}
		}
		expect(leat.Forever, 2, c.AddNode())
		c.Stop(1)
		expect(leat.Forever, 2, 2, 3, 4)
		c.Start(1)

		retention[2] = time.Hour
		c.Restart(2)
		expect(leat.Forever, 2, 1, 2, 3)
		require.Contains(t, alerts(c.Node(2)), "another value is set on node 1")

		retention[1] = time.Hour
		c.Restart(1)
		expect(time.Hour, 0, 1, 2, 3)
		require.NotContains(t, alerts(c.Node(2)), "retention.ms")
	})
}
