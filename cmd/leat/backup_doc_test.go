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
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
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
	b, release, err := serve.OpenBucket("", url, settings.KeyFile(keys))
	require.NoError(t, err)
	t.Cleanup(release)
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir, Remote: &leat.RemoteConfig{Bucket: b, TakeOver: takeOver}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	require.NoError(t, l.WaitBackup(testContext(t)))
	return l
}

// The tests of examples/recovertopic cover the copy. This one runs the commands before and after it.
func TestDocumentedCommandsForADeletedTopic(t *testing.T) {
	t.Parallel()
	url, _ := newDirBucket(t)
	l := openWithBucket(t, t.TempDir(), url, "", false)
	brokers := leattest.ServeKafka(t, l)
	mustLeat(t, "lamp\n", "produce", "orders", "--create", "--brokers", brokers)
	w, err := l.NewWorker(t.Context(), "mailer", []string{"orders"})
	require.NoError(t, err)
	require.NoError(t, w.Close())
	require.NoError(t, l.WaitBackup(testContext(t)))
	before := time.Now()
	require.NoError(t, l.DeleteTopic(t.Context(), "orders"))
	mustLeat(t, "", "topic", "create", "orders", "--brokers", brokers)
	require.NoError(t, l.WaitBackup(testContext(t)))

	restored := t.TempDir()
	for _, args := range documentedCommands(t, "Recovering a deleted topic", map[string]string{
		"s3://backups/orders": url, "restored": restored, "2026-03-01T09:14:00Z": exactTime(before), "h1:9092": brokers,
	}) {
		mustLeat(t, "", args...)
	}
	require.Equal(t, "lamp\n", mustLeat(t, "", "consume", "orders", "--dir", restored))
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
