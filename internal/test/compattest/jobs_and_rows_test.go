package compattest

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

type (
	sessionKey struct {
		User string
		N    int
	}
	session struct{ Token string }
)

// TestTypedRowsPositionsAndJobs checks what the directories of 27ad065 hold besides records: typed
// rows with deadlines, a table position, an expected offset, and jobs in each state. The summaries
// in the JSON files were computed when the directories were written.
func TestTypedRowsPositionsAndJobs(t *testing.T) {
	const release = "testdata/27ad065/"
	for name, summaryFile := range map[string]string{"standalone": "standalone.json", "cluster": "cluster.json", "backup": "cluster.json"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var want map[string]string
				data, err := os.ReadFile(release + summaryFile)
				require.NoError(t, err)
				require.NoError(t, json.Unmarshal(data, &want))
				delete(want, "rows of sessions, in order") // a digest of unknown format; see writtenSessions
				a, _ := readContents(t, release+name+".jsonl.zst")
				dir := unpack(t, release+name+".tar.zst")
				logs := openAll(t, dir, a)
				for _, l := range logs {
					got := map[string]string{"position": want["position"], "queue": queueSummary(t, l),
						"changes since the position": changesSince(t, l, want["position"])}
					for _, topic := range []string{"dlq.mailer", "events", "jobs"} {
						got["records of "+topic] = recordsDigest(t, l, topic)
					}
					require.Equal(t, want, got)
					require.Equal(t, writtenSessions(true), sessionRows(t, l))
				}

				l := logs[0]
				checkExpectedOffset(t, l)
				require.Equal(t, map[string]int{"ready": 10}, runJobs(t, l))
				sent, err := l.Redrive(t.Context(), "mailer")
				require.NoError(t, err)
				require.Equal(t, 5, sent)
				require.Equal(t, map[string]int{"dead": 5}, runJobs(t, l))

				closeAll(t, logs)
				a.Written = a.Written.AddDate(101, 0, 0)
				l = openAll(t, dir, a)[0]
				require.Equal(t, map[string]int{"later": 5}, runJobs(t, l))
				require.Equal(t, "attempts 7 ordered true ready 0 delayed 5 dead letters 0", queueSummary(t, l))
				require.Equal(t, writtenSessions(false), sessionRows(t, l))
			})
		})
	}
}

// writtenSessions returns the rows in key order, with or without those that last a century. Of 60
// rows, every third has no deadline, a century, or had expired. Row 0 was then deleted.
func writtenSessions(century bool) []string {
	rows := []string{"{late 1} {after the position}"}
	for user := range 7 {
		for i := user; i < 60; i += 7 {
			if i > 0 && i%3 == 0 || century && i%3 == 1 {
				rows = append(rows, fmt.Sprintf("{user-%d %d} {token-%d}", user, i-30, i))
			}
		}
	}
	return rows
}

func sessions(t *testing.T, l *leat.Log) leat.TypedRange[sessionKey, session] {
	t.Helper()
	table, err := leat.OpenTable(t.Context(), l, "sessions", leat.TupleCodec[sessionKey](), leat.JSONCodec[session](), leat.TopicConfig{})
	require.NoError(t, err)
	return table.All()
}

func sessionRows(t *testing.T, l *leat.Log) (rows []string) {
	t.Helper()
	for r, err := range sessions(t, l).Scan(t.Context()) {
		require.NoError(t, err)
		rows = append(rows, fmt.Sprint(r.Key, r.Value))
	}
	return rows
}

// changesSince lists the puts and deletes after a position. Their order across partitions is undefined.
func changesSince(t *testing.T, l *leat.Log, position string) string {
	t.Helper()
	var from leat.TablePosition
	require.NoError(t, from.UnmarshalText([]byte(position)))
	var changes []string
	for c, err := range sessions(t, l).Changes(t.Context(), from) {
		require.NoError(t, err)
		if c.Kind == leat.ChangeReady {
			break
		} else if c.Kind != leat.ChangeProgress {
			changes = append(changes, fmt.Sprint(c.Kind == leat.ChangePut, c.Key, c.Value))
		}
	}
	slices.Sort(changes)
	return fmt.Sprint(changes)
}

func recordsDigest(t *testing.T, l *leat.Log, topic string) string {
	t.Helper()
	c, err := l.NewConsumer(leat.Assign(topic))
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close()) }()
	var lines []string
	for r, err := range c.RecordsToEnd(t.Context()) {
		require.NoError(t, err)
		lines = append(lines, fmt.Sprintf("%d@%d %d %q %q %q", r.Partition, r.Offset, r.Timestamp.UnixMilli(), r.Key, r.Value, r.Headers))
	}
	slices.Sort(lines)
	return digest(lines)
}

func queueSummary(t *testing.T, l *leat.Log) string {
	t.Helper()
	q, err := l.DescribeQueue(t.Context(), "mailer")
	require.NoError(t, err)
	return fmt.Sprintf("attempts %d ordered %t ready %d delayed %d dead letters %d", q.Config.MaxAttempts, q.Config.OrderByKey, q.Ready, q.Delayed, q.DeadLetters)
}

// checkExpectedOffset requires that events remembers its last record, even once that is deleted.
func checkExpectedOffset(t *testing.T, l *leat.Log) {
	t.Helper()
	topic, err := l.Topic(t.Context(), "events")
	require.NoError(t, err)
	partition, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, partition.DeleteRecords(t.Context(), 1))
	appendAfter := func(offset leat.Offset) error {
		return l.Update(t.Context(), func(tx *leat.Tx) error {
			if err := tx.ExpectPartition(leat.TopicPartition{Topic: "events"}, offset); err != nil {
				return err
			}
			return tx.Produce(leat.Record{Topic: "events", Value: []byte("second")})
		})
	}
	require.ErrorAs(t, appendAfter(leat.NoOffset), new(*leat.ConflictError))
	require.NoError(t, appendAfter(0))
	require.ErrorAs(t, appendAfter(0), new(*leat.ConflictError))
}

// runJobs finishes the jobs that become ready within a few seconds, and counts them by value, or else by key.
func runJobs(t *testing.T, l *leat.Log) map[string]int {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	counts := make(map[string]int)
	err := l.Work(ctx, "mailer", []string{"jobs"}, func(_ context.Context, j *leat.Job) error {
		counts[cmp.Or(string(j.Value), string(j.Key))]++
		return nil
	}, leat.WithWorkers(1))
	require.Equal(t, context.DeadlineExceeded, err)
	return counts
}
