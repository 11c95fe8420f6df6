package policy

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// A new topic property must be stored, or be listed here.
func TestEveryTopicPropertyIsClassified(t *testing.T) {
	rest := topicconfig.Config{}.Properties()
	for _, s := range settings {
		delete(rest, s.name)
	}
	for _, name := range []string{
		"max.message.bytes", "compression.type", "message.timestamp.before.max.ms", "min.insync.replicas", "leat.dedicated.shards", // delete nothing
		"leat.table", "leat.row.ttl.ms", "remote.storage.enable", "remote.log.copy.disable", "remote.log.delete.on.disable", // are not inherited
	} {
		delete(rest, name)
	}
	require.Empty(t, rest)
}

func TestMergeOfDisagreeingNodes(t *testing.T) {
	for _, row := range []struct{ name, first, second, want string }{
		{"retention.ms", "-1", "1000", "-1"},
		{"retention.ms", "1000", "-1", "-1"},
		{"retention.ms", "900", "1000", "1000"},
		{"retention.bytes", "", "1000", ""},
		{"local.retention.ms", "", "1000", ""},
		{"delete.retention.ms", "1", "0", "1"},
		{"cleanup.policy", "compact", "delete", "compact"},
		{"cleanup.policy", "delete", "compact", "delete"},
		{offsetsRetention, "-1ns", "1h0m0s", "-1ns"},
		{retentionChecks, off, "", off},
		{compactionChecks, "", off, off},
	} {
		start := func(r record, node base.NodeID, value string) record {
			return declaration{node, map[string][]string{row.name: {value}}}.merge(r)
		}
		r := start(start(nil, 1, row.first), 2, row.second)
		require.Equal(t, row.want, r[row.name], "%+v", row)
		require.Equal(t, row.want, newDeclaration(1, Policy{}, false).merge(r)[row.name], "a start without the setting: %+v", row)
		require.Equal(t, row.second, start(r, 1, row.second)[row.name], "the nodes agree: %+v", row)
	}
}

func TestRestored(t *testing.T) {
	old := &engine.Defaults{OffsetsRetentionMinutes: 1<<31 - 1,
		Topics: map[string]string{"retention.ms": "-1", "cleanup.policy": "delete", "segment.ms": "x", "compression.type": "zstd"}}
	require.Equal(t, map[string]string{versionKey: "1", "retention.ms": "-1", offsetsRetention: "-1ns"}, Restored(nil, old))

	snapshot := &engine.Defaults{Topics: map[string]string{"cleanup.policy": "delete"}, Policy: newRecord()}
	log := map[string]string{"cleanup.policy": "compact"}
	require.Equal(t, log, Restored(log, snapshot))
	require.Equal(t, log, snapshot.Topics)
}

func TestRestoredWeekNeedsAChoice(t *testing.T) {
	const week = "604800000"
	for _, row := range []struct {
		name   string
		source engine.Defaults
		want   string
	}{
		{"built into Kafka or an early release", engine.Defaults{}, ""},
		{"set in Kafka's config", engine.Defaults{RetentionChosen: true}, week},
		{"built into 0.6.0", engine.Defaults{Policy: newRecord()}, ""},
		{"chosen in 0.6.0", engine.Defaults{Policy: record{retention: week}}, week},
	} {
		row.source.Topics = map[string]string{retention: week}
		require.Equal(t, row.want, Restored(nil, &row.source)[retention], row.name)
	}
}

func FuzzRecord(f *testing.F) {
	f.Add("retention.bytes", "x")
	f.Add("node/2", "retention.ms=%zz")
	f.Add("node/2", "retention.ms=x")
	f.Add(offsetsRetention, "1h")
	f.Fuzz(func(t *testing.T, key, value string) {
		own := Policy{Topics: topicconfig.Config{Retention: time.Hour}}
		p, err := own.with(newDeclaration(1, own, false).merge(record{key: value}))
		if err != nil {
			require.Equal(t, topicconfig.Forever, p.Topics.Retention)
			require.Negative(t, p.CompactionInterval)
		}
		require.GreaterOrEqual(t, limit(p.Topics.WithDefaults().Retention), float64(time.Hour))
	})
}
