package topicconfig

import (
	"encoding/json"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/leatlog/leat/internal/engine"
)

// fullConfig differs from the defaults in every field.
func fullConfig() Config {
	return Config{
		Partitions:                6,
		CleanupPolicy:             Compact,
		Retention:                 Forever,
		RetentionBytes:            1 << 40,
		MaxMessageBytes:           2 << 20,
		MinCompactionLag:          time.Minute,
		MaxCompactionLag:          time.Hour,
		SegmentAge:                2 * time.Hour,
		SegmentBytes:              1 << 30,
		DeleteRetention:           AtOnce,
		MinCleanableDirtyRatio:    -1,
		Compression:               Zstd,
		TimestampType:             LogAppendTime,
		MessageTimestampBeforeMax: 1500 * time.Millisecond,
		MessageTimestampAfterMax:  Forever,
		MinInSyncReplicas:         2,
		DedicatedShards:           3,
		Table:                     true,
		RowTTL:                    90 * time.Second,
		RemoteStorage:             true,
		LocalRetention:            time.Hour,
		LocalRetentionBytes:       1 << 20,
		RemoteCopyDisabled:        true,
		RemoteDeleteOnDisable:     true,
	}
}

func TestConfigDefaultsLeaveNoZero(t *testing.T) {
	got := reflect.ValueOf(Config{}.WithDefaults())
	for i := range got.NumField() {
		if name := got.Type().Field(i).Name; name == "ReplicationFactor" || name == "Table" || name == "RowTTL" || name == "Spread" || name == "Texts" || name == "Placed" ||
			name == "Aggregate" || name == "KeysMoved" || strings.HasPrefix(name, "Remote") || strings.HasPrefix(name, "Local") {
			continue // respectively: set by the cluster; false by default; off by default; not stored; set only by clients; all three set by leat; off by default
		}
		if got.Field(i).IsZero() {
			t.Errorf("%s has no default", got.Type().Field(i).Name)
		}
	}
	if err := (Config{}).WithDefaults().Validate(); err != nil {
		t.Errorf("the defaults are refused: %v", err)
	}
	if err := (Config{}).Validate(); err != nil {
		t.Errorf("the zero value is refused: %v", err)
	}
}

func TestConfigEveryFieldIsAProperty(t *testing.T) {
	if n := reflect.TypeFor[Config]().NumField(); len(fields) != n-7 { // Partitions, ReplicationFactor, Placed, Aggregate, KeysMoved, Spread, Texts
		t.Errorf("%d properties for %d fields", len(fields), n-7)
	}
	full, want := fullConfig(), Config{}.Properties()
	full.Retention = time.Hour // Forever is the default
	for name, value := range full.Properties() {
		if value == want[name] {
			t.Errorf("%s is %s with and without its field set: two properties share a field", name, value)
		}
	}
}

