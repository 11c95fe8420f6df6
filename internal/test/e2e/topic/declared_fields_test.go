package topic

import (
	"fmt"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// topicValues has two values for each field of TopicConfig, of which neither is the default if the field has enough values.
// It has none for a field that is not stored.
var topicValues = map[string][]any{
	"Partitions": {2, 3}, "ReplicationFactor": {1, 2}, "DedicatedShards": {1, 2}, "Table": {true},
	"CleanupPolicy": {leat.Compact, leat.CompactDelete}, "Compression": {leat.Gzip, leat.Zstd}, "TimestampType": {leat.LogAppendTime, leat.CreateTime},
	"Retention": {time.Hour, leat.Forever}, "RetentionBytes": {1 << 20, 1 << 30}, "MaxMessageBytes": {1 << 16, 1 << 17},
	"MinCompactionLag": {time.Minute, time.Hour}, "MaxCompactionLag": {time.Hour, fixture.Day}, "DeleteRetention": {time.Hour, leat.AtOnce},
	"SegmentAge": {time.Minute, time.Hour}, "SegmentBytes": {1 << 10, 1 << 20}, "MinCleanableDirtyRatio": {0.25, -1},
	"MessageTimestampBeforeMax": {time.Hour, fixture.Day}, "MessageTimestampAfterMax": {time.Minute, leat.Forever},
	"MinInSyncReplicas": {2, 3}, "RowTTL": {time.Hour, leat.Forever},
	"RemoteStorage": {true}, "LocalRetention": {time.Hour, fixture.Day}, "LocalRetentionBytes": {1 << 20, 1 << 30},
	"RemoteCopyDisabled": {true}, "RemoteDeleteOnDisable": {true},
	"Spread": {}, "AlterExisting": {}, "ReplaceKeyShape": {},
}

// edit is a change of one field between two versions of a program. nil is the zero value.
type edit struct {
	field, kind string
	from, to    any
}

func (e edit) String() string { return e.field + " " + e.kind }

func editsOf(field string, values []any) (edits []edit) {
	if len(values) > 0 {
		edits = append(edits, edit{field, "added", nil, values[0]}, edit{field, "removed", values[0], nil})
	}
	if len(values) > 1 {
		edits = append(edits, edit{field, "changed", values[0], values[1]}, edit{field, "reverted", values[1], values[0]})
	}
	return edits
}

// editsOfAll fails the test if values lacks an exported field of T.
func editsOfAll[T any](t *testing.T, values map[string][]any) (edits []edit) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		if f.IsExported() {
			require.Contains(t, values, f.Name, "the field is new")
			edits = append(edits, editsOf(f.Name, values[f.Name])...)
		}
	}
	return edits
}

// with returns config with another value in a field, such as "Groups.OffsetsRetention".
func with[T any](config T, path string, value any) T {
	v := reflect.ValueOf(&config).Elem()
	for name := range strings.SplitSeq(path, ".") {
		v = reflect.Indirect(v).FieldByName(name)
	}
	v.SetZero()
	if value != nil {
		v.Set(reflect.ValueOf(value).Convert(v.Type()))
	}
	return config
}

func dial(t *testing.T, server *leat.Log, logger *slog.Logger) *leat.Log {
	addr, dialer := leattest.ServeKafkaInMemory(t, server, leat.WithKafkaDial())
	l, err := leat.Dial(t.Context(), leat.DialConfig{Addrs: []string{addr}, Dialer: dialer, Logger: logger})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

// testLog is a Log with a bucket.
type testLog struct {
	*leat.Log
	server    *leat.Log // the same Log, unless that is dialed
	clustered bool
	logged    *fixture.LogBuffer
}

// onEachLog runs a test on each kind of Log.
func onEachLog(t *testing.T, test func(t *testing.T, l testLog)) {
	for _, kind := range []string{"standalone", "dialed", "cluster", "dialed cluster"} {
		t.Run(kind, func(t *testing.T) {
			testenv.GateRuns(t, "standalone", "dialed", "cluster")
			synctest.Test(t, func(t *testing.T) {
				var logged fixture.LogBuffer
				logger, bucket := slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn})), leattest.NewBucket()
				config := leattest.WithConfig(func(c *leat.Config) { c.Logger, c.Remote = logger, &leat.RemoteConfig{Bucket: bucket} })
				var l *leat.Log
				clustered := strings.HasSuffix(kind, "cluster")
				if clustered {
					l = replicationtest.NewCluster(t, 3, config).Node(2)
				} else {
					l = leattest.New(t, config)
				}
				server := l
				if strings.HasPrefix(kind, "dialed") {
					l = dial(t, server, logger)
				}
				test(t, testLog{l, server, clustered, &logged})
			})
		})
	}
}

