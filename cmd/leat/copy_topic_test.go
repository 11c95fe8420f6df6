package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// TestDocumentedCopiesOmitAbortedRecords runs every pipe from consume to produce that the docs, the
// help and the hints show. produce writes outside transactions, so it would commit aborted records.
func TestDocumentedCopiesOmitAbortedRecords(t *testing.T) {
	t.Parallel()
	brokers := leattest.ServeKafka(t, newLog(t))
	mustLeat(t, "", "topic", "create", "t", "-p", "1", "--brokers", brokers)
	c := transactional(t, brokers, "source")
	for value, end := range map[string]kgo.TransactionEndTry{"committed": kgo.TryCommit, "aborted": kgo.TryAbort} {
		require.NoError(t, c.BeginTransaction())
		require.NoError(t, c.ProduceSync(testContext(t), kgo.StringRecord(value)).FirstErr())
		require.NoError(t, c.EndTransaction(testContext(t), end))
	}
	mustLeat(t, "", "consume", "t", "--read-committed", "--count", "1", "--brokers", brokers)

	kafkaDir := filepath.Dir(testenv.File(t, "meta.properties", ""))
	texts := map[string]string{"help": mustLeat(t, "", "produce", "--help"), "hint": failLeat(t, exitUsage, "serve", "--check", "--dir", kafkaDir)}
	pages, err := filepath.Glob("../../docs/*/*.md")
	require.NoError(t, err)
	for _, page := range append(pages, "../../README.md") {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		texts[filepath.Base(page)] = strings.ReplaceAll(string(text), "|\n", "|")
	}
	pipe, switches := regexp.MustCompile(`leat consume ([^|"\n]*)(?:\||" into ")\s*leat produce`), regexp.MustCompile(`--(json|read-committed)`)
	var found []string
	for name, text := range texts {
		for _, m := range pipe.FindAllStringSubmatch(text, -1) {
			found = append(found, name)
			lines := mustLeat(t, "", append([]string{"consume", "t", "--exit-at-end", "--brokers", brokers}, switches.FindAllString(m[1], -1)...)...)
			require.Contains(t, lines, `"committed"`, name)
			require.NotContains(t, lines, `"aborted"`, name)
		}
	}
	require.Subset(t, found, []string{"help", "hint", "cli.md", "coming-from-kafka.md"})
}

func TestCopyChangesNoTimestamp(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	producer, err := log.NewProducer()
	require.NoError(t, err)
	defer producer.Close()
	for year, tt := range map[string]struct {
		millis int64
		err    string
	}{
		"2261":  {9_200_000_000_123, ""},
		"9999":  {253_402_214_400_000, "outside the years 1678 to 2261"},
		"55840": {1_700_000_000_123_456, "55840-"}, // microseconds
	} {
		mustLeat(t, "", "topic", "create", year, "-p", "1", "-c", "message.timestamp.after.max.ms=9223372036854775807", "--brokers", brokers)
		_, err := producer.ProduceSync(t.Context(), leat.Record{Topic: year, Timestamp: time.UnixMilli(tt.millis)})
		require.NoError(t, err)
		line := mustLeat(t, "", "consume", year, "-e", "--json", "--brokers", brokers)
		require.Contains(t, line, `"timestamp":"`+year+"-")
		r := leatIn(t, testContext(t), line, "produce", year, "-i", "json", "--brokers", brokers)
		require.Contains(t, r.stderr, tt.err)
		want := fmt.Sprint(tt.millis, "|")
		if tt.err == "" {
			want += want
		}
		require.Equal(t, want, mustLeat(t, "", "consume", year, "-e", "--format", "%m|", "--brokers", brokers))
	}
}
