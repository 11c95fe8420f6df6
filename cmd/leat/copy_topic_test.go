package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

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

	kafkaDir := filepath.Dir(tempFile(t, "meta.properties", ""))
	texts := map[string]string{"help": mustLeat(t, "", "produce", "--help"), "hint": hintOf(rejectKafkaDirectory(kafkaDir))}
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