// alertWith returns the alerts of l that contain a text.
func alertWith(l *leat.Log, text string) (found string) {
	for _, alert := range l.Alerts() {
		if strings.Contains(alert, text) {
			found += alert
		}
	}
	return found
}

// Each edit is applied or reported, and the remedy that the report names makes the topic follow the declaration.
func TestDeclaredTopicFields(t *testing.T) {
	onEachLog(t, func(t *testing.T, l testLog) {
		for i, e := range editsOfAll[leat.TopicConfig](t, topicValues) {
			if e.field == "ReplicationFactor" && !l.clustered {
				continue
			}
			table := e.field == "RowTTL"
			checkTopicEdit(t, l, fmt.Sprint("altering-", i), e, table, true)
			if l.clustered && testenv.Size(true, false) { // a cluster is slow, so the gate runs only this half
				continue
			}
			checkTopicEdit(t, l, fmt.Sprint("topic-", i), e, table, false)
			if e.field == "Partitions" || e.field == "MaxCompactionLag" {
				checkTopicEdit(t, l, fmt.Sprint("table-", i), e, true, false)
			}
		}
	})
}

func checkTopicEdit(t *testing.T, on testLog, name string, e edit, table, alter bool) {
	l, logged := on.Log, on.logged
	ctx, rest := t.Context(), leat.TopicConfig{AlterExisting: alter}
	if e.field == "ReplicationFactor" {
		rest.DedicatedShards = 1
	}
	if e.field == "Table" {
		rest.CleanupPolicy = leat.Compact
	}
	open := func(name string, cfg leat.TopicConfig) error {
		if table {
			return fixture.OnlyError(leat.OpenTable(ctx, l, name, leat.StringCodec(), leat.StringCodec(), cfg))
		}
		return fixture.OnlyError(leat.OpenTopic(ctx, l, name, leat.StringCodec(), leat.StringCodec(), cfg))
	}
	alert := func() string { return alertWith(l, `topic "`+name+`" differs`) }
	old, declared := with(rest, e.field, e.from), with(rest, e.field, e.to)
	require.NoError(t, open(name, old), e)
	require.NoError(t, open(name, old), e)
	require.Empty(t, alert(), e)
	require.NoError(t, open("new-"+name, declared), e)
	want := fixture.Topic(t, l, "new-"+name).Config()

	err := open(name, declared)
	report := alert()
	if err != nil {
		require.ErrorAs(t, err, new(*leat.ConfigError), e)
		report = err.Error()
	} else if report != "" {
		require.Contains(t, report, "TopicConfig."+e.field, e)
		require.Equal(t, 1, logged.Count(`is not applied" topic=`+name+" ")+logged.Count(`is not applied" node=2 topic=`+name+" "), e)
	}
	switch {
	case report == "":
		require.True(t, alter, e)
	case strings.Contains(report, "set AlterExisting"):
		require.False(t, alter, e)
		require.NoError(t, open(name, with(declared, "AlterExisting", true)), e)
	case strings.Contains(report, "together with RemoteDeleteOnDisable"):
		require.NoError(t, l.AlterTopic(ctx, name, func(c *leat.TopicConfig) { c.RemoteStorage, c.RemoteDeleteOnDisable = false, true }), e)
		require.Empty(t, alert(), e)
		return // the topic remembers that it was tiered, unlike a new one
	case strings.Contains(report, "set the field to zero with Log.AlterTopic"):
		require.NoError(t, l.AlterTopic(ctx, name, func(c *leat.TopicConfig) { *c = with(*c, e.field, nil) }), e)
	case strings.Contains(report, "Log.AddPartitions"):
		require.NoError(t, l.AddPartitions(ctx, name, want.Partitions), e)
	case strings.Contains(report, "Log.SetReplicationFactor"):
		require.NoError(t, on.server.SetReplicationFactor(ctx, name, want.ReplicationFactor), e)
		time.Sleep(10 * time.Second)
	case strings.Contains(report, "open it with OpenTable"):
		table, want = true, fixture.Topic(t, l, name).Config()
	case strings.Contains(report, "TopicDefaults.Partitions; declare the topic's value"):
		require.NotContains(t, report, "delete", e)
		want = fixture.Topic(t, l, name).Config()
		declared.Partitions = want.Partitions
	case strings.Contains(report, "delete and recreate"):
		require.NoError(t, l.DeleteTopic(ctx, name), e)
	default:
		t.Fatalf("%v: no remedy in %q", e, report)
	}
	require.NoError(t, open(name, declared), e)
	require.Empty(t, alert(), e)
	require.Equal(t, want, fixture.Topic(t, l, name).Config(), e)
	require.NoError(t, l.DeleteTopic(ctx, name))
	require.NoError(t, l.DeleteTopic(ctx, "new-"+name))
}