func TestConfigInherit(t *testing.T) {
	full, defaults := fullConfig(), Default()
	if got := (Config{}).Inherit(full); got.Table || got.RowTTL != 0 {
		t.Error("a topic inherits that it is a table, or a TTL")
	}
	full.Table, full.RowTTL = false, 0
	full.RemoteStorage, full.RemoteCopyDisabled, full.RemoteDeleteOnDisable = false, false, false
	if got := (Config{}).Inherit(full); got != full {
		t.Errorf("the zero value inherits %+v, want %+v", got, full)
	}
	full.LocalRetention, full.LocalRetentionBytes = 0, 0 // they have no default
	if got := defaults.Inherit(full); got != defaults {
		t.Errorf("set fields are overridden: %+v, want %+v", got, defaults)
	}
	got := Config{Retention: time.Hour}.Inherit(Config{Retention: time.Minute, RetentionBytes: 5}).WithDefaults()
	want := defaults
	want.Retention, want.RetentionBytes = time.Hour, 5
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestConfigProperties(t *testing.T) {
	for _, tt := range []struct {
		name string
		c    Config
		want map[string]string
	}{
		{"defaults", Config{}, map[string]string{
			"cleanup.policy":                  "delete",
			"retention.ms":                    "-1",
			"retention.bytes":                 "-1",
			"max.message.bytes":               "1048588",
			"min.compaction.lag.ms":           "0",
			"max.compaction.lag.ms":           "9223372036854775807",
			"segment.ms":                      "600000",
			"segment.bytes":                   "16777216",
			"delete.retention.ms":             "86400000",
			"min.cleanable.dirty.ratio":       "0.5",
			"compression.type":                "producer",
			"message.timestamp.type":          "CreateTime",
			"message.timestamp.before.max.ms": "9223372036854775807",
			"message.timestamp.after.max.ms":  "3600000",
			"min.insync.replicas":             "1",
			"leat.dedicated.shards":           "-1",
			"leat.table":                      "false",
			"leat.row.ttl.ms":                 "0",
			"remote.storage.enable":           "false",
			"local.retention.ms":              "-2",
			"local.retention.bytes":           "-2",
			"remote.log.copy.disable":         "false",
			"remote.log.delete.on.disable":    "false",
		}},
		{"all set", fullConfig(), map[string]string{
			"cleanup.policy":                  "compact",
			"retention.ms":                    "-1",
			"retention.bytes":                 "1099511627776",
			"max.message.bytes":               "2097152",
			"min.compaction.lag.ms":           "60000",
			"max.compaction.lag.ms":           "3600000",
			"segment.ms":                      "7200000",
			"segment.bytes":                   "1073741824",
			"delete.retention.ms":             "0",
			"min.cleanable.dirty.ratio":       "0",
			"compression.type":                "zstd",
			"message.timestamp.type":          "LogAppendTime",
			"message.timestamp.before.max.ms": "1500",
			"message.timestamp.after.max.ms":  "9223372036854775807",
			"min.insync.replicas":             "2",
			"leat.dedicated.shards":           "3",
			"leat.table":                      "true",
			"leat.row.ttl.ms":                 "90000",
			"remote.storage.enable":           "true",
			"local.retention.ms":              "3600000",
			"local.retention.bytes":           "1048576",
			"remote.log.copy.disable":         "true",
			"remote.log.delete.on.disable":    "true",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := tt.c.Properties()
			if !reflect.DeepEqual(got, tt.want) {
				t.Fatalf("got  %v\nwant %v", got, tt.want)
			}
			back := Config{Partitions: tt.c.WithDefaults().Partitions}
			for name, value := range got {
				if err := back.SetProperty(name, value); err != nil {
					t.Errorf("a value of ours is refused: %v", err)
				}
			}
			if want := tt.c.WithDefaults(); back != want {
				t.Errorf("set again: %+v, want %+v", back, want)
			}
		})
	}
}

func TestConfigSetProperty(t *testing.T) {
	for _, tt := range []struct {
		name, value string
		want        Config
	}{
		{"cleanup.policy", "delete", Config{CleanupPolicy: Delete}},
		{"cleanup.policy", "compact", Config{CleanupPolicy: Compact}},
		{"cleanup.policy", "delete,compact", Config{CleanupPolicy: CompactDelete}},
		{"cleanup.policy", "compact, delete", Config{CleanupPolicy: CompactDelete}},
		{"retention.ms", "1", Config{Retention: time.Millisecond}},
		{"retention.ms", " 60000 ", Config{Retention: time.Minute}},
		{"retention.ms", "-1", Config{Retention: Forever}},
		{"retention.ms", "9223372036854", Config{Retention: 9223372036854 * time.Millisecond}},
		{"retention.ms", "9223372036855", Config{Retention: Forever}},
		{"retention.ms", "9223372036854775807", Config{Retention: Forever}},
		{"retention.ms", "0", Config{Retention: time.Millisecond}},
		{"leat.row.ttl.ms", "1", Config{RowTTL: time.Millisecond}},
		{"leat.row.ttl.ms", "-1", Config{RowTTL: Forever}},
		{"leat.row.ttl.ms", "0", Config{}},
		{"retention.bytes", "-1", Config{RetentionBytes: Unlimited}},
		{"retention.bytes", "-2", Config{RetentionBytes: Unlimited}},
		{"retention.bytes", "0", Config{RetentionBytes: 1}},
		{"retention.bytes", "9223372036854775807", Config{RetentionBytes: math.MaxInt64}},
		{"max.message.bytes", "268435456", Config{MaxMessageBytes: 256 << 20}},
		{"min.compaction.lag.ms", "0", Config{MinCompactionLag: AtOnce}},
		{"min.compaction.lag.ms", "9223372036854775807", Config{MinCompactionLag: 9223372036854 * time.Millisecond}},
		{"max.compaction.lag.ms", "9223372036854775807", Config{MaxCompactionLag: Forever}},
		{"segment.ms", "604800000", Config{SegmentAge: 7 * 24 * time.Hour}},
		{"segment.ms", "9223372036854775807", Config{SegmentAge: Forever}},
		{"segment.bytes", "52428800", Config{SegmentBytes: 50 << 20}},
		{"delete.retention.ms", "0", Config{DeleteRetention: AtOnce}},
		{"delete.retention.ms", "9223372036854775807", Config{DeleteRetention: 9223372036854 * time.Millisecond}},
		{"min.cleanable.dirty.ratio", "0.0", Config{MinCleanableDirtyRatio: -1}},
		{"min.cleanable.dirty.ratio", "1", Config{MinCleanableDirtyRatio: 1}},
		{"compression.type", "uncompressed", Config{Compression: Uncompressed}},
		{"compression.type", "lz4", Config{Compression: LZ4}},
		{"message.timestamp.type", "LogAppendTime", Config{TimestampType: LogAppendTime}},
		{"message.timestamp.before.max.ms", "1", Config{MessageTimestampBeforeMax: time.Millisecond}},
		{"message.timestamp.before.max.ms", "0", Config{MessageTimestampBeforeMax: time.Millisecond}},
		{"message.timestamp.after.max.ms", "9223372036854775807", Config{MessageTimestampAfterMax: Forever}},
		{"min.insync.replicas", "3", Config{MinInSyncReplicas: 3}},
	} {
		t.Run(tt.name+"="+tt.value, func(t *testing.T) {
			var c Config
			if err := c.SetProperty(tt.name, tt.value); err != nil {
				t.Fatal(err)
			}
			if c != tt.want {
				t.Errorf("got %+v, want %+v", c, tt.want)
			}
			if err := c.Validate(); err != nil {
				t.Errorf("set, then refused: %v", err)
			}
			if err := c.ResetProperty(tt.name); err != nil || c != (Config{}) {
				t.Errorf("reset: %+v, %v", c, err)
			}
		})
	}
}

func TestConfigSetPropertyRejects(t *testing.T) {
	for _, tt := range []struct {
		name, value string
		unused      bool
	}{
		{name: "cleanup.policy", value: ""},
		{name: "cleanup.policy", value: "default"},
		{name: "cleanup.policy", value: "delete,delete"},
		{name: "cleanup.policy", value: "Delete"},
		{name: "retention.ms", value: ""},
		{name: "retention.ms", value: "-2"},
		{name: "retention.ms", value: "1.5"},
		{name: "retention.ms", value: "1h"},
		{name: "retention.ms", value: "9223372036854775808"},
		{name: "retention.bytes", value: ""},
		{name: "retention.bytes", value: "1.5"},
		{name: "max.message.bytes", value: "0"},
		{name: "max.message.bytes", value: "-1"},
		{name: "max.message.bytes", value: "268435457"},
		{name: "min.compaction.lag.ms", value: "-1"},
		{name: "max.compaction.lag.ms", value: "0"},
		{name: "max.compaction.lag.ms", value: "-1"},
		{name: "segment.ms", value: "0"},
		{name: "segment.ms", value: "-1"},
		{name: "segment.bytes", value: "0"},
		{name: "segment.bytes", value: "2147483648"},
		{name: "delete.retention.ms", value: "-1"},
		{name: "min.cleanable.dirty.ratio", value: "1.01"},
		{name: "min.cleanable.dirty.ratio", value: "-1"},
		{name: "min.cleanable.dirty.ratio", value: "NaN"},
		{name: "min.cleanable.dirty.ratio", value: "Inf"},
		{name: "compression.type", value: "none"},
		{name: "compression.type", value: "default"},
		{name: "message.timestamp.type", value: "createtime"},
		{name: "message.timestamp.before.max.ms", value: "-1"},
		{name: "min.insync.replicas", value: "0"},
		{name: "min.insync.replicas", value: "32768"},
		{name: "", value: "1"},
		{name: "Retention.ms", value: "1"},
		{name: "partitions", value: "1"},
		{name: "segment.index.bytes", value: "10485760", unused: true},
		{name: "unclean.leader.election.enable", value: "true", unused: true},
	} {
		t.Run(tt.name+"="+tt.value, func(t *testing.T) {
			c := fullConfig()
			err := c.SetProperty(tt.name, tt.value)
			var ce *engine.ConfigError
			if !errors.As(err, &ce) || !errors.Is(err, engine.ErrInvalidConfig) {
				t.Fatalf("got %v, want a *engine.ConfigError that is engine.ErrInvalidConfig", err)
			}
			if ce.Property != tt.name || ce.Value != tt.value || ce.Rule == "" {
				t.Errorf("got %+v, want the property, the value and a rule", ce)
			}
			if got := errors.Is(err, engine.ErrUnusedProperty); got != tt.unused {
				t.Errorf("engine.ErrUnusedProperty: got %v, want %v", got, tt.unused)
			}
			if c != fullConfig() {
				t.Errorf("a refused value changed the config to %+v", c)
			}
		})
	}
}

func TestConfigResetPropertyRejects(t *testing.T) {
	c := fullConfig()
	if err := c.ResetProperty("segment.jitter.ms"); !errors.Is(err, engine.ErrUnusedProperty) {
		t.Errorf("segment.jitter.ms: got %v, want engine.ErrUnusedProperty", err)
	}
	if err := c.ResetProperty("no.such"); !errors.Is(err, engine.ErrInvalidConfig) {
		t.Errorf("no.such: got %v, want engine.ErrInvalidConfig", err)
	}
	if c != fullConfig() {
		t.Errorf("the config changed to %+v", c)
	}
}

func TestConfigValidate(t *testing.T) {
	for _, tt := range []struct {
		property string
		c        Config
	}{
		{"partitions", Config{Partitions: -1}},
		{"partitions", Config{Partitions: 100_001}},
		{"cleanup.policy", Config{CleanupPolicy: CompactDelete + 1}},
		{"retention.ms", Config{Retention: AtOnce}},
		{"retention.ms", Config{Retention: -time.Hour}},
		{"retention.ms", Config{Retention: 1500 * time.Microsecond}},
		{"retention.bytes", Config{RetentionBytes: -2}},
		{"max.message.bytes", Config{MaxMessageBytes: -1}},
		{"max.message.bytes", Config{MaxMessageBytes: 256<<20 + 1}},
		{"min.compaction.lag.ms", Config{MinCompactionLag: Forever}},
		{"min.compaction.lag.ms", Config{MinCompactionLag: time.Hour, MaxCompactionLag: time.Minute}},
		{"max.compaction.lag.ms", Config{MaxCompactionLag: AtOnce}},
		{"segment.ms", Config{SegmentAge: AtOnce}},
		{"segment.bytes", Config{SegmentBytes: Unlimited}},
		{"delete.retention.ms", Config{DeleteRetention: Forever}},
		{"min.cleanable.dirty.ratio", Config{MinCleanableDirtyRatio: 1.1}},
		{"min.cleanable.dirty.ratio", Config{MinCleanableDirtyRatio: -0.5}},
		{"min.cleanable.dirty.ratio", Config{MinCleanableDirtyRatio: math.NaN()}},
		{"compression.type", Config{Compression: Zstd + 1}},
		{"message.timestamp.type", Config{TimestampType: LogAppendTime + 1}},
		{"message.timestamp.before.max.ms", Config{MessageTimestampBeforeMax: time.Nanosecond}},
		{"message.timestamp.after.max.ms", Config{MessageTimestampAfterMax: -time.Second}},
		{"min.insync.replicas", Config{MinInSyncReplicas: -1}},
	} {
		for _, c := range []Config{tt.c, tt.c.WithDefaults()} {
			err := c.Validate()
			var ce *engine.ConfigError
			if !errors.As(err, &ce) || ce.Property != tt.property {
				t.Errorf("%+v: got %v, want a *engine.ConfigError of %s", c, err, tt.property)
			}
		}
	}
	for _, c := range []Config{
		fullConfig(),
		{Partitions: 100_000, MaxMessageBytes: 256 << 20, MinInSyncReplicas: 32767},
		{MinCompactionLag: time.Hour, MaxCompactionLag: time.Hour},
		{MinCompactionLag: time.Hour},
		{Retention: math.MaxInt64 / time.Millisecond * time.Millisecond},
	} {
		if err := c.WithDefaults().Validate(); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// TestConfigJSON pins the stored format, which must stay readable forever.
func TestConfigJSON(t *testing.T) {
	const golden = `{"partitions":6,"cleanup_policy":"compact","retention_ns":-1,"retention_bytes":1099511627776,` +
		`"max_message_bytes":2097152,"min_compaction_lag_ns":60000000000,"max_compaction_lag_ns":3600000000000,` +
		`"segment_age_ns":7200000000000,"segment_bytes":1073741824,"delete_retention_ns":-2,"min_cleanable_dirty_ratio":-1,"compression":"zstd","timestamp_type":"LogAppendTime",` +
		`"message_timestamp_before_max_ns":1500000000,"message_timestamp_after_max_ns":-1,"min_insync_replicas":2,"dedicated_shards":3,"table":true,"row_ttl_ns":90000000000,` +
		`"remote_storage":true,"local_retention_ns":3600000000000,"local_retention_bytes":1048576,"remote_copy_disabled":true,"remote_delete_on_disable":true}`
	got, err := json.Marshal(fullConfig())
	if err != nil || string(got) != golden {
		t.Errorf("got  %s, %v\nwant %s", got, err, golden)
	}
	var c Config
	if err := json.Unmarshal([]byte(golden), &c); err != nil || c != fullConfig() {
		t.Errorf("read back %+v, %v", c, err)
	}

	if got, err := json.Marshal(Config{}); err != nil || string(got) != "{}" {
		t.Errorf("the zero value is %s, %v, want {}", got, err)
	}
	c = Config{}
	if err := json.Unmarshal([]byte(`{"partitions":2,"of_a_later_version":[1]}`), &c); err != nil || c != (Config{Partitions: 2}) {
		t.Errorf("an unknown field: %+v, %v", c, err)
	}
	if err := json.Unmarshal([]byte(`{"compression":"brotli"}`), &c); !errors.Is(err, engine.ErrInvalidConfig) {
		t.Errorf("an unknown compression: got %v, want engine.ErrInvalidConfig", err)
	}
	if _, err := json.Marshal(Config{Compression: 200}); !errors.Is(err, engine.ErrInvalidConfig) {
		t.Errorf("an impossible compression: got %v, want engine.ErrInvalidConfig", err)
	}
}

func TestEnumStrings(t *testing.T) {
	for _, tt := range []struct{ got, want string }{
		{CleanupPolicy(0).String(), "default"},
		{CompactDelete.String(), "compact,delete"},
		{CleanupPolicy(9).String(), "9"},
		{Gzip.String(), "gzip"},
		{LogAppendTime.String(), "LogAppendTime"},
	} {
		if tt.got != tt.want {
			t.Errorf("got %q, want %q", tt.got, tt.want)
		}
	}
	for _, tt := range []struct {
		p                 CleanupPolicy
		deletes, compacts bool
	}{{0, false, false}, {Delete, true, false}, {Compact, false, true}, {CompactDelete, true, true}} {
		if tt.p.Deletes() != tt.deletes || tt.p.Compacts() != tt.compacts {
			t.Errorf("%v: deletes %v, compacts %v", tt.p, tt.p.Deletes(), tt.p.Compacts())
		}
	}
}

func TestConfigErrorIsShort(t *testing.T) {
	var c Config
	err := c.SetProperty("retention.ms", strings.Repeat("é", 1<<20))
	if err == nil || len(err.Error()) > 400 {
		t.Fatalf("got %d bytes of message, want a short one", len(err.Error()))
	}
	if want := `(2097152 bytes)`; !strings.Contains(err.Error(), want) {
		t.Errorf("%v lacks %q", err, want)
	}
	err = c.SetProperty("retention.ms", "a week")
	if want := `leat: invalid config: "retention.ms" = "a week": must be a whole number of milliseconds, at least 1, or -1 for no limit`; err.Error() != want {
		t.Errorf("got  %v\nwant %s", err, want)
	}
}

// The error must not suggest 0, which in a field selects the default.
func TestConfigErrorDoesNotSuggestZero(t *testing.T) {
	err := Config{Retention: time.Microsecond}.Validate()
	if want := `leat: invalid config: "retention.ms" = "1µs": must be a whole number of milliseconds, at least 1, or -1 for no limit`; err == nil || err.Error() != want {
		t.Errorf("got  %v\nwant %s", err, want)
	}
}

// FuzzSetProperty checks that an accepted value is valid and round-trips, and that a
// rejected value changes nothing.
func FuzzSetProperty(f *testing.F) {
	for name, value := range fullConfig().Properties() {
		f.Add(name, value)
	}
	for name, value := range (Config{}).Properties() {
		f.Add(name, value)
	}
	f.Add("segment.bytes", "1")
	f.Add("min.cleanable.dirty.ratio", "1e-400")
	f.Add("retention.ms", "+007")
	f.Fuzz(func(t *testing.T, name, value string) {
		c := fullConfig()
		if err := c.SetProperty(name, value); err != nil {
			var ce *engine.ConfigError
			if !errors.As(err, &ce) || c != fullConfig() {
				t.Fatalf("%q=%q: %v, and the config is %+v", name, value, err, c)
			}
			return
		}
		var set Config
		if err := set.SetProperty(name, value); err != nil {
			t.Fatalf("%q=%q is refused by another config: %v", name, value, err)
		}
		if err := set.Validate(); err != nil {
			t.Fatalf("%q=%q was set and is not valid: %v", name, value, err)
		}
		if set == (Config{}) && name != TableProperty && name != RowTTLProperty && !strings.HasPrefix(name, "remote.") && !strings.HasPrefix(name, "local.") { // their zero values can be set
			t.Fatalf("%q=%q was set and left nothing", name, value)
		}
		shown := set.Properties()[name]
		var again Config
		if err := again.SetProperty(name, shown); err != nil || again != set {
			t.Fatalf("%q=%q is shown as %q, which gives %+v, %v, want %+v", name, value, shown, again, err, set)
		}
	})
}

func TestConfigAcceptsFlushProperties(t *testing.T) {
	var c Config
	if err := errors.Join(c.SetProperty("flush.messages", "1"), c.SetProperty("flush.ms", "1000")); err != nil {
		t.Error(err)
	}
	if c.SetProperty("flush.messages", "0") == nil {
		t.Error("flush.messages=0 was accepted")
	}
}
