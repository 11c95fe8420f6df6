package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// documentedCommands returns the arguments of the leat commands in a section of the backup page, with the example
// values replaced.
func documentedCommands(t *testing.T, heading string, values map[string]string) (commands [][]string) {
	page, err := os.ReadFile("../../docs/how-to/backup.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "\n## "+heading)
	section, _, _ = strings.Cut(section, "\n## ")
	for _, m := range regexp.MustCompile(`(?m)^ +leat ([^|>\n]*)`).FindAllStringSubmatch(section, -1) {
		args := strings.Fields(m[1])
		for i, arg := range args {
			if value, ok := values[arg]; ok {
				args[i] = value
			}
		}
		commands = append(commands, args)
	}
	require.NotEmpty(t, commands, heading)
	return commands
}

// openWithBucket opens a Log that is closed when the test ends.
func openWithBucket(t *testing.T, dir, url, keys string, takeOver bool) *leat.Log {
	b, release, err := openBucket("", url, keyFile(keys))
	require.NoError(t, err)
	t.Cleanup(release)
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir, Remote: &leat.RemoteConfig{Bucket: b, TakeOver: takeOver}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	require.NoError(t, l.WaitBackup(testContext(t)))
	return l
}

func TestDocumentedRecoveryOfADeletedTopic(t *testing.T) {
	t.Parallel()
	url, _ := newDirBucket(t)
	l := openWithBucket(t, t.TempDir(), url, "", false)
	brokers := leattest.ServeKafka(t, l)
	records := func() []string {
		return strings.Fields(mustLeat(t, "", "consume", "orders", "--json", "--exit-at-end", "--brokers", brokers))
	}
	mustLeat(t, "", "topic", "create", "orders", "--partitions", "3", "--brokers", brokers)
	mustLeat(t, "ada:lamp\nbob:desk\neve:sofa\nada:rug\n", "produce", "orders", "--key-separator", ":", "--brokers", brokers)
	mustLeat(t, strings.Repeat("\xff", 800_000), "produce", "orders", "--encoding", "binary", "--brokers", brokers) // over 1 MiB as JSON
	want := records()
	require.Len(t, want, 5)
	mustLeat(t, "", "group", "reset", "billing", "--topic", "orders", "--to-earliest", "--execute", "--brokers", brokers)
	w, err := l.NewWorker(t.Context(), "mailer", []string{"orders"})
	require.NoError(t, err)
	require.NoError(t, w.Close())
	require.NoError(t, l.WaitBackup(testContext(t)))
	before := time.Now()
	mustLeat(t, "newer\n", "produce", "t", "--create", "--brokers", brokers)
	require.NoError(t, l.WaitBackup(testContext(t)))
	require.NoError(t, l.DeleteTopic(t.Context(), "orders"))
	require.NoError(t, l.WaitBackup(testContext(t)))

	mustLeat(t, "", "topic", "create", "spare", "--brokers", brokers)
	output := "" // only produce reads its input
	for _, args := range documentedCommands(t, "Recovering a deleted topic", map[string]string{
		"s3://backups/orders": url, "restored": t.TempDir(), "2026-03-01T09:14:00Z": exactTime(before), "h1:9092": brokers, `"$n"`: "0",
	}) {
		if output = mustLeat(t, output, args...); args[0] == "queue" {
			output = "" // jq would select no job
		}
	}
	require.ElementsMatch(t, want, records())
	require.Equal(t, []string{"newer"}, valuesIn(t, l))
}

func TestDocumentedRecoveryFromALostKey(t *testing.T) {
	t.Parallel()
	for name, tiered := range map[string]bool{"local": false, "tiered": true} {
		t.Run(name, func(t *testing.T) {
			oldURL, _ := newDirBucket(t)
			newURL, _ := newDirBucket(t)
			data, rescued, newKey := t.TempDir(), filepath.Join(t.TempDir(), "rescued"), newKeyFile(t, "2")
			l := openWithBucket(t, data, oldURL, newKeyFile(t, "1"), false)
			brokers := leattest.ServeKafka(t, l)
			topic, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{RemoteStorage: tiered, LocalRetention: time.Hour, Retention: leat.Forever})
			require.NoError(t, err)
			mustLeat(t, `{"value":"lamp","timestamp":"2020-01-01T00:00:00Z"}`+"\n", "produce", "t", "--input", "json", "--brokers", brokers)
			_, err = topic.ApplyRetention(t.Context())
			require.NoError(t, err)
			require.Equal(t, tiered, l.Metrics().Remote.TieredBytes > 0)

			commands := documentedCommands(t, "Recovering from a lost encryption key", map[string]string{
				"s3://backups/orders2": newURL, "rescued": rescued, "new.key": newKey, "h1:9092": brokers,
			})
			require.Len(t, commands, 3)
			rescue, serve, verify := commands[0], commands[1], commands[2]
			if tiered {
				data = filepath.Join(t.TempDir(), "data")
				mustLeat(t, "", rescue...)
				mustLeat(t, "", "backup", "restore", rescued, data)
			}
			require.NoError(t, l.Close())
			mustLeat(t, "", append(serve, "--check")...)
			require.NoError(t, openWithBucket(t, data, newURL, newKey, true).Close())
			mustLeat(t, "", verify...)
			require.Equal(t, []string{"lamp"}, valuesIn(t, openWithBucket(t, t.TempDir(), newURL, newKey, false)))
		})
	}
}
