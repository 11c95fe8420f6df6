package console_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

// trim deletes the records of partition 0 before an offset.
func trim(t *testing.T, log *leat.Log, name string, before leat.Offset) {
	t.Helper()
	topic, err := log.Topic(t.Context(), name)
	require.NoError(t, err)
	p, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, p.DeleteRecords(t.Context(), before))
}

// TestPreviewsCountRecords starts with 10 records in each of three partitions, and a commit of 4 in the first.
func TestPreviewsCountRecords(t *testing.T) {
	for _, c := range []struct {
		name                   string
		change                 func(t *testing.T, log *leat.Log)
		newest, oldest, delete string
	}{
		{"partitions without commits", func(*testing.T, *leat.Log) {}, "26 records", "4 records will be reprocessed.", "30 records"},
		{"trim below the commit", func(t *testing.T, log *leat.Log) { trim(t, log, "t", 3) }, "26 records", "1 record will be reprocessed.", "27 records"},
		{"trim beyond the commit", func(t *testing.T, log *leat.Log) { trim(t, log, "t", 7) }, "23 records", "Topic", "23 records"},
		{"new records", func(t *testing.T, log *leat.Log) { store(t, log, "t", 1, "new") }, "27 records", "4 records", "31 records"},
		{"commit beyond the end", func(t *testing.T, log *leat.Log) {
			v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
			v.send("group?name=g", "name", "g", "action", "reset", "plan", `[{"t":"t","o":99}]`)
		}, "20 records", "10 records will be reprocessed.", "30 records"},
		{"committed transaction", func(t *testing.T, log *leat.Log) { beginTransaction(t, log, "t")(kgo.TryCommit) }, "27 records", "4 records", "31 records"},
		{"aborted transaction", func(t *testing.T, log *leat.Log) { beginTransaction(t, log, "t")(kgo.TryAbort) }, "26 records", "4 records", "30 records"},
		{"open transaction", func(t *testing.T, log *leat.Log) { beginTransaction(t, log, "t") }, "up to 27 records", "4 records", "up to 31 records"},
		{"compaction", func(t *testing.T, log *leat.Log) {
			store(t, log, "t", 1, "overwrites", "two keys")
			require.NoError(t, log.AlterTopic(t.Context(), "t", func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Compact }))
			topic, err := log.Topic(t.Context(), "t")
			require.NoError(t, err)
			_, err = topic.Compact(t.Context())
			require.NoError(t, err)
		}, "26 records", "4 records", "30 records"},
	} {
		t.Run(c.name, func(t *testing.T) {
			log := leattest.New(t)
			makeTopic(t, log, "t", 3)
			for partition := range int32(3) {
				store(t, log, "t", partition, slices.Repeat([]string{"v"}, 10)...)
			}
			require.NoError(t, log.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 4}}))
			v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
			v.see("topic?name=t") // caches the offsets
			c.change(t, log)
			_, body := v.submit("group?name=g", "name", "g", "action", "preview", "to", "newest")
			require.Contains(t, words(body), "changed yet. "+c.newest+" will be skipped.")
			_, body = v.submit("group?name=g", "name", "g", "action", "preview", "to", "oldest")
			require.Contains(t, words(body), "changed yet. "+c.oldest)
			require.NotContains(t, body, "skipped")
			_, body = v.submit("topic?name=t", "name", "t", "action", "delete", "confirm", "t")
			require.Contains(t, body, ">Delete the topic and "+c.delete+"</button>")
		})
	}
}