// A script that declares nothing neither changes a topic nor gives it the defaults as its own values.
func TestOpenTopicWithoutFieldsStoresNothing(t *testing.T) {
	onEachLog(t, func(t *testing.T, on testLog) {
		l := on.Log
		fixture.CreateTopic(t, l, "owned", leat.TopicConfig{Retention: time.Hour})
		for name, want := range map[string]time.Duration{"owned": time.Hour, "new": 0} {
			require.NoError(t, fixture.OnlyError(leat.OpenTopic(t.Context(), l, name, leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{AlterExisting: true})))
			require.NoError(t, l.AlterTopic(t.Context(), name, func(own *leat.TopicConfig) {
				require.Equal(t, leat.TopicConfig{Retention: want, Partitions: own.Partitions, ReplicationFactor: own.ReplicationFactor}, *own)
			}))
		}
	})
}

// restarter returns a function that restarts a standalone Log, or each node of a cluster, with other settings. Only the last
// node gets reset.
func restarter(t *testing.T, clustered bool, logged *fixture.LogBuffer) func(change func(leat.Config) leat.Config, reset bool) *leat.Log {
	logger := slog.New(slog.NewTextHandler(logged, nil))
	if !clustered {
		fs := vfs.NewMem()
		var l *leat.Log
		return func(change func(leat.Config) leat.Config, reset bool) *leat.Log {
			if l != nil {
				require.NoError(t, fixture.Close(l))
			}
			l = fixture.Server(fixture.Open(t, change(seam.With(leat.Config{Logger: logger, ResetDeletionPolicy: reset}, seam.Machine{FS: fs}))))
			return l
		}
	}
	var c *replicationtest.Cluster
	var configure func(node int, cfg *leat.Config)
	return func(change func(leat.Config) leat.Config, reset bool) *leat.Log {
		configure = func(node int, cfg *leat.Config) {
			cfg.Logger, cfg.ResetDeletionPolicy, cfg.RetentionCheckInterval, cfg.CompactionInterval = logger, reset && node == 3, 0, 0
			*cfg = change(*cfg)
		}
		if c == nil {
			c = replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) { configure(node, cfg) }))
			return c.Node(3)
		}
		for node := 1; node <= 3; node++ {
			c.Restart(node)
		}
		return c.Node(3)
	}
}

// All fields are added, changed and removed at once, which takes few restarts.
func TestDeclaredPolicyFields(t *testing.T) {
	values := map[string][]any{"Groups.OffsetsRetention": {time.Hour, leat.Forever}, "ProducerIDExpiration": {time.Hour, 2 * fixture.Day}}
	for _, e := range editsOfAll[leat.TopicConfig](t, topicValues) {
		perTopic := with(leat.Config{InMemory: true}, "TopicDefaults."+e.field, topicValues[e.field][0]).Validate() != nil
		if !perTopic && e.field != "ReplicationFactor" {
			values["TopicDefaults."+e.field] = topicValues[e.field]
		}
	}
	setting := func(i int) func(leat.Config) leat.Config {
		return func(c leat.Config) leat.Config {
			for path := range values {
				c = with(c, path, values[path][i])
			}
			return c
		}
	}
	nothing := func(c leat.Config) leat.Config { return c }
	for kind, clustered := range map[string]bool{"standalone": false, "cluster": true} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var logged fixture.LogBuffer
				restart := restarter(t, clustered, &logged)
				// inherited returns the config of a new topic.
				inherited := func(l *leat.Log) leat.TopicConfig {
					cfg := fixture.CreateTopic(t, l, "new", leat.TopicConfig{}).Config()
					require.NoError(t, l.DeleteTopic(t.Context(), "new"))
					return cfg
				}
				field := func(c leat.TopicConfig, name string) any { return reflect.ValueOf(c).FieldByName(name).Interface() }
				builtin := inherited(restart(nothing, false))
				for _, i := range []int{1, 0} { // added, and changed
					l := restart(setting(i), false)
					require.Empty(t, alertWith(l, "deletion policy"))
					require.Equal(t, clustered, alertWith(l, "a cluster always uses") != "")
					require.Equal(t, setting(i)(leat.Config{}).TopicDefaults.Properties(), inherited(l).Properties())
				}

				l := restart(nothing, false)
				alert, got := alertWith(l, "the stored deletion policy"), inherited(l)
				require.Contains(t, logged.String(), alert[strings.Index(alert, "the stored"):])
				for path := range values {
					name, isTopic := strings.CutPrefix(path, "TopicDefaults.")
					stays := !isTopic || field(got, name) != field(builtin, name)
					require.Equal(t, stays, strings.Contains(alert, "("+path+","), path)
				}

				require.Contains(t, alert, "once with ResetDeletionPolicy")
				require.Equal(t, builtin, inherited(restart(nothing, true)))
				l = restart(nothing, false)
				require.Equal(t, builtin, inherited(l))
				require.Empty(t, alertWith(l, "deletion policy"))
			})
		})
	}
}

func TestDeclaredFieldsThatApplyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged fixture.LogBuffer
		restart := restarter(t, true, &logged)
		start := func(n int) *leat.Log {
			return restart(func(c leat.Config) leat.Config {
				c.Groups.OffsetsPartitions, c.Cluster = n, &replication.Config{ReplicationFactor: n, ShardsPerFactor: n}
				return c
			}, false)
		}
		l := start(2)
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		require.NoError(t, l.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
		require.Empty(t, alertWith(l, "in effect"))

		l = start(3)
		for _, field := range []string{"Groups.OffsetsPartitions", "Cluster.ReplicationFactor", "Cluster.ShardsPerFactor"} {
			require.Contains(t, alertWith(l, field), "is set to 3, but 2 is in effect")
			require.Contains(t, logged.String(), `msg="setting is not applied" node=3 alert="`+field)
		}
		require.NoError(t, l.SetDefaultReplicationFactor(t.Context(), 3))
		require.Empty(t, alertWith(l, "Cluster.ReplicationFactor"))
		require.Empty(t, alertWith(start(0), "in effect"))
	})
}

func TestDeclaredBucketRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged fixture.LogBuffer
		restart, bucket := restarter(t, false, &logged), leattest.NewBucket()
		for _, run := range []struct {
			retention time.Duration
			reported  bool
		}{{0, false}, {time.Hour, false}, {0, true}, {fixture.Day, false}, {0, false}} {
			l := restart(func(c leat.Config) leat.Config {
				c.Remote = &leat.RemoteConfig{Bucket: bucket, Retention: run.retention}
				return c
			}, false)
			require.Equal(t, run.reported, alertWith(l, "stored retention of 1h0m0s") != "", run)
		}
		require.Equal(t, 1, logged.Count("stored retention of 1h0m0s"))
	})
}

// Package leattest disables the background checks, which is not the choice of the directory's owner.
func TestDefaultsAreNotStoredAsPolicy(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, leattest.New(t, leattest.WithDir(dir)).Close())
	l := fixture.Server(fixture.Open(t, leat.Config{Dir: dir, TopicDefaults: leat.TopicConfig{Retention: time.Hour}}))
	require.Empty(t, l.Alerts())
	require.NoError(t, l.Close())
	require.Empty(t, fixture.Server(fixture.Open(t, leat.Config{Dir: dir, ReadOnly: true})).Alerts(), "a reader need not set the policy")
}

// SetSchedule replaces the whole schedule, so no field can stay behind.
func TestDeclaredScheduleFields(t *testing.T) {
	values := map[string][]any{"Name": {}, "Every": {time.Hour, fixture.Day}, "Cron": {"@daily", "@hourly"}, "TimeZone": {"Europe/Berlin", "Asia/Tokyo"},
		"CatchUp": {true}, "Topic": {"a", "b"}, "Key": {[]byte("a"), []byte("b")}, "Value": {[]byte("a"), []byte("b")},
		"Headers": {[]leat.Header{{Key: "a", Value: []byte("1")}}, []leat.Header{{Key: "b", Value: []byte("2")}}}}
	onEachLog(t, func(t *testing.T, on testLog) {
		l := on.Log
		fixture.CreateTopic(t, l, "a", leat.TopicConfig{})
		fixture.CreateTopic(t, l, "b", leat.TopicConfig{})
		for _, e := range editsOfAll[leat.Schedule](t, values) {
			for _, value := range []any{e.from, e.to} {
				s := with(leat.Schedule{Name: "s", Cron: "@weekly"}, e.field, value)
				if s.Every != 0 {
					s.Cron = ""
				} else if s.Cron == "" {
					s.Every = time.Minute
				}
				if s.Topic == "" {
					s.Topic = "b"
				}
				require.NoError(t, l.SetSchedule(t.Context(), s), e)
				all, err := l.Schedules(t.Context())
				require.NoError(t, err)
				require.Equal(t, s, all[0].Schedule, e)
			}
		}
	})
}
